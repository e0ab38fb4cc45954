"""The files of a step's key ranges are listed and fetched as one part."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from xxhash import xxh3_128_digest

from mapreduce.engines.protocol.outcome import JobStatus, StageKind
from mapreduce.engines.protocol.record import JobRecord, StageRecord, Winner, born
from membership.bounds import NodeId
from p2p.client.results import ResultGone
from p2p.jobs.views import parts_of
from p2p.messages.jobs import PartRow
from tests.mapreduce.fake_swarm import plan, plan_with, step
from tests.p2p.client.test_job_client import JOB, A, B, C, ScriptedClient, holding

PLAN = plan_with(plan(), step("sort", 1, has_one_part=True))
NODES = tuple(map(NodeId, (A, B, C)))
FIRST = Winner(attempt=1, worker=0, digest=xxh3_128_digest(b"a\n"), size_bytes=2, places=(0,))
EMPTY = Winner(attempt=2, worker=0, is_empty=True)
LAST = Winner(attempt=3, worker=1, digest=xxh3_128_digest(b"bc\n"), size_bytes=3, places=(1, 2))


def record_of(*winners: Winner | None) -> JobRecord:
    count = len(winners)
    maps = StageRecord(kind=StageKind.MAP, tasks=1, partitions=count, is_dropped=True)
    reduces = StageRecord(kind=StageKind.REDUCE, tasks=count, partitions=count, winners=winners)
    status = JobStatus.RUNNING if None in winners else JobStatus.COMMITTED
    return replace(born(JOB, "ab", 0.0), status=status, stage=1, stages=(maps, reduces), nodes=NODES)


def listed(record: JobRecord, first: int = 0, had: bytes = b"") -> tuple[int, tuple[PartRow, ...]]:
    return parts_of(record, PLAN, first, {node: node for node in NODES}, lambda _, nodes: nodes, had)


def test_ranges_are_one_part_which_is_listed_once():
    record = record_of(FIRST, EMPTY, LAST)
    total, (row,) = listed(record)
    assert (total, row.part, row.size_bytes) == (1, 0, 5)
    assert listed(record, first=1) == listed(record, had=b"\x01") == (1, ())


def test_a_part_is_not_listed_before_all_its_ranges_are_committed():
    assert listed(record_of(FIRST, None, LAST), had=b"\x00") == (0, ())


def test_the_slices_of_each_split_are_listed_as_its_part_once_all_are_committed():
    sliced = plan_with(plan(), step("map", 5, map_only=True, tasks_of_parts=(2, 1, 2)))

    def parts(*winners: Winner | None) -> dict[int, list[int]]:
        stage = StageRecord(kind=StageKind.MAP, tasks=5, partitions=5, winners=winners)
        record = replace(born(JOB, "ab", 0.0), stages=(stage,), nodes=NODES)
        _, rows = parts_of(record, sliced, 0, {}, lambda *_: (), b"\x00")
        return {row.part: [one.size_bytes for one in row.stored] for row in rows}

    assert parts(FIRST, None, LAST, EMPTY, FIRST) == {1: [3], 2: [0, 2]}
    assert parts(FIRST, LAST, EMPTY, None, None) == {0: [2, 3], 1: [0]}


def test_a_damaged_copy_of_a_range_costs_no_earlier_range():
    _, (row,) = listed(record_of(FIRST, EMPTY, LAST))
    client = ScriptedClient({A: holding(b"a\n"), B: holding(b"xx\n"), C: holding(b"bc\n")})
    assert client.read_part(JOB, row) == b"a\nbc\n"
    assert [address for address, _ in client.asked] == [A, B, B, C]  # B is told of its damage


def test_a_client_that_knows_no_ranges_gets_an_error_and_not_some_of_them():
    _, (row,) = listed(record_of(EMPTY, LAST))
    with pytest.raises(ResultGone):
        ScriptedClient({B: holding(b"bc\n"), C: holding(b"bc\n")}).read_part(JOB, replace(row, ranges=()))
