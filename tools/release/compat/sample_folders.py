"""What peers store since release 0.10.0: a folder of packed files, and results and an output in folders.

A run without a ring says what the results must hold.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from mapreduce import items, session
from tools.release.compat.sample_ranges import lasting_session

PACKED_FILES = 16
ROWS = [{"day": 1, "item": "tea"}, {"day": 2, "item": "ink"}, {"day": 1, "item": "jam"}]
LIMIT_S = 60.0


def store(swarm: Any, source: Path) -> dict[str, dict[str, str]]:
    """Put the files and finish the jobs; return the files of each result, by job."""
    (source / "packed").mkdir()
    for number in range(PACKED_FILES):
        (source / "packed" / f"{number}.txt").write_text("x" * number, encoding="ascii")
    swarm.put(source / "packed", "packed")
    swarm.rm("packed/1.txt")

    rows = items(ROWS)
    with lasting_session(swarm):  # the parts stay, so linked blocks share their files
        rows.write("ring:linked")
        rows.write_csv("ring:days", partition_by="day")
    results: dict[str, dict[str, str]] = {}
    for name, write in ("csv", rows.write_csv), ("parquet", rows.write_parquet):
        results |= finished(swarm, source / name, partial(write, partition_by="day"))
    return results


def finished(swarm: Any, output: Path, write: Callable[[Path], object]) -> dict[str, dict[str, str]]:
    """Write folders without a ring and on it; return the files, by the job whose result stays there."""
    with session(on="local", workers=1, on_message=lambda _: None):
        write(output)
    known = {row.job for row in swarm.jobs()}
    with lasting_session(swarm):
        write(output.with_name(f"fetched-{output.name}"))
    (job,) = {row.job for row in swarm.jobs()} - known
    return {job: _files_in(output)}


def missing(results: dict[str, dict[str, str]], address: str, keys: Path) -> list[str]:
    """Fetch the results, and return those that differ."""
    found = []
    for job, files in results.items():
        with tempfile.TemporaryDirectory() as directory:
            output = Path(directory, "out")
            words = ["result", job, "-o", str(output), "--peer", address, "--keys", str(keys)]
            subprocess.run([sys.executable, "-m", "p2p", *words], timeout=LIMIT_S, check=False)
            if not files or _files_in(output) != files:
                found.append(f"the folders of job {job}")
    return found


def _files_in(output: Path) -> dict[str, str]:
    return {str(path.relative_to(output)): _text_of(path) for path in sorted(output.glob("day=*/*"))}


def _text_of(path: Path) -> str:
    import pyarrow.parquet as pq

    if path.suffix == ".parquet":  # its bytes depend on the release of pyarrow
        return str(pq.ParquetFile(path).read().to_pylist())
    return path.read_text("ascii")
