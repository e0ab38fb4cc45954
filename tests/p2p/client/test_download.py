"""Parts come down while their job runs, and only those of the final record are published."""

from __future__ import annotations

import errno
import os
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, BinaryIO, Self
from unittest.mock import MagicMock

import pytest
from xxhash import xxh3_128_digest

from mapreduce.errors import EnvironmentFailed, OutputError
from mapreduce.packing.specs.options import checked
from p2p.client.receiving import download as module
from p2p.client.receiving import fetched_parts, part_streams
from p2p.client.receiving.delivery import DeliveringHandle
from p2p.client.receiving.download import Download
from p2p.client.results import ResultGone, SwarmResult
from p2p.errors import NoPeerReached
from p2p.messages import jobs as q

JOB = "a" * 32
WAIT_S = 20.0  # only a failing test waits so long


class Ring:
    """Stands for every client of a job. `reads` are the part and the holder of each fetch that has begun."""

    keys = None
    addresses = ()

    def __init__(self) -> None:
        self.rows: dict[int, q.PartRow] = {}
        self.reads: list[tuple[int, str]] = []
        self.before_read: Callable[[q.PartRow], None] = lambda _: None
        self.dead: set[str] = set()
        self._data: dict[bytes, bytes] = {}
        self._polls = 0
        self._changed = threading.Condition()

    def __enter__(self) -> Self:
        return self

    def close(self, *_: object) -> None:
        pass

    __exit__ = close

    def commit(self, part: int, data: bytes, holders: str = "ab") -> None:
        digest = xxh3_128_digest(data)
        self._data[digest] = data
        size_bytes = len(data) << 22  # large enough for streams
        row = q.PartRow(
            part=part, stage=0, attempt=1, digest=digest, size_bytes=size_bytes, holders=(*holders,)
        )
        self.rows = {**self.rows, part: row}

    def until(self, condition: Callable[[], object]) -> None:
        """Wait for a condition, looking again at each poll and read."""
        with self._changed:
            assert self._changed.wait_for(condition, WAIT_S)

    def view(self, _job: str) -> MagicMock:
        return MagicMock(stages=(), task_folder=None)

    def ask(self, ask: q.AskParts, _kind: type) -> q.PartsAre:
        with self._changed:
            self._changed.notify_all()
        rows = tuple(row for part, row in self.rows.items() if not int.from_bytes(ask.had) >> part & 1)
        return q.PartsAre(number=0, total=len(self.rows), rows=rows)

    def parts(self, _job: str) -> list[q.PartRow]:
        return [row for _, row in sorted(self.rows.items())]

    def read_small_parts(self, *_: object) -> dict[int, bytes]:
        return {}

    def write_part(self, _job: str, row: q.PartRow, file: BinaryIO, rounds: int = 3) -> None:
        if not row.size_bytes:
            return
        with self._changed:
            self.reads.append((row.part, row.holders[0]))
            self._changed.notify_all()
        self.before_read(row)
        if self.dead.issuperset(row.holders):
            file.write(b"half")
            raise NoPeerReached("silent")
        file.write(self._data[row.digest])


@pytest.fixture
def ring(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Ring]:
    ring = Ring()
    for user in module, fetched_parts:
        monkeypatch.setattr(user, "connector", lambda _: lambda: ring)
    monkeypatch.setattr(module, "FIRST_POLL_S", 0.0)
    monkeypatch.setattr(module, "LEAST_POLL_S", 0.001)
    monkeypatch.chdir(tmp_path)
    yield ring
    assert not list(tmp_path.glob(".*"))


def followed(ring: Ring, download: Download) -> Any:
    handle = MagicMock(id=JOB, client=ring, promised=None)
    download.follow(handle)
    return handle


def waiting() -> list[bytes]:
    return sorted(path.read_bytes() for path in Path().glob(".*.ringreduce-*/*/*"))


def published(handle: Any, output: str = "out", *, overwrite: bool = False) -> list[bytes]:
    view = MagicMock(job=JOB, out_format="text", counters={}, task_folder=None)
    view.awaits_reader = False
    SwarmResult(handle, view).deliver(output, overwrite=overwrite, tell=str)
    assert Path(output, "_SUCCESS").exists()
    return [path.read_bytes() for path in sorted(Path(output).glob("part-*"))]


@pytest.mark.parametrize("output", ["out", "new/folder/out"])
def test_a_committed_part_arrives_early_and_is_only_renamed(ring: Ring, output: str) -> None:
    with Download(output) as download:
        handle = followed(ring, download)
        ring.commit(1, b"one")
        ring.until(lambda: waiting() == [b"one"])
        assert os.listdir() == [path.name for path in Path().glob(".*")]
        inode = next(Path().glob(".*/*/*")).stat().st_ino
        ring.commit(0, b"zero")
        ring.commit(2, b"")
        assert published(handle, output) == [b"zero", b"one", b""]
    assert Path(output, "part-00001").stat().st_ino == inode
    assert sorted(part for part, _ in ring.reads) == [0, 1]


def test_several_holders_deliver_at_once(ring: Ring) -> None:
    together = threading.Barrier(part_streams.STREAMS, timeout=WAIT_S)
    ring.before_read = lambda _: together.wait() and None
    for part in range(part_streams.STREAMS):
        ring.commit(part, b"data", holders="abcdefgh")
    published(MagicMock(id=JOB, client=ring, download=None))
    assert len({holder for _, holder in ring.reads}) == len(ring.reads) == part_streams.STREAMS


def test_a_part_that_was_computed_again_with_other_bytes_is_fetched_again(ring: Ring) -> None:
    ring.commit(0, b"first")
    ring.commit(1, b"then empty")
    with Download("out") as download:
        handle = followed(ring, download)
        ring.until(lambda: waiting() == [b"first", b"then empty"])
        ring.commit(0, b"second")
        ring.commit(1, b"")
        assert published(handle) == [b"second", b""]


def test_a_resubmitted_job_sends_only_the_parts_that_differ(ring: Ring) -> None:
    for part, data in enumerate([b"same", b"old", b"surplus"]):
        ring.commit(part, data)
    with Download("out") as download:
        followed(ring, download)
        ring.until(lambda: waiting() == [b"old", b"same", b"surplus"])
        ring.rows = {0: ring.rows[0]}
        ring.commit(1, b"new")
        assert published(followed(ring, download)) == [b"same", b"new"]
    assert sorted(part for part, _ in ring.reads) == [0, 1, 1, 2]


def test_a_dead_holder_is_left_for_the_others(ring: Ring) -> None:
    ring.dead = {"a"}
    for part in range(20):
        ring.commit(part, b"%d" % part)
    assert published(MagicMock(id=JOB, client=ring, download=None)) == [b"%d" % part for part in range(20)]
    assert sum(holder == "a" for _, holder in ring.reads) <= part_streams.STREAMS


def test_a_part_without_a_living_holder_leaves_the_old_output(ring: Ring) -> None:
    ring.commit(0, b"old")
    published(MagicMock(id=JOB, client=ring, download=None))
    ring.commit(0, b"new")
    ring.commit(1, b"lost", holders="c")
    ring.dead = {"c"}
    with pytest.raises(NoPeerReached), Download("out") as download:
        published(followed(ring, download), overwrite=True)
    assert sorted(os.listdir("out")) == ["_SUCCESS", "part-00000"]
    assert Path("out/part-00000").read_bytes() == b"old"


@pytest.mark.parametrize("ending", [KeyboardInterrupt, ResultGone])
def test_an_end_in_the_middle_of_a_part_leaves_nothing(
    ring: Ring, ending: type[BaseException], monkeypatch: pytest.MonkeyPatch
) -> None:
    may_go_on = threading.Event()
    ring.before_read = lambda row: row.part and may_go_on.wait(WAIT_S) and None
    ring.commit(0, b"whole")
    ring.commit(1, b"half")

    def run() -> None:
        with Download("new/out") as download:
            followed(ring, download)
            ring.until(lambda: waiting() == [b"", b"whole"])
            raise ending

    monkeypatch.setattr(part_streams, "STOP_WAIT_S", 0.0)
    with pytest.raises(ending):
        run()
    may_go_on.set()
    assert not os.listdir()


@pytest.mark.parametrize("is_freed", [True, False])
def test_a_full_disk_is_given_back_and_tried_again_at_the_end(ring: Ring, is_freed: bool) -> None:
    def fill(row: q.PartRow) -> None:
        if row.part:
            raise OSError(errno.ENOSPC, "No space left on device")

    ring.before_read = fill
    ring.commit(0, b"fits")
    with Download("out") as download:
        handle = followed(ring, download)
        ring.until(lambda: waiting() == [b"fits"])
        ring.commit(1, b"too much")
        download._poller.join(WAIT_S)
        assert not waiting()
        if is_freed:
            ring.before_read = lambda _: None
            assert published(handle) == [b"fits", b"too much"]
            return
        with pytest.raises(EnvironmentFailed, match=r"^out: no space left"):
            published(handle)
    assert not os.listdir()


@pytest.mark.parametrize("error", [EnvironmentFailed("no space"), OutputError("taken"), OSError("unplugged")])
def test_a_script_that_cannot_write_its_output_learns_how_to_fetch_it(error: Exception) -> None:
    handle = DeliveringHandle(MagicMock(addresses=["m1:7700"]), JOB, options=checked({"output": "out"}))
    view = MagicMock(failure=None, counters={})
    vars(handle).update(status=lambda: view, result=lambda: MagicMock(**{"deliver.side_effect": error}))
    with pytest.raises(type(error), match=f"ringreduce result {JOB} -o DIR --peer m1:7700"):
        handle._deliver_once()


def test_the_parts_of_a_killed_client_are_removed_by_the_next(ring: Ring) -> None:
    left = Path(".out.ringreduce-0123abcd/_temporary")
    left.mkdir(parents=True)
    (left / "part-00000.0").write_bytes(b"stale")
    ring.commit(0, b"a")
    ring.commit(1, b"b")
    assert published(MagicMock(id=JOB, client=ring, download=None)) == [b"a", b"b"]


@pytest.mark.parametrize("output", [None, "ring:out", "memory://out"])
def test_other_outputs_are_not_fetched(ring: Ring, output: str | None) -> None:
    with Download(output) as download:
        followed(ring, download)
        assert download._poller is None


def test_a_taker_may_remove_each_part_that_no_shuffle_has_made(ring: Ring, tmp_path: Path) -> None:
    taken = []

    def take(_number: int, part: Any) -> None:
        taken.append((type(part).__name__, Path(part).read_bytes()))
        os.unlink(part)

    ring.commit(0, b"a")
    ring.commit(1, b"b")
    parts = fetched_parts.FetchedParts(str(tmp_path), take)
    parts.fetch_rest(ring, MagicMock(job=JOB, stages=["map"]))
    parts.close()
    assert taken == [("SparePart", b"a"), ("SparePart", b"b")]
    assert not os.listdir()
