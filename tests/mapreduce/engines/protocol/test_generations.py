"""Leadership numbers and first records of the generations of a restarted job."""

from __future__ import annotations

from random import Random

import pytest

from mapreduce.engines.protocol.change_kinds import Cancel, Proposal
from mapreduce.engines.protocol.changes import apply
from mapreduce.engines.protocol.generations import (
    MAX_GENERATION,
    is_another_generation,
    next_generation,
    restarted,
)
from mapreduce.engines.protocol.messages import ATTEMPTS_PER_BALLOT
from mapreduce.engines.protocol.outcome import EventRecord, JobStatus
from mapreduce.engines.protocol.record import born, with_lock_members
from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.locks import TOKENS_PER_BALLOT, amend, first_table, locks_in
from membership.consensus.register import Record

KEEPERS = (AcceptorId(NodeId("a"), "00"),)
EVENT = EventRecord(at_s=2.0, kind="restart", text="restarted")


def test_a_generation_lies_above_every_leadership_that_the_lost_one_may_have_had() -> None:
    rng = Random(1)
    highest = 7
    for _ in range(500):
        generation = next_generation(highest, rng)
        unseen = highest + 10_000  # takeovers of which no record is left
        assert is_another_generation(unseen, generation)
        assert not is_another_generation(generation, generation + 10_000)
        highest = unseen
    assert MAX_GENERATION * ATTEMPTS_PER_BALLOT < 1 << 64


def test_two_that_are_founded_apart_from_each_other_differ() -> None:
    assert len({next_generation(7, Random(f"{node} 1")) for node in range(1_000)}) == 1_000


def test_a_restarted_record_goes_on_with_the_next_ballot_and_names_no_keepers_of_locks() -> None:
    lost = with_lock_members(born("0" * 32, "1" * 64, 1.0), 3, KEEPERS)
    record = restarted(lost, 1 << 21, EVENT)
    assert (record.lock_epoch, record.lock_members, record.events) == (-1, (), (EVENT,))
    led = apply(record, Proposal(leader=NodeId("b"), token="t", number=1, changes=()))
    assert led.ballot == (1 << 21) + 1


def test_the_end_of_a_job_stays_what_it_was() -> None:
    cancel = Proposal(leader=NodeId("b"), token="t", number=1, changes=(Cancel(by="me", at_s=1.5),))
    ended = apply(born("0" * 32, "1" * 64, 1.0), cancel)
    record = restarted(ended, 1 << 21, EVENT)
    assert (record.status, record.ended_at_s, record.events) == (JobStatus.CANCELLED, 1.5, ())


@pytest.mark.parametrize("generation", [0, 1 << 20, MAX_GENERATION])
def test_tokens_of_locks_grow_over_generations(generation: int) -> None:
    first = Record(generation=generation, epoch=0, members=KEEPERS, payload=first_table(generation))
    assert locks_in(first).locks == ()
    payload = amend(claims=[("x", "a")])(first)
    lock = locks_in(Record(generation=generation, epoch=0, members=KEEPERS, payload=payload)).get("x")
    assert lock is not None
    assert lock.token == generation * TOKENS_PER_BALLOT + 1
    assert lock.token < 1 << 53  # also a number where numbers are floats
