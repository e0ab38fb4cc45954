"""What a receiver makes of transfers, with files that only count what they are given."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from math import inf
from types import SimpleNamespace
from typing import Any

import msgpack
import pytest

from membership.bounds import NodeId
from p2p.storage.segment_writer import SegmentWriter
from p2p.storage.segments import DamagedSegment
from p2p.transfers import inbound
from p2p.transfers.inbound import ABANDON_AFTER_S, Answer, Inbound, NotReadable, Received, Stored

A, B = NodeId("a"), NodeId("b")
SIZE = 10


class File:
    """A segment of ten bytes on its way."""

    rows = 0
    is_writing = False
    _file = object()

    def __init__(self) -> None:
        self.size, self.received = SIZE, 0
        self.destination = ("job", 2, SimpleNamespace(attempts=(7,)))
        self.is_synced: bool | OSError = True
        self.fails: Exception | None = None
        self.aborted = 0

    def _append(self, data: bytes) -> int:
        if self.fails is not None:
            raise self.fails
        self.received += len(data)
        return len(data)

    def write_beside(self, make: Callable[[], bytes], _size_bytes: int) -> None:
        self._append(make())

    def copy_beside(self: Any, chunks: Iterator[bytes], step_bytes: int) -> None:
        left_bytes = self.size - self.received
        SegmentWriter._copy(self, chunks, min(step_bytes, left_bytes), left_bytes)

    def finish(self) -> bool:
        return self.is_synced is True

    def is_stored(self) -> bool:
        if isinstance(self.is_synced, OSError):
            raise self.is_synced
        return self.is_synced

    def abort(self) -> None:
        self.aborted += 1


class Receiver:
    """A receiver whose peer can read what lies on the sender's disk, if `chunks` says so."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *, short_circuits: bool = True) -> None:
        self.files: list[File] = []
        self.reason = ""
        self.chunks: list[bytes | OSError] = []
        monkeypatch.setattr(
            inbound,
            "parse_header",
            lambda _: SimpleNamespace(job="job", stage=2, covers=SimpleNamespace(partitions=(0,))),
        )
        monkeypatch.setattr(inbound, "parse_ranges", lambda rows: rows)
        monkeypatch.setattr(inbound, "read_here", lambda _places, _most: self.read(list(self.chunks)))
        self.looks = 0
        store: Any = SimpleNamespace(receive=self.receive, take_synced=self.look)
        self.end = Inbound(store, self.refuse, short_circuits=short_circuits)

    def look(self) -> None:
        self.looks += 1

    def refuse(self, job: str, stage: int, sender: NodeId) -> str:
        assert (job, stage, sender in (A, B)) == ("job", 2, True)
        return self.reason if sender == A else ""

    def receive(self, _header: bytes, *, parsed: Any, syncs_first: bool) -> File:
        assert (parsed.job, parsed.stage) == ("job", 2)
        self.files.append(File())
        return self.files[-1]

    def read(self, chunks: list[bytes | OSError]) -> Iterator[bytes]:
        for chunk in chunks:
            if isinstance(chunk, OSError):
                raise chunk
            yield chunk

    def take(
        self,
        data: bytes,
        offset: int = 0,
        *,
        sender: Any = A,
        number: int = 1,
        header: bytes = b"header",
        places: Any = (),
        now: float = 0.0,
    ) -> Answer | None:
        """A message comes; returns what its sender hears."""
        head = msgpack.packb((sender, 1, number, offset, places))
        answers = self.end.take([memoryview(part) for part in (head, header, data)], now)
        assert all(to == sender for to, _ in answers)
        return answers[0][1] if answers else None


@pytest.fixture
def receiver(monkeypatch: pytest.MonkeyPatch) -> Receiver:
    return Receiver(monkeypatch)


def here(count: int, number: int = 1) -> Received:
    return Received(session=1, transfer=number, bytes_here=count)


def stored(reason: str = "", *, is_damaged: bool = False) -> Stored:
    return Stored(session=1, transfer=1, reason=reason, is_damaged=is_damaged)


# -- bytes that are sent --------------------------------------------------------------------------------


def test_bytes_count_in_their_order_and_once_and_the_last_make_a_segment(receiver: Receiver) -> None:
    assert receiver.take(b"1234", 4) == here(0)
    assert receiver.take(b"1234", header=b"") == here(0)
    assert receiver.files == []
    assert receiver.take(b"1234") == here(4)
    assert receiver.take(b"1234") == here(4)
    assert receiver.take(b"90", 8) == here(4)
    assert receiver.take(b"567890", 4) == stored()
    assert receiver.take(b"567890", 4) == stored()  # the answer was lost
    assert (len(receiver.files), receiver.files[0].received) == (1, SIZE)
    assert receiver.end.next_deadline(0.0) == inf


def test_what_is_not_on_disk_yet_is_not_said_to_be_stored_and_not_given_up(receiver: Receiver) -> None:
    receiver.take(b"1234")
    receiver.files[0].is_synced = False
    assert receiver.take(b"567890", 4) == here(SIZE)
    assert receiver.take(b"", SIZE) == here(SIZE)
    assert receiver.end.synced() == []
    receiver.end.tick(2 * ABANDON_AFTER_S)
    receiver.end.peer_is_gone(A)
    assert receiver.files[0].aborted == 0
    receiver.files[0].is_synced = True
    assert receiver.end.synced() == [(A, stored())]
    assert receiver.looks == 2
    assert receiver.end.synced() == []
    assert receiver.take(b"567890", 4) == stored()


def test_a_disk_that_fails_and_a_job_that_ends_meanwhile_are_told(receiver: Receiver) -> None:
    for number, reason in ((1, "disk is gone"), (2, "not wanted")):
        receiver.take(b"1234", number=number)
        receiver.files[-1].is_synced = False
        receiver.take(b"567890", 4, number=number)
        if number == 1:
            receiver.files[-1].is_synced = OSError("disk is gone")
        else:
            receiver.reason = "not wanted"
        ((to, answer),) = receiver.end.synced()
        assert isinstance(answer, Stored)
        assert (to, answer.transfer, answer.reason) == (A, number, reason)
        assert receiver.files[-1].aborted


def test_what_is_not_wanted_is_refused_at_its_beginning_and_in_its_midst(receiver: Receiver) -> None:
    receiver.take(b"1234")
    receiver.reason = "the job has ended"
    assert receiver.take(b"5", 4) == stored("the job has ended")
    assert receiver.files[0].aborted
    refused = receiver.take(b"1234", number=2)
    assert isinstance(refused, Stored)
    assert (refused.transfer, refused.reason) == (2, "the job has ended")
    assert len(receiver.files) == 1


@pytest.mark.parametrize(
    ("error", "is_damaged"), [(OSError("full"), False), (DamagedSegment("full"), True)], ids=["disk", "bytes"]
)
def test_a_transfer_that_cannot_be_written_ends_with_the_reason(
    receiver: Receiver, error: Exception, is_damaged: bool
) -> None:
    receiver.take(b"1234")
    receiver.files[0].fails = error
    assert receiver.take(b"5", 4) == stored("full", is_damaged=is_damaged)
    assert receiver.files[0].aborted


@pytest.mark.parametrize(
    ("sender", "number", "offset"), [(7, 1, 0), ("a" * 65, 1, 0), (A, -1, 0), (A, 1, True), (A, 1, "0")]
)
def test_a_message_that_no_peer_sends_is_not_answered(
    receiver: Receiver, sender: Any, number: int, offset: int
) -> None:
    assert receiver.take(b"1234", offset, sender=sender, number=number) is None
    assert receiver.files == []


# -- what is given up -----------------------------------------------------------------------------------


def test_what_has_not_moved_for_long_is_given_up_and_what_moves_is_not(receiver: Receiver) -> None:
    receiver.take(b"12", number=1)
    receiver.take(b"12", number=2)
    assert receiver.end.next_deadline(5.0) == 5.0 + ABANDON_AFTER_S
    receiver.take(b"34", 2, number=2, now=5.0)
    assert list(receiver.end.arriving(5.0)) == [("job", 2, (7,))]
    assert len(list(receiver.end.arriving(0.0))) == 2
    receiver.end.tick(ABANDON_AFTER_S + 1.0)
    assert [file.aborted for file in receiver.files] == [1, 0]


def test_of_a_peer_that_is_gone_nothing_half_is_kept(receiver: Receiver) -> None:
    receiver.take(b"12", sender=A)
    receiver.take(b"12", sender=B)
    receiver.end.peer_is_gone(A)
    assert [file.aborted for file in receiver.files] == [1, 0]
    receiver.end.close()
    assert [file.aborted for file in receiver.files] == [1, 1]


def test_the_oldest_gives_way_when_too_much_is_on_its_way(
    receiver: Receiver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(inbound, "MAX_INCOMING", 2)
    for number in range(1, 4):
        receiver.take(b"12", number=number)
    assert [file.aborted for file in receiver.files] == [1, 0, 0]


# -- bytes that are read here ---------------------------------------------------------------------------


def test_a_file_on_this_machine_is_read_a_step_at_a_time(receiver: Receiver) -> None:
    receiver.chunks = [b"12345", b"67890"]
    assert not receiver.end.is_copying
    assert receiver.take(b"", places=["there"]) is None
    assert receiver.end.is_copying
    assert receiver.take(b"", places=["there"]) == here(0)
    assert receiver.take(b"12345") == here(0)  # it comes by itself
    assert receiver.end.copy(5, 7.0) == []
    assert receiver.files[0].received == 5
    assert list(receiver.end.arriving(7.0))
    assert receiver.end.copy(5, 8.0) == [(A, stored())]
    assert not receiver.end.is_copying


@pytest.mark.parametrize(
    ("chunks", "fails"),
    [([b"12345"], None), ([OSError("no such file")], None), ([b"12345"], DamagedSegment("another"))],
    ids=["short", "missing", "another"],
)
def test_what_does_not_lie_there_has_to_be_sent(
    receiver: Receiver, chunks: list[bytes | OSError], fails: Exception | None
) -> None:
    receiver.chunks = chunks
    receiver.take(b"", places=["there"])
    receiver.files[0].fails = fails
    assert receiver.end.copy(100, 1.0) == [(A, NotReadable(session=1, transfer=1))]
    assert receiver.files[0].aborted
    assert receiver.take(b"12345") == here(5)


def test_a_copy_that_cannot_be_written_or_is_not_wanted_any_more_ends(receiver: Receiver) -> None:
    receiver.chunks = [b"12345"]
    receiver.take(b"", places=["there"])
    receiver.files[0].fails = OSError("full")
    assert receiver.end.copy(100, 1.0) == [(A, stored("full"))]
    receiver.take(b"", places=["there"], number=2)
    receiver.reason = "ended"
    ((_, answer),) = receiver.end.copy(100, 1.0)
    assert isinstance(answer, Stored)
    assert answer.reason == "ended"


def test_a_peer_that_reads_no_others_files_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    receiver = Receiver(monkeypatch, short_circuits=False)
    assert receiver.take(b"", places=["there"]) == NotReadable(session=1, transfer=1)
    assert receiver.files == []


def test_what_cannot_be_copied_does_not_keep_others_waiting(receiver: Receiver) -> None:
    for why in ("", "ended"):
        receiver.chunks = []
        receiver.take(b"", places=["there"], number=7 + len(why))
        receiver.chunks = [b"1234", b"5678", b"90"]
        receiver.take(b"", places=["there"], sender=B, number=7 + len(why))
        receiver.reason = why
        ((to, _),) = receiver.end.copy(8, 1.0)
        assert to == A
        assert receiver.files[-1].received == 8  # and no more at a time
        receiver.end.close()


def test_a_copy_that_is_whole_is_not_read_on_while_it_comes_to_the_disk(receiver: Receiver) -> None:
    receiver.chunks = [b"1234567890"]
    receiver.take(b"", places=["there"])
    receiver.files[0].is_synced = False
    assert receiver.end.copy(100, 1.0) == []
    assert not receiver.end.is_copying
    receiver.files[0].is_synced = True
    assert receiver.end.synced() == [(A, stored())]


def test_an_error_without_words_is_told_by_its_kind(receiver: Receiver) -> None:
    receiver.take(b"1234")
    receiver.files[0].fails = OSError()
    assert receiver.take(b"5", 4) == stored("OSError")
