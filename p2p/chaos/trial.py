"""Decides which runs `ringreduce chaos` makes, and gives the verdict. A *calm* run is one without faults.

Theory
------
A calm run gives the expected answer, and the amount of work over which the faults are spread. Then comes the
run with faults, which also repeats, divides and interrupts work in every stage (`p2p.chaos.repeats`). Each
run has a new ring, so that none reuses what another has computed or uploaded.

If the answers differ, the program may be to blame without any loss. So it runs calmly again, `RECHECKS`
times. Those runs come last, because a clock or a growing file then has moved at least as far as in the run
with faults.

=============================================  ===========================  =========
the runs                                       verdict                      exit code
=============================================  ===========================  =========
the first calm one fails                       fails without any fault      1, or 2
it gives the ring no work, or no fault hits    no pass                      1
its answer is empty, or all of it is ignored   no pass                      1
it ends before some stage has repeated work    no pass                      1
the one with faults gives the same answer      survives                     0
it only prints some lines more often           prints lines again           1
a later calm one differs from the first        differs by itself            1
only the one with faults differs or fails      differs after a loss         1
the ring does not recover from a fault         does not go on after a loss  1
=============================================  ===========================  =========
"""

from __future__ import annotations

import re
import tempfile
import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from mapreduce.errors import UsageError
from mapreduce.reports.report.waits import Wait
from mapreduce.system.plain_text import plain, size_text
from mapreduce.tasks.parent.child_process import how_it_ended
from p2p.chaos.answers import Answer, Comparison, Difference, Extent
from p2p.chaos.hook import DISCARDED_EXIT_CODE
from p2p.chaos.plan import Fault, draw_plan
from p2p.chaos.programs import Program, Run
from p2p.chaos.repeats import Repeats
from p2p.chaos.ring import ChaosRing
from p2p.chaos.scratch import Scratch
from p2p.chaos.storm import RECOVERY_LIMIT_S, RingStuck, Storm, counted, listed
from p2p.errors import PeerError

PASSED, FAILED = 0, 1
RECHECKS = 2
PATIENCE_FACTOR = 3  # times the calm run
MAX_SHOWN_DIFFERENCES = 3
MAX_SHOWN_MESSAGES = 20
_PEER_ID = re.compile(r"\b[0-9a-f]{16}\b")
_OUR_CRASH = how_it_ended(DISCARDED_EXIT_CODE)  # a pool warns of it, which would only mislead


@dataclass(frozen=True, slots=True, kw_only=True)
class _Outcome:
    answer: Answer
    took_s: float
    tasks: int
    calls: int
    attempts: int
    before_last_stage: int
    hits: int
    stages: int
    repeated_stages: int
    divided: int
    raised: list[str]  # the tasks

    @property
    def units(self) -> int:
        return self.tasks + self.calls

    @property
    def has_lost_work(self) -> bool:
        return bool(self.hits or self.stages)

    @property
    def noun(self) -> str:
        return "task" if self.tasks >= self.calls else "call"

    @property
    def work(self) -> str:
        amounts = {"task": self.tasks, "call": self.calls}
        return " and ".join(counted(number, noun) for noun, number in amounts.items() if number) or "no work"


@dataclass(frozen=True, slots=True, kw_only=True)
class Trial:
    """A program, and the options of `ringreduce chaos`.

    Attributes:
        stdin: Each run reads this file as its standard input.
        say: It prints a line of the transcript.
    """

    program: Program
    scratch: Scratch
    peers: int
    kills: int
    seed: int
    replicas: int
    comparison: Comparison
    stdin: Path | None
    say: Callable[[str], None]

    def verdict(self) -> int:
        """Make the runs, print what happens, and return the exit code."""
        noun = self.program.noun
        calm = self._calm_run()
        if code := calm.answer.exit_code:
            self._show_messages(calm.answer)
            self.say(f"FAIL: the {noun} fails without any fault, with exit code {code}")
            return UsageError.exit_code if code == UsageError.exit_code and noun == "job" else FAILED
        self.say(f"calm run on {self.peers} peers: {calm.work} in {calm.took_s:.1f} s")
        self._show_warnings(calm.answer)
        if not calm.units:
            self.say(f"FAIL: the {noun} gives the ring no work, so no fault can hit any")
            return FAILED
        extent = self.comparison.extent(calm.answer)
        if extent.is_all_ignored:
            self.say(f"FAIL: --ignore leaves nothing to compare ({_ignored(extent)}); it also matches names")
            return FAILED
        if extent.is_empty:
            self.say(f"FAIL: the {noun} prints and writes nothing, so there is nothing to compare")
            self.say(_OF_NO_ANSWER)
            return FAILED
        return self._verdict_with_faults(calm, extent)

    def _verdict_with_faults(self, calm: _Outcome, extent: Extent) -> int:
        noun = self.program.noun
        self.say(f"run with {counted(self.kills, 'fault')}, --seed {self.seed}:")
        try:
            stormy = self._run(draw_plan(self.seed, self.kills, calm.units, calm.before_last_stage), calm)
        except RingStuck as error:
            self.say(f"FAIL: the {noun} does not go on after a loss: {error}")
            return FAILED
        if stormy.raised:
            self.say(f"  raised an exception at the middle row of {listed(stormy.raised)}")
        self.say(f"  ended in {stormy.took_s:.1f} s{_repeats(stormy)}")
        if not stormy.answer.exit_code:  # else `_blame` shows its last messages
            self._show_warnings(stormy.answer, known=calm.answer)
        if differences := self.comparison.differences(calm.answer, stormy.answer):
            self._blame(differences, calm.answer, stormy)
            return FAILED
        if not stormy.hits:
            self.say(f"FAIL: no fault hit running work, because the {noun} did less than in its calm run")
            return FAILED
        repeated = f"work was repeated in {stormy.repeated_stages:,} of {counted(stormy.stages, 'stage')}"
        if stormy.repeated_stages < max(stormy.stages, 1):
            self.say(f"FAIL: {repeated}; let the {noun} run all its jobs to their end")
            return FAILED
        self.say(
            f"PASS: the same answer after {counted(stormy.hits, 'fault')} ({_compared(extent)}); {repeated}"
        )
        return PASSED

    def _calm_run(self) -> _Outcome:
        with Wait("a calm run"):
            return self._run((), None)

    def _run(self, plan: Sequence[Fault], calm: _Outcome | None) -> _Outcome:
        self.program.prepare()
        folder = Path(tempfile.mkdtemp(prefix="answer-", dir=self.scratch.path))
        repeats = Repeats()
        with ChaosRing(self.scratch, self.peers) as ring:
            storm = Storm(ring=ring, replicas=self.replicas, plan=plan, seed=self.seed, say=self.say)
            storm.await_ring()
            if calm is not None:
                storm.units = calm.units
                storm.noun = calm.noun
                storm.patience_s = max(RECOVERY_LIMIT_S, PATIENCE_FACTOR * calm.took_s)
                with ring.turnstile.passages() as passages:
                    passages.repeats = repeats
            run = Run(scratch=self.scratch, ring=ring, folder=folder, is_held=bool(plan))
            began_at = time.monotonic()
            with run.started(self.program.words(run), self.stdin, self.program.directory) as process:
                storm.follow(lambda: process.poll() is not None)
            took_s = time.monotonic() - began_at
            try:
                if not process.returncode:
                    run.take_ring_files()
            except PeerError as error:
                raise RingStuck(f"the run's ring: files cannot be read: {error}") from None
        with ring.turnstile.passages() as passages:
            return _Outcome(
                answer=self.program.answer(run, process.returncode),
                took_s=took_s,
                tasks=len(passages.tasks),
                calls=passages.calls,
                attempts=sum(map(len, passages.begun_on.values())),
                before_last_stage=passages.before_last_stage,
                hits=storm.hits,
                stages=repeats.stages,
                repeated_stages=repeats.repeated_stages,
                divided=len(repeats.divided),
                raised=[key.task for key in passages.begun_on if key in repeats.raised],
            )

    def _blame(self, differences: list[Difference], expected: Answer, stormy: _Outcome) -> None:
        """Find out whether the losses have caused a difference, and say so."""
        noun = self.program.noun
        if stormy.answer.exit_code:
            self._show_messages(stormy.answer)
        self._show(differences, "with faults")
        if stormy.has_lost_work and all(one.is_of_repeats for one in differences):
            self.say(f"FAIL: the {noun} prints some lines again after a loss; all else is the same")
            self.say(_OF_PRINTS)
            return
        for _ in range(RECHECKS):
            again = self._calm_run().answer
            own = self.comparison.differences(expected, again)
            self.say(f"another calm run: {'it differs too' if own else 'the same answer as the first'}")
            if own:
                self._show(own, "calm again")
                self.say(f"FAIL: the {noun} varies between runs, without any loss, so this shows nothing")
                self.say(_advice(own) or _OF_ITSELF)
                return
        if not stormy.has_lost_work:
            self.say(f"FAIL: the {noun} varies between runs, although no fault hit them")
            self.say(_advice(differences) or _OF_ITSELF)
            return
        what = "fails" if stormy.answer.exit_code else "differs"
        self.say(
            f"FAIL: the {noun} {what} after a loss, and not without one; --seed {self.seed} repeats the plan"
        )
        self.say(_advice(differences) or _OF_A_LOSS)
        if stormy.raised:
            self.say(_OF_EXCEPTIONS)
        if stormy.divided:
            self.say(_OF_DIVISION)

    def _show(self, differences: list[Difference], label: str) -> None:
        for one in differences[:MAX_SHOWN_DIFFERENCES]:
            self.say(f"  {plain(one.place)}:")
            self.say(f"    {'calm':<11}  {one.first}")
            self.say(f"    {label:<11}  {one.second}")
        if (more := len(differences) - MAX_SHOWN_DIFFERENCES) > 0:
            self.say(f"  and {counted(more, 'more difference')}")

    def _show_messages(self, answer: Answer) -> None:
        with answer.messages.open(errors="replace") as lines:
            for line in deque(lines, MAX_SHOWN_MESSAGES):
                self.say(f"  | {plain(line.rstrip())}")

    def _show_warnings(self, answer: Answer, known: Answer | None = None) -> None:
        # Each run has other peers, so the same warning names another id.
        old = {_PEER_ID.sub("", line) for line in _warnings(known)} if known else set()
        for line in _warnings(answer):
            if _PEER_ID.sub("", line) not in old:
                self.say(f"  | {plain(line)}")


_OF_ITSELF = (
    "Look for the clock, random numbers, or a file that outlives a run. "
    "--ignore REGEX leaves out lines and files that may differ."
)
_OF_A_LOSS = (
    "Lost work runs again, perhaps on another peer. Look for an effect that must not happen twice, for state "
    "that a worker keeps, and for measured times. If there is none, this is a bug in ringreduce."
)
_OF_DIVISION = "Tasks were also divided. A function that needs earlier rows must not have divisible=True."
_OF_EXCEPTIONS = (
    "Some tasks also raised, and ran again. If a library holds your function's state, pass divisible=False, "
    "so that they get a new process."
)
_OF_NO_ANSWER = "If its results go elsewhere, as to a database, let a script read them back and print them."
_OF_PRINTS = (
    "A lost call runs again, and so prints again. If those lines only show progress, add --repeated-prints. "
    "If they are results, return them, and let the script print them."
)


def _advice(differences: list[Difference]) -> str:
    if all(one.is_of_order for one in differences):
        return "The lines are the same, in another order. If that may be, add --any-order."
    return ""


def _warnings(answer: Answer) -> list[str]:
    with answer.messages.open(errors="replace") as lines:
        warnings = (line.rstrip() for line in lines if line.startswith("warning:"))
        return list(deque((line for line in warnings if _OUR_CRASH not in line), MAX_SHOWN_MESSAGES))


def _repeats(stormy: _Outcome) -> str:
    if not stormy.tasks:
        return ""
    divided = f", {stormy.divided:,} of them divided" if stormy.divided else ""
    return f", with {counted(stormy.attempts, 'attempt')} of {counted(stormy.tasks, 'task')}{divided}"


def _compared(extent: Extent) -> str:
    """Say what was compared, so that the user notices if that is not what matters."""
    parts = [f"{size_text(extent.printed_bytes)} printed"] if extent.printed_bytes else []
    if extent.files:
        parts.append(f"{counted(extent.files, 'file')} of {size_text(extent.file_bytes)}")
    elif extent.paths:
        parts.append(counted(extent.paths, "changed path"))
    if extent.counters:
        parts.append(counted(extent.counters, "counter"))
    text = ", ".join(parts)
    return f"{text}; {_ignored(extent)}" if extent.ignored else text


def _ignored(extent: Extent) -> str:
    return " and ".join(counted(number, noun) for noun, number in sorted(extent.ignored.items())) + " ignored"
