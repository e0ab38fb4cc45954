"""A record of several frames outlives its leader, its keepers and a reboot of all peers."""

from __future__ import annotations

import random
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.key_columns import thinned
from mapreduce.engines.protocol.outcome import StageKind
from mapreduce.engines.protocol.record import JobRecord, StageRecord, StageTallies, StageUses, Winner, born
from mapreduce.packing.specs.spec import JobCode, JobSpec, PackedColumn
from mapreduce.records.values.columns import pack_column, unpack_column
from membership.bounds import PAGE_BREAK, NodeId
from membership.consensus.messages import Birth
from membership.consensus.register import Record
from membership.features import said_of_us
from p2p.core.service import Say
from p2p.jobs.groups import first_group
from p2p.messages.keys import JOB_KEY, SPEC_ATTEMPT
from p2p.messages.leader_worker import RECORD_FORMAT, pack_record, unpack_head, unpack_record
from p2p.messages.paged_records import WinnerPages
from p2p.messages.pages import PagedFrame, pages_of
from p2p.messages.specs import pack_spec
from p2p.messages.stored import format_of
from p2p.messages.wire import MAX_CONTROL_BYTES
from p2p.storage.segments import SPEC_STAGE
from tests.p2p.jobs.recovery.test_job_restarts import lose, restart
from tests.p2p.jobs.test_job_groups import JOB, PLAN
from tests.p2p.memory_swarm import WIRE, MemorySwarm, Node
from tests.p2p.peer.test_forwarding import bridge, counted

KEY = JOB_KEY + JOB
BORN = born(JOB, "00" * 32, 1e9)
BORDERS = PackedColumn(form=0, data=random.Random(0).randbytes(MAX_CONTROL_BYTES) + PAGE_BREAK)


@cache
def large_record() -> JobRecord:
    tasks = range(16_384)
    stage = StageRecord(
        kind=StageKind.MAP,
        tasks=len(tasks),
        partitions=1,
        places=((0, 1), (1, 0)),
        winners=tuple(Winner(attempt=task, worker=0, digest=bytes(16)) if task else None for task in tasks),
        again=(0,),
        borders=BORDERS,
        tallies=StageTallies(names=("rows",), counts=(7,), by_task=tuple((task,) for task in tasks)),
        uses=StageUses(lists=((0, b"used"),), by_task=((0,),) * len(tasks)),
    )
    return replace(BORN, ballot=3, stage=0, stages=(stage,))


def test_a_record_with_pages_reads_back() -> None:
    data = pack_record(large_record())
    assert unpack_record(data) == large_record()
    assert unpack_head(data).ballot == 3


def test_a_commit_changes_few_bytes_of_a_large_record() -> None:
    [stage] = large_record().stages
    won = replace(stage, winners=(Winner(attempt=1, worker=0), *stage.winners[1:]))
    after = replace(large_record(), applied=300, stages=(won,))
    new = set(pages_of(pack_record(after))) - set(pages_of(pack_record(large_record())))
    assert sum(map(len, new)) < 10_000


def test_only_changed_pages_are_decoded_again() -> None:
    [stage] = large_record().stages
    won = replace(stage, winners=(Winner(attempt=1, worker=0), *stage.winners[1:]))
    records = [large_record(), replace(large_record(), stages=(won,))]
    writer, reader = WinnerPages(), WinnerPages()
    first, second = [unpack_record(pack_record(record, writer), reader) for record in records]
    assert [first, second] == records
    assert first.stages[0].winners[-1] is second.stages[0].winners[-1]


def test_small_records_have_no_pages() -> None:
    assert format_of(pack_record(BORN)) == RECORD_FORMAT


@pytest.mark.parametrize(("most_bytes", "left"), [(9_000, "abcdefgh"), (2_500, "dh"), (500, "")])
def test_keys_beyond_the_limit_are_thinned_evenly(most_bytes: int, left: str) -> None:
    form, data = pack_column([letter * 1_000 for letter in "abcdefgh"])
    keys = thinned(PackedColumn(form=form, data=data), most_bytes)
    assert "".join(key[0] for key in unpack_column(keys.form, keys.data)) == left


@pytest.fixture
def swarm(tmp_path: Path) -> Iterator[MemorySwarm]:
    """Three peers with a job that comes to no end, as nobody has its code."""
    made = MemorySwarm(tmp_path)
    made.meta = dict(said_of_us())
    parts = start(made, "abc").engine.parts
    members = first_group(JOB, 2, parts.swim.view, set(map(NodeId, "abc")))
    stage = StageRecord(
        kind=StageKind.MAP, tasks=1, partitions=1, places=((0,),), winners=(None,), borders=BORDERS
    )
    payload = pack_record(replace(BORN, stage=0, stages=(stage,), nodes=(NodeId("a"),)))
    parts.registers.found(KEY, Record(generation=0, epoch=0, members=members, payload=payload), made.now)
    assert made.run(20, lambda: bool(leader_of(made)))
    yield made
    made.close()


def start(swarm: MemorySwarm, names: str) -> Node:
    for name in names:
        node = swarm.add(name, [one.peer.swim.me.address for one in swarm.nodes.values()])
        node.engine.parts.table.take_plan(JOB, PLAN)
    assert swarm.run(20, swarm.agreed)
    return node


def leader_of(swarm: MemorySwarm) -> str:
    """Return the peer whose takeover is chosen, if there is one. It must have the borders."""
    for name, node in swarm.nodes.items():
        leader = node.engine.parts.leading.get(JOB)
        if leader is not None and leader.record.leader == name and not leader.has_ended:
            assert leader.record.stages[0].borders == BORDERS
            return name
    return ""


def has_pages(swarm: MemorySwarm, name: str) -> bool:
    return any((swarm.directory / name).glob("votes/*.pages"))


def test_pages_survive_a_reboot_of_all_peers_that_the_leader_does_not_return_from(swarm: MemorySwarm) -> None:
    others = "abc".replace(leader_of(swarm), "")
    for name in "abc":
        swarm.crash(name)
    start(swarm, others)
    assert swarm.run(20, lambda: bool(leader_of(swarm)))


@pytest.mark.slow
def test_pages_outlive_all_of_their_first_keepers(swarm: MemorySwarm) -> None:
    for old, new in zip("abc", "def", strict=True):
        swarm.crash(old, wipe=True)
        start(swarm, new)
        assert swarm.run(20, lambda new=new: has_pages(swarm, new) and bool(leader_of(swarm)))
        swarm.run(1)


@pytest.mark.slow
def test_a_restart_takes_the_pages_from_the_last_keeper(swarm: MemorySwarm) -> None:
    assert swarm.run(20, lambda: all(has_pages(swarm, name) for name in "abc"))
    last = "abc".replace(leader_of(swarm), "")[0]
    lose(swarm, list("abc".replace(last, "")))
    spec = JobSpec(plan=PLAN, code=JobCode(job=b"", files={}, file=None, digest=""))
    swarm.nodes[last].engine.parts.store.put(JOB, SPEC_STAGE, 0, SPEC_ATTEMPT, pack_spec(spec))
    assert restart(swarm, start(swarm, "de")).reason == ""
    assert swarm.run(20, lambda: bool(leader_of(swarm)))


@pytest.mark.slow
def test_a_new_keeper_gets_its_pages_through_a_relay(swarm: MemorySwarm) -> None:
    leader = leader_of(swarm)
    relay, lost = "abc".replace(leader, "")
    start(swarm, "d")
    bridge(swarm, leader, "d")
    assert not has_pages(swarm, "d")
    swarm.crash(lost, wipe=True)
    assert swarm.run(30, lambda: has_pages(swarm, "d"))
    assert counted(swarm.nodes[relay], "frames_forwarded")


def test_a_repetitive_message_has_pages_although_it_fits_a_frame(
    swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = swarm.nodes["a"], swarm.nodes["b"]
    members = a.engine.parts.registers.group(KEY).members
    record = Record(generation=0, epoch=0, members=members, payload=bytes(100_000))
    birth = Birth(key=KEY, record=record, to=members[0])

    def sent_kind() -> type:
        frames: list[bytes] = []
        with monkeypatch.context() as patch:
            patch.setattr(a.peer._large_frames, "take", lambda *_: False)
            patch.setattr(a.end, "send", lambda _address, frame: frames.append(frame))
            a.peer._say(Say(b.id, b.end.address, birth), swarm.now)
        return type(WIRE.decode(frames[0]).message)

    assert sent_kind() is PagedFrame
