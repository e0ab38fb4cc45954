"""Specs and records on disk: those of release 0.1, of this one, and of a later one."""

from __future__ import annotations

import pathlib
import tracemalloc
from typing import Any

import msgpack
import pytest

from mapreduce.engines.protocol.outcome import EventRecord, Failure, JobStatus, StageKind, Totals
from mapreduce.engines.protocol.record import JobRecord, StageRecord, Winner
from mapreduce.packing.specs.spec import InputSplit, JobCode, JobPlan, JobSpec, PackedColumn, StepPlan
from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from p2p.errors import MalformedFrame, NewerFormat
from p2p.messages.leader_worker import pack_record, unpack_record
from p2p.messages.specs import pack_spec, unpack_spec

EARLIER = pathlib.Path(__file__).parents[2] / "stored" / "0.1.0"

A, B = NodeId("peer-a"), NodeId("peer-b")
SPLIT = InputSplit(path="/data/a", name="a", start=5, end=9, size_bytes=4, key="/data/a:5")
COLUMN = PackedColumn(form=3, data=b"\x91\x01")
STEPS = (
    StepPlan(name="words", partitions=3, sample_keys=7, skip_limit=2, splits=(SPLIT,), samples=(SPLIT,)),
    StepPlan(name="top", after=(0,), map_only=True),
)
PLAN = JobPlan(
    name="count",
    steps=STEPS,
    replicas=3,
    strict_replicas=True,
    split_bytes=32,
    out_format="jsonl",
    max_attempts=5,
    task_timeout_s=2.5,
    priority=-3,
    ttl_s=60.0,
    python="3.11",
)
SPEC = JobSpec(
    plan=PLAN,
    code=JobCode(job=b"\x80pickle", files={"count.py": b"x = 1"}, file="count.py", digest="ab", root="/src"),
    param_names=("k",),
    params=COLUMN,
    side_files={"stop.txt": b"the"},
)
WINNER = Winner(
    attempt=(1 << 24) + 4,
    worker=1,
    digest=b"d" * 16,
    size_bytes=9,
    records=2,
    bad_records=1,
    is_empty=True,
    cuts=(3, 9),
    places=(0, 1),
)
RECORD = JobRecord(
    job="ab" * 16,
    spec_digest="cd" * 32,
    status=JobStatus.FAILED,
    leader=A,
    token="t",
    ballot=4,
    applied=9,
    stage=1,
    stages=(
        StageRecord(
            kind=StageKind.MAP,
            tasks=2,
            partitions=3,
            places=((0, 1), (1, 0)),
            winners=(WINNER, None),
            again=(1,),
            borders=COLUMN,
        ),
        StageRecord(kind=StageKind.REDUCE, tasks=3, partitions=3, is_dropped=True),
    ),
    nodes=(A, B),
    counters={"seen": -5},
    totals=Totals(shuffle_bytes=1 << 40, cpu_ms=3),
    failure=Failure(kind="UserCode", message="m", details="d", position="p", node=B),
    events=(EventRecord(at_s=1.5, kind="lost", node=B, text="gone"),),
    born_at_s=1.5,
    ended_at_s=2.5,
    lock_epoch=0,
    lock_members=(AcceptorId(A, "disk"),),
)
# A file name that is no text.
ODD = JobSpec(
    plan=JobPlan(
        name="odd",
        steps=(StepPlan(name="s", splits=(InputSplit(path="/caf\udce9", name="caf\udce9", key="k"),)),),
        split_bytes=1,
        python="3.11",
    ),
    code=JobCode(job=b"", files={}, file=None, digest=""),
)
VALUES: dict[str, Any] = {"spec": SPEC, "odd-spec": ODD, "record": RECORD}


def pack(name: str) -> bytes:
    value = VALUES[name]
    return pack_record(value) if name == "record" else pack_spec(value)


def unpack(name: str, data: bytes) -> Any:
    return unpack_record(data) if name == "record" else unpack_spec(data)


@pytest.mark.parametrize("name", VALUES)
def test_what_release_0_1_wrote_is_read(name: str) -> None:
    assert unpack(name, (EARLIER / f"{name}.msgpack").read_bytes()) == VALUES[name]


@pytest.mark.parametrize("name", VALUES)
def test_what_is_written_is_read_and_begins_as_nothing_of_release_0_1(name: str) -> None:
    packed = pack(name)
    assert packed[0] == 0xC1
    assert unpack(name, packed) == VALUES[name]


@pytest.mark.guarantee
@pytest.mark.parametrize("name", VALUES)
def test_a_later_format_is_not_damage(name: str) -> None:
    with pytest.raises(NewerFormat, match=r"has format 99, .* later release"):
        unpack(name, b"\xc1\x63 whatever")


@pytest.mark.parametrize("name", VALUES)
def test_fields_that_a_later_release_has_added_are_ignored(name: str) -> None:
    packed = pack(name)
    fields = msgpack.unpackb(packed[2:], unicode_errors="surrogatepass")
    longer = packed[:2] + msgpack.packb([*fields, "new", {"more": [1]}], unicode_errors="surrogatepass")
    assert unpack(name, longer) == VALUES[name]


@pytest.mark.parametrize("name", VALUES)
def test_cut_and_garbled_bytes_are_refused(name: str) -> None:
    packed = pack(name)
    for length in range(len(packed)):
        with pytest.raises(MalformedFrame):
            unpack(name, packed[:length])
    for garbled in (packed + b"\xc0", packed[:2] + b"\x91" * 5_000, b"\xc1\x01\x80"):
        with pytest.raises(MalformedFrame):
            unpack(name, garbled)


def test_a_list_that_claims_more_than_is_there_costs_no_memory() -> None:
    liar = b"\xc1\x01\x95\x9b\xa1n\xdc\x00\xff" + b"\x98\xa1s\xdc\x40\x00" * 255
    tracemalloc.start()
    try:
        with pytest.raises(MalformedFrame):
            unpack_spec(liar)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 100_000


def test_a_value_that_msgpack_cannot_carry_is_refused_when_it_is_packed() -> None:
    with pytest.raises(MalformedFrame, match="cannot be packed"):
        pack_record(JobRecord(job="ab" * 16, spec_digest="", counters={"big": 1 << 70}))
