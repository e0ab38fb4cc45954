"""Which of a job's blocks only absent peers may hold."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from mapreduce.engines.protocol.outcome import EventRecord
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.engines.ring.leader.absent_peers import NOBODY_ABSENT, Absent
from mapreduce.packing.specs.spec import InputSplit
from membership.bounds import NodeId
from membership.view import View
from p2p.blocks import RingPath
from p2p.files.absences import Returning
from p2p.files.absent_blocks import absent_for
from p2p.files.holdings import Holdings
from p2p.messages.file_upkeep import FileInUse
from p2p.packs import new_pack, packed_id
from tests.p2p.files.test_ring_inputs import FILE

BLOCK_BYTES = 1 << 20
PATH = str(RingPath(file=FILE, block_bytes=BLOCK_BYTES, size_bytes=3 * BLOCK_BYTES, name="in"))


def found(
    reports: dict[str, int],
    *,
    is_side_file: bool = False,
    is_old_job: bool = True,
    events: tuple[EventRecord, ...] = (),
    file: FileInUse | None = None,
    loose: tuple[tuple[str, str], ...] = (),
) -> Absent:
    """Peer a has started long ago, and b and c have not. By its clock, the job was submitted after that."""
    returning = Returning(map(NodeId, "bc"), {}, 0.0)
    returning.update([], lambda _node: 300.0, 0.0)
    file = file or FileInUse(file=FILE, blocks=3, replicas=2)
    holdings = Holdings()
    for node, bits in reports.items():
        holdings.set(NodeId(node), [(file.file, bits)], is_all=True)
    for node, packed in loose:
        holdings.add(NodeId(node), packed, 0)
    replicator: Any = SimpleNamespace(
        absences=SimpleNamespace(returning=returning, awaited_by_jobs={}),
        inputs=SimpleNamespace(of=lambda _job: [file]),
        holdings=holdings,
        stored_at_start={"job"} if is_old_job else (),
    )
    clock = SimpleNamespace(is_sure=True, offset_s=0.0)
    context: Any = SimpleNamespace(clock=clock, member_ids=lambda: {"a"}, view=View.of([]))
    plan: Any = SimpleNamespace(side_inputs=[SimpleNamespace(path=PATH)] * is_side_file)
    record = JobRecord(job="job", spec_digest="", born_at_s=500.0, events=events)
    return absent_for(context, replicator, record, plan, 1e6)


def held_up(absent: Absent) -> list[bool]:
    assert absent.blocks is not None
    starts = range(0, 3 * BLOCK_BYTES, BLOCK_BYTES)
    splits = [InputSplit(path=PATH, name="in", start=at, end=at + 9, size_bytes=9, key="") for at in starts]
    return list(map(absent.blocks.hold_up, splits))


def test_a_block_is_away_even_after_the_wait_for_its_holder() -> None:
    absent = found({"a": 0b101, "b": 0b011, "c": 0b100})
    assert (absent.awaited, absent.holders, held_up(absent)) == (set(), {"b"}, [False, True, False])


def test_a_peer_without_a_report_may_hold_any_block() -> None:
    assert found({"a": 0b101}).holders == {"b", "c"}


def test_a_block_that_no_absent_peer_had_is_not_awaited() -> None:
    assert found({"a": 0b101, "b": 0b001, "c": 0b100}) == NOBODY_ABSENT


def test_every_task_waits_for_a_side_file() -> None:
    assert all(held_up(found({"a": 0b101}, is_side_file=True)))


def test_an_operators_restart_ends_the_wait_of_its_job() -> None:
    restart = EventRecord(at_s=600.0, kind="restart", node=NodeId("a"), text="")
    assert found({"a": 0b101}, events=(restart,)) == NOBODY_ABSENT


def test_a_new_job_does_not_wait_for_peers_that_are_long_gone() -> None:
    assert found({"a": 0b101}, is_old_job=False) == NOBODY_ABSENT


def test_a_packed_file_is_away_if_only_absent_peers_have_it_packed_or_loose() -> None:
    pack = FileInUse(file=new_pack("1" * 24), blocks=1, replicas=2)
    files = [packed_id(pack.file, index) for index in (1, 2, 3, 4)]
    away = found({"b": 0b111, "c": 0}, file=pack, loose=(("a", files[1]), ("c", files[2]))).blocks
    assert away is not None
    paths = [str(RingPath(file=file, block_bytes=BLOCK_BYTES, size_bytes=9, name="in")) for file in files]
    splits = [InputSplit(path=path, name="in", start=0, end=9, size_bytes=9, key="") for path in paths]
    assert list(map(away.hold_up, splits)) == [True, False, True, False]
