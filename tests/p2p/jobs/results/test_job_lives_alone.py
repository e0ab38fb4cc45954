"""When each job's time is over on one peer, whose other parts only write down what is asked of them."""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.effects import DropJob
from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.protocol.record import born
from mapreduce.packing.specs.spec import MAX_TTL_S
from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.register import NO_BALLOT, Ballot, Record
from membership.consensus.vote_format import Vote
from p2p.core.part import JobPart
from p2p.core.table import JobTable
from p2p.jobs.results.leases import LEASE_STAGE
from p2p.jobs.results.lifetimes import NEEDED_AGAIN_S, ORPHAN_S, SPEC_AGAIN_S, JobLifetimes
from p2p.jobs.results.result_records import ResultRecords
from p2p.jobs.results.waiting import FOR_GOOD_S
from p2p.messages.keys import JOB_KEY, LOCK_KEY
from p2p.storage.segments import SPEC_STAGE
from tests.mapreduce.fake_swarm import plan

ME, OTHER = (AcceptorId(NodeId(name), "00" * 8) for name in "ab")
JOB = "0123456789abcdef0123456789abcdef"
FILE = "a" * 40
TTL_S = 600.0
ENDED_AT_S, NOW = 10_000.0, 10_100.0  # the clock of this peer is the ring's
END_S = ENDED_AT_S + TTL_S
PLAN = plan(ttl_s=TTL_S)
ACCEPTED = Ballot(1, NodeId("a"), 1)


class Votes(dict[str, Vote]):
    """The acceptor, and the registers around it."""

    me = ME

    @property
    def acceptor(self) -> Votes:
        return self

    def forget(self, key: str) -> None:
        self.pop(key, None)


class House(JobPart):
    """Everything around the lives of jobs; `told` is what they have asked for."""

    def __init__(self, *stored: str) -> None:
        self.told: list[tuple[Any, ...]] = []
        self.jobs = set(stored)
        self.votes = Votes()
        self.fates: dict[str, JobStatus] = {}
        self.clock: Any = SimpleNamespace(is_sure=True, moment=lambda end_s: end_s, at=lambda now: now)
        self.others = {NodeId("b")}
        store: Any = SimpleNamespace(
            find=lambda *_: None, held=lambda _job: (), jobs=self.jobs, drop_job=self.note("store")
        )
        self.table = JobTable(store)
        context: Any = SimpleNamespace(
            me=ME.node, clock=self.clock, member_ids=lambda: {ME.node, *self.others}, warn=self.note("warns")
        )
        worker: Any = SimpleNamespace(
            on_stored=self.note("asks"), fate_of=self.fates.get, forget=self.worker_forgets
        )
        queue: Any = SimpleNamespace(guard=lambda _subject, work, now: work(now), perform=self.told.extend)
        runner: Any = SimpleNamespace(drop_job=self.note("runner"))
        arrivals: Any = SimpleNamespace(want_spec=self.want_spec)
        registers: Any = self.votes
        records = ResultRecords(store, lambda _job: 0)
        self.lifetimes = JobLifetimes(
            context, self.table, queue, registers, store, runner, worker, arrivals, records, [self]
        )
        self.lifetimes.remains = SimpleNamespace(
            job_is_over=lambda job, _now: self.told.append(("record", job)),
        )

    def note(self, what: str) -> Callable[..., None]:
        return lambda *about: self.told.append((what, *about))

    def worker_forgets(self, job: str, _now: float, **_: bool) -> list[tuple[str, str]]:
        return [("worker forgets", job)]

    def want_spec(
        self, job: str, others: list[NodeId], done: Callable[[str, float], None], _now: float
    ) -> None:
        self.told.append(("wants spec", job, *others))
        self.spec_came = done

    def drop_job(self, job: str) -> None:
        self.told.append(("dropped", job))

    def end_job(self, job: str) -> None:
        self.told.append(("ended", job))

    def forget_job(self, job: str) -> None:
        self.told.append(("forgotten", job))

    def vote(
        self, status: JobStatus, *, epoch: int = 0, born_so: bool = False, member: AcceptorId = ME
    ) -> None:
        """This peer keeps a vote on the job's record."""
        record = replace(
            born(JOB, "ab", 0.0), status=status, ended_at_s=ENDED_AT_S if status.is_final else 0.0
        )
        accepted = NO_BALLOT if born_so else ACCEPTED
        self.votes[JOB_KEY + JOB] = Vote(
            promised=accepted,
            accepted=accepted,
            record=Record(
                generation=0,
                epoch=epoch,
                members=(member,),
                terminal=status.is_final,
                payload=self.table.packed(record),
            ),
        )

    def is_kept_at(self, now: float) -> bool:
        """Whether the job is still here when its lives were asked then."""
        self.lifetimes.tick(now)
        return ("forgotten", JOB) not in self.told


def with_plan(*stored: str) -> House:
    house = House(*stored)
    house.table.take_plan(JOB, PLAN)
    return house


# -- what an earlier life has left --------------------------------------------------------------------------


def test_what_lies_here_of_jobs_is_asked_about_and_goes_after_a_while_and_files_stay() -> None:
    house = House(JOB, FILE)
    house.lifetimes.start(NOW)
    assert house.told == [("asks", JOB, NOW)]
    assert house.lifetimes.until(FILE) == inf
    assert house.is_kept_at(NOW + ORPHAN_S - 1)
    assert not house.is_kept_at(NOW + ORPHAN_S)


def test_a_deletion_that_a_power_cut_has_undone_is_repeated_at_start() -> None:
    house = with_plan(JOB)
    house.table.are_gone([JOB])
    house.lifetimes.start(NOW)
    assert ("store", JOB) in house.told


def test_a_vote_on_locks_is_kept_for_a_while_unless_more_is_known_of_its_job() -> None:
    house = with_plan()
    house.votes[LOCK_KEY + JOB] = Vote(
        promised=ACCEPTED, accepted=ACCEPTED, record=Record(generation=0, epoch=0, members=(ME,))
    )
    house.lifetimes.start(NOW)
    assert house.lifetimes.until(JOB) == NOW + ORPHAN_S
    house.vote(JobStatus.COMMITTED)
    house.votes[LOCK_KEY + JOB] = house.votes.pop(LOCK_KEY + JOB)  # it comes behind the job's own
    house.lifetimes.start(NOW)
    assert house.lifetimes.until(JOB) == END_S


@pytest.mark.parametrize("status", [JobStatus.COMMITTED, JobStatus.CANCELLED])
def test_the_record_of_a_job_that_is_over_is_kept_for_the_jobs_time_to_live(status: JobStatus) -> None:
    house = with_plan()
    house.vote(status)
    house.lifetimes.start(NOW)
    assert house.told == [("record", JOB)]
    assert house.lifetimes.is_over(JOB)
    assert house.is_kept_at(END_S - 1)
    assert not house.is_kept_at(END_S)
    assert house.table.is_gone(JOB)
    assert house.votes == {}


@pytest.mark.parametrize(
    ("status", "lives_s"), [(JobStatus.COMMITTED, FOR_GOOD_S), (JobStatus.FAILED, TTL_S)]
)
def test_only_a_result_waits_for_its_reader(status: JobStatus, lives_s: float) -> None:
    house = House()
    house.table.take_plan(JOB, replace(PLAN, awaits_reader=True))
    house.vote(status)
    house.lifetimes.start(NOW)
    assert house.lifetimes.until(JOB) == ENDED_AT_S + lives_s


@pytest.mark.parametrize("needed_s", [8 * 3600.0, inf])
def test_an_expired_job_stays_while_it_is_needed_for_up_to_a_week(needed_s: float) -> None:
    house = with_plan(JOB)
    house.vote(JobStatus.COMMITTED)
    house.lifetimes.is_needed = lambda _job, now: now < END_S + needed_s
    house.lifetimes.start(NOW)
    assert house.is_kept_at(END_S)
    last_s = END_S + min(needed_s, ORPHAN_S)
    house.lifetimes.time_is_over(JOB, last_s - 1)
    assert house.is_kept_at(last_s - 1)
    assert not house.is_kept_at(last_s + NEEDED_AGAIN_S)


def test_a_job_that_runs_is_asked_about_and_its_vote_stays() -> None:
    house = with_plan(JOB)
    house.vote(JobStatus.RUNNING)
    house.lifetimes.start(NOW)
    assert house.told == [("asks", JOB, NOW)] * 2
    assert house.is_kept_at(NOW + ORPHAN_S)
    assert house.is_kept_at(NOW + 2 * ORPHAN_S - 1)
    house.votes.clear()
    assert not house.is_kept_at(NOW + 2 * ORPHAN_S)


def test_a_vote_of_which_this_peer_is_no_member_any_more_does_not_keep_a_job() -> None:
    house = with_plan(JOB)
    house.vote(JobStatus.RUNNING, member=OTHER)
    house.lifetimes.start(NOW)
    assert not house.is_kept_at(NOW + ORPHAN_S)
    assert not house.table.is_gone(JOB)  # it is not known to be over


# -- records without their spec -----------------------------------------------------------------------------


def test_a_record_whose_spec_is_not_here_is_kept_as_long_as_can_be_while_the_spec_is_asked_for() -> None:
    house = House()
    house.vote(JobStatus.COMMITTED)
    house.lifetimes.start(NOW)
    assert house.told[0] == ("wants spec", JOB, "b")
    assert house.lifetimes.until(JOB) == ENDED_AT_S + MAX_TTL_S
    house.told.clear()
    house.lifetimes.tick(NOW + SPEC_AGAIN_S - 1)
    assert house.told == []
    house.lifetimes.tick(NOW + SPEC_AGAIN_S)
    assert house.told[0] == ("wants spec", JOB, "b")
    house.spec_came("no peer has it", NOW + 40)
    assert house.lifetimes.until(JOB) == ENDED_AT_S + MAX_TTL_S
    house.table.take_plan(JOB, PLAN)
    house.spec_came("", NOW + 41)
    assert house.lifetimes.until(JOB) == END_S
    house.told.clear()
    house.lifetimes.tick(NOW + 41 + SPEC_AGAIN_S)
    assert house.told == []


def test_a_peer_by_itself_looks_for_a_spec_when_it_is_ticked_and_keeps_the_record_for_a_while_at_least() -> (
    None
):
    house = House()
    house.others.clear()
    house.vote(JobStatus.COMMITTED)
    long_after = ENDED_AT_S + MAX_TTL_S
    house.lifetimes.start(long_after)
    assert house.lifetimes.until(JOB) == long_after + ORPHAN_S
    assert house.told == [("record", JOB)]
    house.table.take_plan(JOB, PLAN)
    house.lifetimes.tick(long_after)
    assert ("forgotten", JOB) in house.told


def test_a_record_that_others_keep_now_needs_no_spec_here() -> None:
    house = House()
    house.vote(JobStatus.COMMITTED)
    house.lifetimes.start(NOW)
    house.vote(JobStatus.COMMITTED, epoch=1, member=OTHER)
    house.told.clear()
    for now in (NOW + SPEC_AGAIN_S, NOW + 3 * SPEC_AGAIN_S):
        house.lifetimes.tick(now)
    assert house.told == []


# -- votes that are saved -----------------------------------------------------------------------------------


def test_who_is_born_into_the_group_of_a_job_that_is_over_keeps_its_record_at_once() -> None:
    house = with_plan()
    house.vote(JobStatus.COMMITTED, epoch=1, born_so=True)
    house.lifetimes.vote_saved(JOB_KEY + JOB, NOW)
    assert ("record", JOB) in house.told
    assert house.lifetimes.until(JOB) == END_S


@pytest.mark.parametrize(("epoch", "born_so"), [(0, False), (0, True), (1, False)])
def test_a_vote_that_may_never_have_been_chosen_is_asked_about(epoch: int, born_so: bool) -> None:
    house = with_plan()
    house.vote(JobStatus.COMMITTED, epoch=epoch, born_so=born_so)
    house.lifetimes.vote_saved(JOB_KEY + JOB, NOW)
    assert house.told == [("asks", JOB, NOW)]
    house.told.clear()
    house.lifetimes.expires(JOB, NOW + 5)
    house.lifetimes.vote_saved(JOB_KEY + JOB, NOW)
    assert house.told == []


def test_a_vote_of_a_later_epoch_counts_when_somebody_has_said_that_the_job_is_over() -> None:
    house = with_plan()
    house.lifetimes.keep_result(JOB, NOW + 5)
    house.vote(JobStatus.COMMITTED, epoch=0)
    house.lifetimes.vote_saved(JOB_KEY + JOB, NOW)
    assert house.lifetimes.until(JOB) == NOW + 5
    house.vote(JobStatus.COMMITTED, epoch=1)
    house.lifetimes.vote_saved(JOB_KEY + JOB, NOW)
    assert house.lifetimes.until(JOB) == END_S


def test_a_job_whose_time_is_over_begins_nothing_anew() -> None:
    house = with_plan()
    house.table.are_gone([JOB])
    house.vote(JobStatus.COMMITTED, epoch=1, born_so=True)
    house.lifetimes.vote_saved(JOB_KEY + JOB, NOW)
    house.votes.clear()
    house.jobs.add(JOB)
    house.lifetimes.time_is_over(JOB, NOW)
    assert house.told == []
    assert house.lifetimes.until(JOB) == inf


# -- what others say ----------------------------------------------------------------------------------------


def test_that_a_jobs_time_is_over_is_believed_of_what_lies_here_but_not_against_its_own_record() -> None:
    house = with_plan()
    house.lifetimes.time_is_over(JOB, NOW)
    assert house.lifetimes.until(JOB) == inf  # there is nothing of it here
    house.jobs.add(JOB)
    house.lifetimes.time_is_over(JOB, NOW)
    assert not house.is_kept_at(NOW)
    house = with_plan()
    house.vote(JobStatus.COMMITTED)
    house.lifetimes.time_is_over(JOB, NOW)
    assert house.lifetimes.until(JOB) == END_S
    house.lifetimes.time_is_over(JOB, END_S)
    assert not house.is_kept_at(END_S)


def test_nobody_shortens_the_life_of_a_result() -> None:
    house = with_plan()
    house.lifetimes.expires(JOB, NOW + 9)
    house.lifetimes.expires(JOB, NOW + 5)
    assert house.lifetimes.until(JOB) == NOW + 9
    house.lifetimes.keep_result(JOB, NOW + 5)
    assert house.lifetimes.until(JOB) == NOW + 5  # who says so looks after the result
    house.vote(JobStatus.COMMITTED)
    house.lifetimes.keep_result(JOB, NOW + 5)
    assert house.lifetimes.until(JOB) == END_S


def test_a_job_that_goes_on_is_kept_unless_it_is_known_to_be_over() -> None:
    house = with_plan(JOB)
    house.lifetimes.expires(JOB, NOW)
    house.lifetimes.goes_on(JOB)
    assert house.is_kept_at(NOW)
    house.lifetimes.expires(JOB, NOW)
    house.fates[JOB] = JobStatus.COMMITTED
    house.lifetimes.goes_on(JOB)
    assert not house.is_kept_at(NOW)


def test_nothing_is_forgotten_while_the_clock_is_unsure_and_its_correction_moves_the_ends() -> None:
    house = with_plan()
    house.vote(JobStatus.COMMITTED)
    house.lifetimes.start(NOW)
    house.clock.is_sure = False
    assert house.is_kept_at(END_S)
    house.clock.is_sure, house.clock.moment = True, lambda end_s: end_s + 50
    house.lifetimes.clock_was_set()
    assert house.is_kept_at(END_S + 49)
    house.lifetimes.keep_result(JOB, END_S + 90)
    house.lifetimes.clock_was_set()  # what was told in seconds left is known better
    assert house.is_kept_at(END_S + 89)
    assert not house.is_kept_at(END_S + 90)


def test_a_guess_gives_way_to_what_the_record_says() -> None:
    house = with_plan(JOB)
    house.lifetimes.start(NOW)
    house.lifetimes.expires(JOB, NOW + ORPHAN_S)
    house.vote(JobStatus.COMMITTED)
    house.clock.moment = lambda end_s: end_s + 2 * ORPHAN_S
    assert house.is_kept_at(NOW + ORPHAN_S)
    assert house.lifetimes.until(JOB) == END_S + 2 * ORPHAN_S


def test_a_job_that_stays_does_not_keep_another_one() -> None:
    other = JOB[::-1]
    house = with_plan(JOB, other)
    house.vote(JobStatus.RUNNING)
    for job in (JOB, other):
        house.lifetimes.expires(job, NOW)
    house.lifetimes.tick(NOW)
    assert [about for what, *about in house.told if what == "forgotten"] == [[other]]
    house.vote(JobStatus.COMMITTED)  # its end was a guess
    for job in (JOB, other):
        house.lifetimes.expires(job, NOW + ORPHAN_S)
    house.told.clear()
    house.clock.moment = lambda end_s: end_s + 9 * ORPHAN_S
    house.lifetimes.tick(NOW + ORPHAN_S)
    assert [about for what, *about in house.told if what == "forgotten"] == [[other]]


def test_a_peer_has_jobs_while_anything_of_one_is_kept_here() -> None:
    assert not House().lifetimes.has_jobs
    assert House(JOB).lifetimes.has_jobs
    house = House()
    house.vote(JobStatus.RUNNING)
    assert house.lifetimes.has_jobs


# -- the end ------------------------------------------------------------------------------------------------


def test_of_a_job_that_is_over_its_spec_and_its_result_stay_and_its_locks_go_if_it_is_sure() -> None:
    house = with_plan(JOB)
    house.lifetimes.drop(DropJob(job=JOB, keep_stage=-1, keep_s=60.0), NOW)
    assert ("store", JOB, {SPEC_STAGE, LEASE_STAGE}) in house.told
    assert ("ended", JOB) not in house.told
    assert ("record", JOB) not in house.told
    assert house.lifetimes.until(JOB) == NOW + 60.0
    house.told.clear()
    house.fates[JOB] = JobStatus.COMMITTED
    house.lifetimes.drop(DropJob(job=JOB, keep_stage=0, keep_s=70.0), NOW)
    assert house.told == [
        ("runner", JOB),
        ("dropped", JOB),
        ("ended", JOB),
        ("store", JOB, {SPEC_STAGE, LEASE_STAGE, 0}),
        ("record", JOB),
    ]
    assert house.lifetimes.until(JOB) == NOW + 70.0


def test_when_a_jobs_time_is_over_nothing_is_left_of_it() -> None:
    house = with_plan(JOB)
    house.lifetimes.keep_result(JOB, NOW)
    house.lifetimes.tick(NOW)
    assert house.told == [
        ("runner", JOB),
        ("store", JOB),
        ("worker forgets", JOB),
        ("forgotten", JOB),
        ("ended", JOB),
    ]
    assert house.table.plan(JOB) is None
    assert house.table.is_gone(JOB)
    assert not house.lifetimes.is_over(JOB)
    assert house.lifetimes.until(JOB) == inf


def test_a_release_spares_a_running_job() -> None:
    house = House(JOB)
    house.vote(JobStatus.RUNNING)
    house.lifetimes.release(JOB, NOW)
    house.lifetimes.tick(NOW + 60)
    assert house.told == []


def test_a_leased_job_does_not_keep_other_jobs_from_expiring(monkeypatch: pytest.MonkeyPatch) -> None:
    unleased = "f" * 32
    house = House(JOB, unleased)
    monkeypatch.setattr(house.lifetimes.leases, "end_s", {JOB: NOW + 60, unleased: 0.0}.get)
    house.lifetimes.expires(JOB, NOW + 1)
    house.lifetimes.expires(unleased, NOW + 2)
    house.lifetimes.tick(NOW + 2)
    assert ("forgotten", unleased) in house.told
    assert ("forgotten", JOB) not in house.told
