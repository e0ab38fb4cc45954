"""Cuts the power at every step of each way to publish an output, and reads what is left. Needs root.

    python -m tools.checks.power_cuts [WAY...]

The disk is an ext4 image, and a cut is a copy of it. Each way runs twice. In one run the file system stores
only what it is told to. In the other it stores every name at once, and still no bytes unasked.

With `_SUCCESS`, a reader must find all old rows or all new ones, and only new ones once the writer has
returned. An earlier output must keep its `_SUCCESS`, unless it is replaced file by file. Then each file must
be whole.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

import ringreduce as rr
from xxhash import xxh3_128_digest

from mapreduce.errors import InputError
from mapreduce.records.outputs.growing import GrowingDirectory
from mapreduce.records.outputs.local_tables import LocalTable
from mapreduce.records.outputs.partial_output import replace_files

ROWS = 4
MANY_FILES = 200  # these are synced by another call
IMAGE_BYTES = 8 << 20
_STEPS = ("fsync", "link", "mkdir", "rename", "replace", "rmdir", "unlink")
_rings = ExitStack()


class Way(NamedTuple):
    """How an output is published.

    Attributes:
        write: It takes the output's path, and the version of its rows: "old" or "new".
        replaces: The old version is written first.
        is_piecemeal: The output has no `_SUCCESS` while its files are replaced.
        stride: Only one in this many steps is cut.
    """

    write: Callable[[str, str], object]
    replaces: bool = True
    is_piecemeal: bool = False
    needs_ring: bool = False
    rows: int = ROWS
    stride: int = 1


def _rows(version: str, count: int = ROWS) -> list[dict[str, Any]]:
    return [{"id": number, "day": number % 2, "version": version} for number in range(count)]


def _files(version: str, count: int = ROWS) -> dict[str, bytes]:
    return {f"in/{row['id']}.json": f"{json.dumps(row)}\n".encode() for row in _rows(version, count)}


def _dataset(path: str, version: str, *, on_ring: bool = False, **options: Any) -> None:
    with rr.session(_swarm()) if on_ring else rr.session(inline=True):
        rr.items(_rows(version), per_task=2).write_json(path, **options)


def _named_files(path: str, version: str, count: int = ROWS, *, overwrite: bool = False) -> None:
    with rr.session(inline=True):
        rr.items(list(_files(version, count).items())).write_files(path, overwrite=overwrite)


def _each(path: str, version: str, **options: Any) -> None:
    with GrowingDirectory(path, **options) as directory:
        for name, content in _files(version).items():
            directory.publish({name: directory.stage([content])})
        directory.finish()


def _launch(path: str, version: str) -> None:
    files = [(name, [content], 0o666) for name, content in _files(version).items()]
    replace_files(path, "job", files, is_result=version == "new", overwrite=False)


def _get(path: str, version: str) -> None:
    _dataset("ring:table", version, on_ring=True, overwrite=True)
    _swarm().get("table/", path)


@cache
def _swarm() -> Any:
    return _rings.enter_context(rr.LocalSwarm(1))


WAYS = {
    "new": Way(_dataset, replaces=False),
    "new-folders": Way(partial(_dataset, partition_by="day"), replaces=False),
    "overwrite": Way(partial(_dataset, overwrite=True)),
    "overwrite-folders": Way(partial(_dataset, overwrite=True, partition_by="day")),
    "file-url": Way(lambda path, version: _dataset(f"file://{path}", version, overwrite=True)),
    "replace-partitions": Way(partial(_dataset, partition_by="day", replace_partitions=True)),
    "files": Way(_named_files, replaces=False),
    "many-files": Way(partial(_named_files, count=MANY_FILES, overwrite=True), rows=MANY_FILES, stride=40),
    "each": Way(_each, replaces=False),
    "each-append": Way(partial(_each, appends=True), replaces=False, is_piecemeal=True),
    "each-overwrite": Way(partial(_each, replaces=True), is_piecemeal=True),
    "launch": Way(_launch, is_piecemeal=True),
    "result": Way(partial(_dataset, on_ring=True, overwrite=True), needs_ring=True),
    "get": Way(_get, is_piecemeal=True, needs_ring=True),
}


@contextmanager
def before_each_step(look: Callable[[], object]) -> Iterator[None]:
    """Within the block, call `look` before each sync and each change of a name, except for its own."""
    process = os.getpid()
    lock = threading.RLock()
    is_looking = False

    def step(real: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        nonlocal is_looking
        if os.getpid() == process:
            with lock:
                if not is_looking:
                    is_looking = True
                    look()
                    is_looking = False
        return real(*arguments, **options)

    with ExitStack() as stack:
        for name in _STEPS:
            stack.enter_context(patch.object(os, name, partial(step, getattr(os, name))))
        yield


@contextmanager
def _mounted(image: Path, point: Path) -> Iterator[None]:
    point.mkdir(exist_ok=True)
    # Neither a timer nor a rename over a file shall write anything.
    subprocess.run(["mount", "-o", "loop,commit=600,noauto_da_alloc", image, point], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", point], check=True)


def _cuts(way: Way, folder: Path, *, stores_names: bool) -> list[bytes]:
    """Publish, and return the different images. The last is from after the writer's return."""
    image = folder / "image"
    image.write_bytes(bytes(IMAGE_BYTES))
    subprocess.run(["/sbin/mkfs.ext4", "-qF", "-E", "lazy_itable_init=0", image], check=True)
    disk = folder / "disk"
    cuts: dict[bytes, bytes] = {}
    steps = Counter[str]()

    def cut() -> None:
        steps["all"] += 1
        if steps["all"] % way.stride:
            return
        if stores_names:  # this commits the journal
            descriptor = os.open(disk, os.O_RDONLY)
            os.fsync(descriptor)
            os.close(descriptor)
        content = image.read_bytes()
        cuts[xxh3_128_digest(content)] = content

    with _mounted(image, disk):
        if way.replaces:
            way.write(str(disk / "deep/out"), "old")
        subprocess.run(["sync", "--file-system", disk], check=True)
        with before_each_step(cut):
            way.write(str(disk / "deep/out"), "new")
        return [*cuts.values(), image.read_bytes()]


def _found(way: Way, output: Path) -> str:
    """Return "old", "new" or "unfinished", or else what is wrong."""
    LocalTable(str(output)).complete_all()  # as the next job does
    if (output / "_SUCCESS").exists():
        return _read(way, output)
    if not way.is_piecemeal:
        return "the old output is gone" if way.replaces else "unfinished"
    files = [*output.glob("in/*"), *output.glob("part-*")]
    if not all(file.read_bytes() for file in files):
        return "an empty file"
    if not way.replaces:
        return "unfinished"
    return _read(way, output) if files else "the old files are gone"


def _read(way: Way, output: Path) -> str:
    """Return "old" or "new" for all rows of that version, "unfinished" for a refusal, or what is wrong."""
    try:
        with rr.session(inline=True):
            rows = sorted((row["id"], row["version"]) for row in rr.read_json(str(output)).collect())
    except InputError:
        if (output / "_SUCCESS").exists():
            raise
        return "unfinished"
    for version in ("old", "new"):
        if rows == [(number, version) for number in range(way.rows)]:
            return version
    return f"{len(rows)} rows of {sorted({version for _, version in rows})}"


def _check(name: str, folder: Path) -> bool:
    found = Counter[str]()
    for stores_names in (False, True):
        for content in _cuts(WAYS[name], folder, stores_names=stores_names):
            (folder / "cut").write_bytes(content)
            with _mounted(folder / "cut", folder / "after"):
                last = _found(WAYS[name], folder / "after/deep/out")
            found[last] += 1
        if last != "new":
            found["the finished output is missing"] += 1
    is_right = found.keys() <= {"old", "new", "unfinished"}
    print(f"{'ok' if is_right else 'WRONG':5}  {name:18}  {dict(found)}", flush=True)
    return is_right


def main() -> int:
    """Check the named ways, or all. Return the exit code."""
    with tempfile.TemporaryDirectory() as folder, _rings:
        results = [_check(name, Path(folder)) for name in sys.argv[1:] or WAYS]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
