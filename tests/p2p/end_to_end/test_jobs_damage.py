"""Bytes that rot on disk while a job runs: never consumed, read from another copy, or made again."""

from __future__ import annotations

import glob
import os
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from mapreduce import Job
from p2p.client.jobs import JobHandle
from p2p.client.local_swarm import LocalSwarm

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("checkout_stays_here")]

LIMIT_S = 60.0
WORDS = 400


@pytest.fixture(scope="module", params=[2, 3])
def size(request: pytest.FixtureRequest) -> int:
    return int(request.param)


@pytest.fixture(scope="module")
def data(tmp_path_factory: pytest.TempPathFactory, size: int) -> Path:
    """Where the peers below keep what is theirs."""
    return tmp_path_factory.mktemp(f"peers-{size}-")


@pytest.fixture(scope="module")
def swarm(data: Path, size: int) -> Iterator[LocalSwarm]:
    """Two peers, and three."""
    with LocalSwarm(peers=size, slots=1, data=data) as local:
        yield local


def patient(line: str) -> Iterator[tuple[str, int]]:
    """Give words, or wait for the file that the line names."""
    if line.startswith("wait "):
        deadline = time.monotonic() + LIMIT_S
        while not os.path.exists(line[5:]):
            assert time.monotonic() < deadline
            time.sleep(0.02)
    else:
        for word in line.split():
            yield word, 1


PATIENT = Job(mapper=patient, reducer=lambda word, counts: [(word, sum(counts))])


def map_outputs(peer: Path, job: str) -> list[Path]:
    """The segments of a job's first stage on one peer's disk."""
    return sorted(path for path in (peer / "segments" / job).rglob("*") if path.name.startswith("0."))


def rot(path: Path) -> None:
    """Change the last byte of a file."""
    content = bytearray(path.read_bytes())
    content[-1] ^= 1
    path.write_bytes(content)


@pytest.mark.parametrize(
    ("size", "copies"),
    [
        (2, "one copy"),
        (2, "all copies"),
        (3, "one copy"),
        pytest.param(3, "all copies", marks=pytest.mark.guarantee),
    ],
    indirect=["size"],
    scope="module",
)
def test_a_map_output_that_rots_is_read_from_another_copy_or_made_again(
    swarm: LocalSwarm, data: Path, tmp_path: Path, copies: str
) -> None:
    words = [f"word{number}" for number in range(WORDS)]
    (tmp_path / "a.txt").write_text(" ".join(words) + "\n")
    (tmp_path / "b.txt").write_text(f"wait {tmp_path}/go\n")
    inputs = [str(tmp_path / "a.txt"), str(tmp_path / "b.txt")]
    with closing(swarm.submit(PATIENT, inputs, partitions=3)) as handle:
        until_one_map_is_committed(handle)
        holders = [peer for peer in sorted(data.iterdir()) if map_outputs(peer, handle.id)]
        assert len(holders) >= 2
        for peer in holders if copies == "all copies" else holders[:1]:
            for path in map_outputs(peer, handle.id):
                rot(path)
        (tmp_path / "go").touch()
        assert sorted(handle.result(LIMIT_S)) == sorted((word, 1) for word in words)
        report = handle.report()
    assert report["maps_run_again"] == (1 if copies == "all copies" else 0)
    if copies == "all copies":
        assert {"failed", "missing"}.intersection(event["kind"] for event in report["events"])


def until_one_map_is_committed(handle: JobHandle) -> None:
    for event in handle.events(LIMIT_S):
        if event.view is not None and event.view.stages[0].done == 1:
            return


def damaging_once(data: Path, pattern: str) -> Callable[[], None]:
    """Return a teardown that damages the first output that it finds, as a disk may before it is pushed."""

    def teardown() -> None:
        for name in glob.glob(f"*/jobs/*/attempts/*/{pattern}", root_dir=data):
            if not (data / "damaged").exists():
                (data / "damaged").touch()
                rot(data / name)

    return teardown


@pytest.mark.parametrize("pattern", ["*.run", "part-*"])
def test_an_output_that_rots_before_it_is_pushed_is_made_again(tmp_path: Path, pattern: str) -> None:
    data = tmp_path / "peers"
    (tmp_path / "a.txt").write_text("\n")
    numbers = 50_000  # more than go into a file that attempts share
    job = Job(
        mapper=lambda _: ((number, number) for number in range(numbers)),
        reducer=lambda number, _: [(number, 1)],
        teardown=damaging_once(data, pattern),
    )
    with (
        LocalSwarm(peers=3, slots=1, data=data) as local,
        closing(local.submit(job, [str(tmp_path / "a.txt")], partitions=1)) as handle,
    ):
        assert sum(1 for _ in handle.result(LIMIT_S)) == numbers
        assert handle.report()["failed_attempts"] == 1
    assert (data / "damaged").exists()
