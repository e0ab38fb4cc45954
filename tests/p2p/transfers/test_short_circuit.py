"""Outputs that lie on the receiver's own machine are read there, and sent where that cannot be."""

from __future__ import annotations

import errno
import os
import random
from collections.abc import Callable
from pathlib import Path

import msgpack
import pytest
import xxhash

from p2p.storage.entries import WHOLE
from p2p.storage.file_ranges import FileRange, read_here
from p2p.storage.segments import Covers, pack_header
from p2p.transfers.bulk import GIVE_UP_AFTER_S, RESEND_AFTER_S, STEP_BYTES, Sent
from p2p.transfers.inbound import NotReadable
from p2p.transfers.short_circuit import LEAST_OFFERED_BYTES, is_this_machine, parse_ranges
from tests.p2p.transfer_pair import JOB, A, B, Pair, source

Linked = Callable[..., Pair]
BODY = random.Random(3).randbytes(3 * LEAST_OFFERED_BYTES)


def sent_through(pair: Pair) -> int:
    """Let the transfers come to their end; return how many bytes of bodies went over the link."""
    pair.run()
    return pair.passed_bytes


def stored(pair: Pair, attempt: int) -> bytes:
    located = pair.stores[B].find(JOB, 0, attempt)
    assert located is not None
    return pair.stores[B].read(located)


def test_a_peer_on_the_same_machine_reads_the_bytes_itself_and_has_a_copy_of_its_own(
    tmp_path: Path, linked: Linked
) -> None:
    pair = linked(beside=True)
    one = source(tmp_path, "one", BODY, 1)
    pair.ends[A].send(JOB, 0, [one], B, "tag", pair.now)
    assert sent_through(pair) == 0
    assert pair.events == [Sent(tag="tag", size_bytes=len(BODY))]
    Path(one.path).write_bytes(b"something else")
    assert stored(pair, 1) == BODY


def test_what_fits_one_message_is_sent_in_it(tmp_path: Path, linked: Linked) -> None:
    pair = linked(beside=True)
    pair.ends[A].send(JOB, 0, [source(tmp_path, "s", BODY[: LEAST_OFFERED_BYTES - 1], 1)], B, 1, pair.now)
    assert sent_through(pair) == LEAST_OFFERED_BYTES - 1


def test_bytes_that_cannot_be_read_there_are_sent(
    tmp_path: Path, linked: Linked, monkeypatch: pytest.MonkeyPatch
) -> None:
    def not_for_us(*_: object) -> object:
        raise PermissionError(13, "Permission denied")

    pair = linked(beside=True)
    monkeypatch.setattr("p2p.transfers.inbound.read_here", lambda *_: iter(not_for_us, None))
    pair.ends[A].send(JOB, 0, [source(tmp_path, "one", BODY, 1)], B, 1, pair.now)
    assert sent_through(pair) == len(BODY)
    assert stored(pair, 1) == BODY


def test_another_file_under_the_same_name_is_not_taken_for_the_output(
    tmp_path: Path, linked: Linked, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As where two containers have one address and file systems of their own."""
    pair = linked(beside=True)
    monkeypatch.setattr("p2p.transfers.inbound.read_here", lambda *_: iter([bytes(len(BODY))]))
    pair.ends[A].send(JOB, 0, [source(tmp_path, "one", BODY, 1)], B, 1, pair.now)
    assert sent_through(pair) == len(BODY)
    assert stored(pair, 1) == BODY


def test_a_peer_that_reads_no_others_files_is_sent_the_bytes(tmp_path: Path, linked: Linked) -> None:
    pair = linked(beside=True)
    pair.beside = False
    pair.restart(B)
    pair.ends[A].send(JOB, 0, [source(tmp_path, "one", BODY, 1)], B, 1, pair.now)
    assert sent_through(pair) == len(BODY)
    pair.ends[A].send(JOB, 0, [source(tmp_path, "two", BODY, 2)], B, 2, pair.now)
    pair.begin()
    assert pair.chunks[0][1][2], "it is not asked a second time whether it reads files"


def test_a_large_output_is_copied_a_step_a_turn_and_not_given_up(tmp_path: Path, linked: Linked) -> None:
    pair = linked(beside=True)
    large = bytes(5 * STEP_BYTES)
    pair.ends[A].send(JOB, 0, [source(tmp_path, "large", large, 1)], B, 1, pair.now)
    pair.begin()
    steps = 0
    while not pair.events:
        pair.now += 0.9 * GIVE_UP_AFTER_S / 2  # a disk so slow that no two steps come within the patience
        pair.step()
        steps += 1
    assert steps >= 5
    assert pair.events == [Sent(tag=1, size_bytes=len(large))]
    assert RESEND_AFTER_S < GIVE_UP_AFTER_S


def test_what_waits_there_for_a_large_one_to_be_copied_is_not_given_up(
    tmp_path: Path, linked: Linked
) -> None:
    pair = linked(beside=True)
    for number in (1, 2):
        large = source(tmp_path, f"{number}", bytes(5 * STEP_BYTES), number)
        pair.ends[A].send(JOB, 0, [large], B, number, pair.now)
    pair.begin()
    while len(pair.events) < 2:
        pair.now += GIVE_UP_AFTER_S / 4
        pair.step()
    assert pair.events == [Sent(tag=number, size_bytes=5 * STEP_BYTES) for number in (1, 2)]


def test_a_peer_sends_while_it_copies(tmp_path: Path, linked: Linked) -> None:
    pair = linked(beside=True)
    pair.ends[A].send(JOB, 0, [source(tmp_path, "large", bytes(5 * STEP_BYTES), 1)], B, "large", pair.now)
    pair.begin()
    pair.step()
    pair.ends[B].send(JOB, 0, [source(tmp_path, "small", BODY, 2)], A, "small", pair.now)
    pair.run()
    assert [event.tag for event in pair.events] == ["small", "large"]


def test_a_repair_is_sent_as_its_throttle_allows(tmp_path: Path, linked: Linked) -> None:
    pair = linked(beside=True)
    pair.ends[A].send(JOB, 0, [source(tmp_path, "one", BODY, 1)], B, 1, pair.now, is_repair=True)
    assert sent_through(pair) == len(BODY)


def test_places_may_come_from_anywhere() -> None:
    malformed = (["/a"], [["/a", 0]], [["a", 0, 1]], [["/a", -1, 1]], [["/a", 0, True]], [[1, 0, 1]])
    for rows in (None, [], *malformed):
        with pytest.raises((ValueError, TypeError)):
            parse_ranges(rows)
    assert parse_ranges([["/a", 1, 2]]) == [FileRange("/a", 1, 2)]


def test_nothing_but_a_plain_file_is_opened(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")  # whoever opened it would wait for a writer
    for path in (tmp_path / "pipe", tmp_path, Path("/dev/zero")):
        with pytest.raises(OSError, match="not a regular file"):
            list(read_here([FileRange(str(path), 0, 1)], 1))


@pytest.mark.parametrize("place", [("/a\0b", 0, 1), ("", 0, 2), ("", 2**64 - 1, 1)])
def test_no_place_ends_the_peer_that_is_to_read_it(
    tmp_path: Path, linked: Linked, place: tuple[str, int, int]
) -> None:
    (tmp_path / "short").write_bytes(b"?")
    path, offset, length = place
    pair = linked(beside=True)
    digest = xxhash.xxh3_128_digest(b"x")
    covers = Covers(partitions=(), tasks=(0,), attempts=(1,))
    header = pack_header(JOB, 0, 1, digest, [(0, 1, WHOLE, 0, 1, 0, 0, 0)], covers)
    head = msgpack.packb([A, 1, 1, 0, [(path or str(tmp_path / "short"), offset, length)]])
    assert pair.ends[B].inbound.take([memoryview(part) for part in (head, header, b"")], 0.0) == []
    assert pair.ends[B].copy(0.0) == [(A, NotReadable(session=1, transfer=1))]


def test_only_own_addresses_are_this_machine() -> None:
    assert is_this_machine("127.0.0.1:7700")
    assert is_this_machine("[::1]:7700")
    # Set aside for documentation (RFC 5737, RFC 3849): nobody has them.
    assert not is_this_machine("192.0.2.1:7700")
    assert not is_this_machine("[2001:db8::1]:7700")


def test_a_machine_without_ipv6_has_none_of_its_addresses(monkeypatch: pytest.MonkeyPatch) -> None:
    def unsupported(*_: object) -> object:
        raise OSError(errno.EAFNOSUPPORT, os.strerror(errno.EAFNOSUPPORT))

    monkeypatch.setattr("socket.socket", unsupported)
    assert not is_this_machine("[2001:db8::1]:7700")
