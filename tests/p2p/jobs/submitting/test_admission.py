"""Jobs that wait for their turn: which begins next and where, and that none is lost or begun twice."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.protocol.record import born
from mapreduce.packing.specs.spec import InputSplit, JobCode, JobPlan, JobSpec, RingCache, StepPlan
from membership.consensus.register import Record
from membership.features import LEVEL
from p2p.jobs.groups import acceptors
from p2p.jobs.submitting import admission as job_turns
from p2p.messages import jobs as q
from p2p.messages.keys import JOB_KEY, SPEC_ATTEMPT
from p2p.messages.leader_worker import pack_record
from p2p.messages.specs import pack_spec
from p2p.reasons import Condition
from p2p.storage.segments import SPEC_STAGE
from tests.p2p.jobs.test_job_groups import PLAN
from tests.p2p.memory_swarm import WALL_S, Asker, MemorySwarm

MAX_BEGUN_JOBS = 2


@pytest.fixture
def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[MemorySwarm]:
    monkeypatch.setattr(job_turns, "MAX_BEGUN_JOBS", MAX_BEGUN_JOBS)
    made = MemorySwarm(tmp_path)
    made.start(*"abc")
    yield made
    made.close()


def sized(megabytes: int) -> JobPlan:
    """A job that reads so much, whose tasks never end: nobody runs children here."""
    split = InputSplit(path="/0", name="0", size_bytes=megabytes << 20, key="/0:0")
    return replace(PLAN, steps=(StepPlan(name="main", map_only=True, splits=(split,)),))


SMALL, LARGE = sized(1), sized(1_000)


def submit(swarm: MemorySwarm, count: int, plan: JobPlan = SMALL, first: int = 0) -> list[str]:
    """Have jobs born, as the last step of their submission."""
    jobs = [f"{number:032x}" for number in range(first, first + count)]
    founder = next(iter(swarm.nodes.values())).engine
    for job in jobs:
        for node in swarm.nodes.values():
            node.engine.parts.table.take_plan(job, plan)
        members = tuple(acceptors(job, founder.parts.swim.view)[:3])
        record = born(job, "00" * 32, WALL_S + swarm.now)
        first_record = Record(generation=0, epoch=0, members=members, payload=pack_record(record))
        founder.parts.registers.found(JOB_KEY + job, first_record, swarm.now)
    return jobs


def led(swarm: MemorySwarm) -> dict[str, str]:
    """Who leads which job."""
    found: dict[str, str] = {}
    for name, node in swarm.nodes.items():
        for key in node.engine.parts.registers.acceptor:
            job = key.removeprefix(JOB_KEY)
            if node.engine.parts.leading.get(job) is not None:
                assert job not in found, "two lead it"
                found[job] = name
    return found


def test_a_peer_leads_no_more_jobs_than_it_has_places(swarm: MemorySwarm) -> None:
    jobs = submit(swarm, 5 * MAX_BEGUN_JOBS)
    swarm.run(8.0)
    leaders = led(swarm)
    assert {name: list(leaders.values()).count(name) for name in swarm.nodes} == dict.fromkeys(
        "abc", MAX_BEGUN_JOBS
    )
    waiting = set(jobs).difference(leaders)
    assert len(waiting) == 2 * MAX_BEGUN_JOBS
    for node in swarm.nodes.values():
        assert {job for job in jobs if node.engine.parts.admission.is_queued(job)} == waiting


def test_small_jobs_do_not_wait_behind_large_ones(swarm: MemorySwarm) -> None:
    submit(swarm, 5 * MAX_BEGUN_JOBS, LARGE)
    swarm.run(8.0)
    small = submit(swarm, MAX_BEGUN_JOBS, first=1_000)
    assert swarm.run(2.0, lambda: led(swarm).keys() >= set(small))


def test_a_queued_job_can_be_cancelled_and_its_end_is_told(swarm: MemorySwarm) -> None:
    jobs = submit(swarm, 4 * MAX_BEGUN_JOBS)
    swarm.run(8.0)
    waiting = next(job for job in jobs if job not in led(swarm))
    seen = Asker(swarm).ask(swarm.nodes["a"], q.Follow(number=1, job=waiting, lease_s=1.0))
    assert seen.view.condition is Condition.QUEUED
    ended = Asker(swarm).ask(swarm.nodes["b"], q.CancelJob(number=2, job=waiting))
    assert (ended.number, ended.view.state) == (2, "CANCELLED")
    final = swarm.nodes["a"].engine.parts.registers.acceptor.get(JOB_KEY + waiting).record
    assert not swarm.nodes["a"].engine.parts.table.record_in(final).stages, "no task was offered"


@pytest.mark.slow
def test_a_queued_job_survives_losses_one_after_another(swarm: MemorySwarm) -> None:
    """Its group is made whole again though nobody leads the job."""
    for name in "de":
        swarm.add(name, join=[swarm.nodes["a"].peer.swim.me.address])
    assert swarm.run(20.0, swarm.agreed)
    jobs = submit(swarm, 5 * MAX_BEGUN_JOBS, LARGE)
    swarm.run(10.0)
    for name in "ab":
        swarm.crash(name, wipe=True)
        assert swarm.run(60.0, swarm.agreed)
        swarm.run(10.0)
    for job in jobs:
        groups = [node.engine.parts.registers.job_group(job) for node in swarm.nodes.values()]
        latest = max((group for group in groups if group is not None), key=lambda group: group.place)
        assert {member.node for member in latest.members} == set("cde")


@pytest.mark.slow
def test_the_new_keepers_of_a_queued_job_get_its_spec(
    swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(job_turns, "MAX_BEGUN_JOBS", 0)
    (job,) = submit(swarm, 1)
    spec = pack_spec(JobSpec(plan=SMALL, code=JobCode(job=b"", files={}, file=None, digest="")))
    for node in swarm.nodes.values():
        node.engine.parts.store.put(job, SPEC_STAGE, 0, SPEC_ATTEMPT, spec)
    last = swarm.add("d", join=[swarm.nodes["a"].peer.swim.me.address])
    assert swarm.run(20.0, swarm.agreed)
    for name in "abc":
        swarm.leave(name)
    assert last.engine.parts.table.plan(job) == SMALL


@pytest.mark.slow
def test_a_peer_that_starts_again_knows_what_waits(swarm: MemorySwarm) -> None:
    jobs = submit(swarm, 4 * MAX_BEGUN_JOBS)
    swarm.run(8.0)
    count = len(swarm.nodes["b"].engine.parts.admission)
    assert count == MAX_BEGUN_JOBS
    for name in "abc":
        swarm.crash(name)
    for name in "abc":
        swarm.add(name, join=[node.peer.swim.me.address for node in swarm.nodes.values()])
    for node in swarm.nodes.values():
        for job in jobs:
            node.engine.parts.table.take_plan(job, SMALL)
    assert swarm.run(30.0, lambda: len(led(swarm)) >= 3 * MAX_BEGUN_JOBS)
    assert set(led(swarm)) <= set(jobs)


def test_queued_jobs_of_an_earlier_release_fail_without_waiting_for_their_turn(
    swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(job_turns, "MAX_BEGUN_JOBS", 0)
    jobs = submit(swarm, 1) + submit(swarm, 3, replace(SMALL, level=LEVEL - 1), first=1)
    swarm.run(1.0)
    parts = swarm.nodes["a"].engine.parts
    records = [parts.table.record_in(parts.registers.acceptor.get(JOB_KEY + job).record) for job in jobs]
    assert [record.status for record in records] == [JobStatus.RUNNING, *[JobStatus.FAILED] * 3]


def test_a_job_wants_its_cache_from_its_birth_to_its_end(swarm: MemorySwarm) -> None:
    def wanted() -> set[RingCache]:
        return set().union(*(node.engine.parts.wanted_caches() for node in swarm.nodes.values()))

    cache = RingCache(name="labels", generation="ab")
    (job,) = submit(swarm, 1, replace(SMALL, caches=(cache,)))
    assert swarm.run(1.0, lambda: wanted() == {cache})
    Asker(swarm).ask(swarm.nodes["a"], q.CancelJob(number=1, job=job))
    assert swarm.run(5.0, lambda: not wanted())
