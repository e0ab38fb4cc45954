"""How long a result waits for its reader, on one peer with a real store and a fake clock."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace as Fake
from typing import Any
from unittest.mock import MagicMock

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.effects import DropJob
from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.protocol.stages import StageGraph
from mapreduce.packing.specs.spec import (
    JobCode,
    JobEnvironment,
    JobPlan,
    JobSpec,
    KeptPart,
    Reuse,
    RingOutput,
)
from mapreduce.plan import LAUNCH_STEP
from p2p.answers.releases import JobReleases
from p2p.answers.unfetched import UnfetchedResults, strip_spec
from p2p.client.sending.launched import mark_of
from p2p.core.table import JobTable
from p2p.files.history import marks_of
from p2p.files.outputs import promise_of
from p2p.jobs.results.lifetimes import REMOVAL_S, JobLifetimes
from p2p.jobs.results.result_outputs import ResultOutputs
from p2p.jobs.results.waiting import FOR_GOOD_S, stays_until_fetched
from p2p.messages.entries import Entry, OutputParts
from p2p.messages.keys import SPEC_ATTEMPT
from p2p.messages.results import AskResultCopies, KeepParts, Released
from p2p.messages.specs import pack_spec
from p2p.storage.segments import SPEC_STAGE
from p2p.storage.store import Store
from tests.mapreduce.fake_swarm import plan

HOUR_S = 3600.0
DAY_S = 24 * HOUR_S
YEAR_S = 365 * DAY_S
JOB, OTHER = "f" * 32, "1" * 32
ENDED_AT_S = 100.0
SECRET, INPUT = b"KEY=made-up-secret\0", b"a private input"
WAITING = replace(plan(), awaits_reader=True, lists_failure=True, is_inner=False)
KEEPING = replace(WAITING, steps=(replace(WAITING.steps[0], keep=True),), reuse=Reuse(), ttl_s=7 * DAY_S)
FETCH = Released(job=JOB, is_spare=True, stays=True)


def spec_of(of_job: JobPlan) -> bytes:
    code = JobCode(job=b"", files={}, file=None, digest="", environment=JobEnvironment(variables=SECRET))
    return pack_spec(JobSpec(plan=of_job, code=code, items=INPUT, side_files={"side": INPUT}, secrets=SECRET))


class Peer:
    """The only peer of a ring. It stores a result for each plan, or else finds what its directory holds."""

    def __init__(self, directory: Path, plans: dict[str, JobPlan] | None = None, now: float = ENDED_AT_S):
        self.entry: Entry | None = None  # of the output's name
        self.sent: list[Any] = []
        self.store = Store(str(directory), low_free_bytes=0, syncs=None)
        for job, one in (plans or {}).items():
            self.store.put(job, SPEC_STAGE, 0, SPEC_ATTEMPT, spec_of(one))
            self.store.put(job, StageGraph(one).result_stage, 0, 1, b"part")
        self.clock = Fake(is_sure=True, at=lambda now: now, moment=lambda at_s: at_s)
        context: Any = Fake(
            clock=self.clock, member_ids=lambda: {"a"}, send=lambda _node, message: self.sent.append(message)
        )
        self.state = JobStatus.COMMITTED
        records = MagicMock(row=lambda _job: Fake(state=self.state, ended_at_s=ENDED_AT_S))
        files: Any = Fake(catalogue=Fake(known=lambda _name: self.entry))
        self.table = table = JobTable(self.store)
        queue = MagicMock(guard=lambda _subject, work, now: work(now))
        registers = MagicMock(acceptor={})
        others = MagicMock()
        self.lifetimes = JobLifetimes(
            context, table, queue, registers, self.store, others, others, others, records, []
        )
        self.lifetimes.remains = others
        outputs = ResultOutputs(context, table, records, files)
        self.releases = JobReleases(context, self.store, records, self.lifetimes, table, outputs)
        self.results = UnfetchedResults(
            context, self.store, records, self.lifetimes, table, outputs, self.releases
        )
        self.releases.listeners.append(self.results.on_released)
        self.lifetimes.start(now)

    def has_result_at(self, now: float, job: str = JOB, *, is_full: bool = False) -> bool:
        self.results.tick(now)
        if is_full:
            self.store.make_room(1 << 60)
        self.releases.tick(now)
        while self.sent:
            message = self.sent.pop()
            if isinstance(message, KeepParts):
                for held in message.jobs:
                    self.lifetimes.hold(held, now)
            else:
                self.releases.hear(message, now)
        self.lifetimes.tick(now + REMOVAL_S)
        found = self.table.plan(job)
        return found is not None and self.store.holds(job, StageGraph(found).result_stage, 1)


def output_of(job: str) -> Entry:
    return Entry(
        name="out", version=1, file="a" * 40, as_of_s=ENDED_AT_S, output=OutputParts(parts=(), job=job)
    )


def stored_bytes(directory: Path) -> bytes:
    return b"".join(path.read_bytes() for path in directory.rglob("*") if path.is_file())


@pytest.mark.parametrize("waiting", [WAITING, KEEPING], ids=["plain", "with kept steps"])
def test_an_unfetched_result_neither_expires_nor_yields(tmp_path: Path, waiting: JobPlan) -> None:
    peer = Peer(tmp_path, {JOB: waiting})
    assert peer.has_result_at(2 * HOUR_S, is_full=True)
    assert peer.has_result_at(9 * YEAR_S, is_full=True)
    assert Peer(tmp_path, now=10 * YEAR_S).has_result_at(11 * YEAR_S, is_full=True)


def test_an_unfetched_result_outlasts_the_time_that_its_leader_has_announced(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {JOB: WAITING})
    peer.lifetimes.drop(DropJob(job=JOB, keep_stage=StageGraph(WAITING).result_stage, keep_s=HOUR_S), 0.0)
    assert peer.has_result_at(YEAR_S)


@pytest.mark.parametrize(
    ("fields", "stays"),
    [
        ({"awaits_reader": True}, True),
        ({"lists_failure": True}, True),
        ({"name": "python train.py", "steps": (replace(WAITING.steps[0], name=LAUNCH_STEP),)}, True),
        ({"name": "launch train.py", "steps": (replace(WAITING.steps[0], name=LAUNCH_STEP),)}, False),
        ({}, False),
        ({"lists_failure": True, "name": "count.py [0123abcd] #2, line 14"}, False),
        (
            {
                "lists_failure": True,
                "name": "count" + mark_of(JOB),
                "reuse": Reuse(),
            },
            False,
        ),
    ],
    ids=["submitted", "chosen id", "detached", "launched with --ttl", "--ttl", "of a session", "of a launch"],
)
def test_the_results_that_release_0_14_has_stored_stay_too(fields: dict[str, Any], stays: bool) -> None:
    assert stays_until_fetched(replace(plan(), **fields)) is stays


def test_a_result_with_a_chosen_time_to_live_expires_but_never_yields(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {JOB: replace(plan(), ttl_s=DAY_S)})
    assert peer.has_result_at(0.9 * DAY_S, is_full=True)
    assert not peer.has_result_at(1.1 * DAY_S)


def test_an_inner_result_yields_after_an_hour(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {JOB: replace(WAITING, is_inner=True)})
    assert peer.has_result_at(HOUR_S, is_full=True)
    assert not peer.has_result_at(2 * HOUR_S, is_full=True)


def test_an_inner_result_expires_after_30_days(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {JOB: replace(WAITING, is_inner=True)})
    assert peer.has_result_at(29 * DAY_S)
    assert not peer.has_result_at(31 * DAY_S)


def test_a_result_goes_an_hour_after_it_was_fetched(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {JOB: WAITING})
    peer.releases.hear(FETCH, YEAR_S)
    assert peer.has_result_at(YEAR_S + 0.9 * HOUR_S)
    assert not peer.has_result_at(YEAR_S + HOUR_S)


def test_a_fetched_result_of_a_script_stays_for_its_week(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {JOB: replace(WAITING, ttl_s=7 * DAY_S)})
    peer.releases.hear(FETCH, HOUR_S)
    assert peer.has_result_at(6 * DAY_S)
    assert not peer.has_result_at(8 * DAY_S)


def test_a_fetch_is_remembered_after_a_restart(tmp_path: Path) -> None:
    Peer(tmp_path, {JOB: WAITING}).releases.hear(FETCH, HOUR_S)
    assert Peer(tmp_path, now=1.9 * HOUR_S).has_result_at(1.9 * HOUR_S)
    assert not Peer(tmp_path, now=2 * HOUR_S).has_result_at(2 * HOUR_S)


def test_a_name_does_not_make_a_job_inner_whose_plan_says_that_it_is_not() -> None:
    assert stays_until_fetched(replace(WAITING, name="count.py [0123abcd] #2, line 14"))


@pytest.mark.parametrize("state", [JobStatus.FAILED, JobStatus.CANCELLED])
def test_a_script_without_a_result_stays_as_long_as_its_saved_files(tmp_path: Path, state: JobStatus) -> None:
    peer = Peer(tmp_path, {JOB: WAITING})
    peer.state = state
    peer.lifetimes.record_arrived(JOB, ENDED_AT_S)
    peer.lifetimes.saved_bytes = lambda _job: 10**9
    assert peer.has_result_at(YEAR_S)
    assert SECRET not in stored_bytes(tmp_path)
    assert [(job, size_bytes > 10**9) for job, size_bytes, _ in peer.results.largest()] == [(JOB, True)]
    peer.lifetimes.saved_bytes = lambda _job: 0
    assert not peer.has_result_at(YEAR_S + HOUR_S)


def test_a_fetched_script_stays_while_it_has_saved_files_to_remove(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {JOB: WAITING})
    peer.lifetimes.saved_bytes = lambda _job: 1
    peer.releases.hear(FETCH, 0.0)
    assert peer.has_result_at(YEAR_S)


def test_seeing_that_a_script_has_failed_does_not_fetch_its_result(tmp_path: Path) -> None:
    from p2p.client.jobs import JobHandle

    peer = Peer(tmp_path, {JOB: WAITING})
    client = MagicMock(release=lambda job, **how: peer.releases.hear(Released(job=job, **how), 0.0))
    view = MagicMock(job=JOB, state=JobStatus.COMMITTED, shown_state="FAILED", task_folder=None)
    JobHandle(client, JOB)._take(view)
    assert peer.has_result_at(YEAR_S)


def test_a_release_of_an_earlier_job_spares_a_later_one_with_its_id(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {JOB: WAITING})
    peer.releases.hear(Released(job=JOB, gives_up_output=True, ended_at_s=ENDED_AT_S - 50), HOUR_S)
    assert peer.has_result_at(DAY_S)


def test_the_fetch_of_a_forgotten_job_does_not_count_for_another_with_its_id(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {JOB: replace(WAITING, is_inner=True)})
    peer.releases.hear(FETCH, 0.0)
    peer.results.forget_job(JOB)
    assert peer.has_result_at(2 * HOUR_S)


def test_a_published_output_counts_as_a_fetch(tmp_path: Path) -> None:
    output = RingOutput(name="out", follows=0)
    peer = Peer(tmp_path, {JOB: replace(WAITING, output=output)})
    assert peer.has_result_at(7 * HOUR_S, is_full=True)
    peer.entry = replace(output_of(OTHER), earlier=marks_of([promise_of(output, JOB)]))
    assert peer.has_result_at(8 * HOUR_S)
    assert not peer.has_result_at(9 * HOUR_S)


def test_a_result_whose_output_lost_its_name_to_another_still_waits_for_its_reader(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {JOB: replace(WAITING, output=RingOutput(name="out", follows=0))})
    peer.entry = output_of(OTHER)
    assert peer.has_result_at(HOUR_S)
    assert peer.has_result_at(YEAR_S)


def test_nothing_is_released_by_an_unsure_clock(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {JOB: WAITING})
    peer.releases.hear(FETCH, 0.0)
    peer.clock.is_sure = False
    assert peer.has_result_at(DAY_S)


def test_a_fetched_result_with_kept_steps_expires_as_they_do(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {JOB: KEEPING})
    peer.releases.hear(FETCH, HOUR_S)
    peer.lifetimes.lease(JOB, 7 * DAY_S, 3 * DAY_S)
    peer.lifetimes.keep_result(JOB, FOR_GOOD_S)  # the word of a peer that has missed the fetch
    assert peer.has_result_at(9 * DAY_S)
    assert not peer.has_result_at(11 * DAY_S)


def test_a_peer_that_missed_the_fetch_of_a_result_with_kept_steps_hears_of_it(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {JOB: KEEPING})
    peer.releases.hear(FETCH, HOUR_S)
    sender: Any = "b"
    peer.releases.repeat(AskResultCopies(number=1, job=JOB, stage=0, left_s=FOR_GOOD_S), sender, DAY_S)
    assert peer.sent == [replace(FETCH, ended_at_s=ENDED_AT_S)]


def test_removing_kept_steps_spares_their_unfetched_result(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {JOB: KEEPING})
    peer.lifetimes.remove_soon(JOB, HOUR_S)
    assert peer.has_result_at(2 * HOUR_S)
    peer.releases.hear(FETCH, 2 * HOUR_S)
    peer.lifetimes.remove_soon(JOB, 2 * HOUR_S)
    assert not peer.has_result_at(2 * HOUR_S)


def test_an_unfetched_result_keeps_the_job_whose_parts_it_reuses(tmp_path: Path) -> None:
    reused = (KeptPart(task=0, job=OTHER, stage=0, attempt=1, size_bytes=4),)
    reusing = replace(WAITING, steps=(replace(WAITING.steps[0], reused=reused),), reuse=Reuse())
    Peer(tmp_path, {JOB: reusing, OTHER: replace(KEEPING, is_inner=True, awaits_reader=False)})
    peer = Peer(tmp_path, now=YEAR_S)
    peer.lifetimes.tick(YEAR_S)  # before any peer has asked to keep it
    assert peer.has_result_at(YEAR_S, OTHER)
    peer.lifetimes.remove_soon(OTHER, YEAR_S)
    assert peer.has_result_at(YEAR_S + DAY_S, OTHER)
    peer.releases.hear(FETCH, YEAR_S + DAY_S)
    assert not peer.has_result_at(YEAR_S + 9 * DAY_S, OTHER)


def test_the_variables_and_inputs_of_an_unfetched_result_go_after_30_days(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {JOB: WAITING})
    assert peer.has_result_at(29 * DAY_S)
    assert SECRET in stored_bytes(tmp_path)
    assert peer.has_result_at(31 * DAY_S)
    assert SECRET not in stored_bytes(tmp_path)
    assert INPUT not in stored_bytes(tmp_path)
    assert Peer(tmp_path, now=YEAR_S).has_result_at(YEAR_S)


def test_variables_that_a_crash_has_left_beside_the_new_spec_go_too(tmp_path: Path) -> None:
    store = Peer(tmp_path, {JOB: WAITING}).store
    assert strip_spec(store, JOB)
    store.put(JOB, SPEC_STAGE, 0, SPEC_ATTEMPT, spec_of(WAITING))
    assert strip_spec(store, JOB)
    assert SECRET not in stored_bytes(tmp_path)
    assert JobTable(store).plan(JOB) == WAITING


def test_a_refusal_names_the_unfetched_results_and_how_to_remove_them(tmp_path: Path) -> None:
    from p2p.client.full_ring import with_unfetched
    from p2p.messages.jobs import LargestAre

    peer = Peer(tmp_path, {JOB: WAITING, OTHER: replace(WAITING, name="night's work")})
    peer.releases.hear(FETCH, 0.0)
    answer = LargestAre(number=0, jobs=(), unfetched=peer.results.largest())
    refusal = with_unfetched("no room", MagicMock(gather=lambda *_: [answer, None]))
    assert f"{OTHER[:12]} (night's work, " in refusal
    assert "'ringreduce rm ID'" in refusal
    assert JOB[:12] not in refusal
