"""Files are laid out in blobs by their content."""

from __future__ import annotations

import os
import random
from itertools import permutations
from pathlib import Path

import pytest

from mapreduce.system.changes.contents import FileChanged
from p2p.client.blobs.planning import plan_blobs


def write_files(folder: Path, sizes: list[int]) -> list[str]:
    paths = [folder / str(number) for number in range(len(sizes))]
    for path, size in zip(paths, sizes, strict=True):
        path.write_bytes(random.Random(path.name).randbytes(size))
    return list(map(str, paths))


@pytest.mark.parametrize("bale_bytes", [0, 20_000, 1 << 20])
def test_each_extent_holds_its_file(tmp_path: Path, bale_bytes: int) -> None:
    paths = write_files(tmp_path, [0, 1, 4_095, 4_096, 250_000, 4_097, 0, 7])
    plan = plan_blobs([*paths, paths[2]], bale_bytes=bale_bytes)
    blobs = {blob.path: blob for blob in plan.blobs}
    assert sum(path.size_bytes for path in blobs) == sum(map(os.path.getsize, paths))
    for path in paths:
        extent = plan.extents[path]
        assert blobs[extent.blob].read(extent.offset, extent.offset + extent.size) == Path(path).read_bytes()


def test_a_bale_gets_another_id_if_two_of_its_files_change_places(tmp_path: Path) -> None:
    """Peers that have the earlier bale would otherwise read each file as the other."""
    paths = [tmp_path / "a", tmp_path / "b"]
    content_by_blob: dict[str, bytes] = {}
    for contents in permutations([b"one", b"two"]):
        for path, content in zip(paths, contents, strict=True):
            path.write_bytes(content)
        (bale,) = plan_blobs(map(str, paths), bale_bytes=1 << 20).blobs
        content_by_blob[bale.path.file] = bale.read(0, bale.path.size_bytes)
    assert sorted(content_by_blob.values()) == [b"onetwo", b"twoone"]


def test_a_removed_file_changes_about_one_bale(tmp_path: Path) -> None:
    paths = write_files(tmp_path, [2_000] * 300)
    before = {blob.path for blob in plan_blobs(paths, bale_bytes=20_000).blobs}
    assert 20 < len(before) < 50
    changed = 0
    for removed in paths[::30]:
        after = plan_blobs([path for path in paths if path != removed], bale_bytes=20_000)
        changed += sum(blob.path not in before for blob in after.blobs)
    assert changed <= 20


def test_a_file_may_grow_after_planning_but_not_change_shrink_or_vanish(tmp_path: Path) -> None:
    path = tmp_path / "log"
    path.write_bytes(b"first")
    (blob,) = plan_blobs([str(path)]).blobs
    path.write_bytes(b"first, second")
    assert blob.read(0, 100) == b"first"
    for change in (lambda: path.write_bytes(b"First"), lambda: path.write_bytes(b"fir"), path.unlink):
        change()
        with pytest.raises(FileChanged, match="log: the file has changed"):
            blob.read(1, 2)


def test_a_pipe_is_refused_without_waiting_for_its_writer(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(OSError, match="Not a regular file"):
        plan_blobs([str(tmp_path / "pipe")])


@pytest.mark.parametrize("span", [(0, 4_096), (4_095, 8_193), (4_096, 4_097), (5_000, 10_000)])
def test_a_range_is_checked_across_the_borders_of_chunks(tmp_path: Path, span: tuple[int, int]) -> None:
    path = tmp_path / "log"
    data = bytes(range(1, 251)) * 40
    path.write_bytes(data)
    (blob,) = plan_blobs([str(path)]).blobs
    start, end = span
    assert blob.read(start, end) == data[start:end]
    for changed in (start, end - 1):
        path.write_bytes(data[:changed] + b"\0" + data[changed + 1 :])
        with pytest.raises(FileChanged):
            blob.read(start, end)
