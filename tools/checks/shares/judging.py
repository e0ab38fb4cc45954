"""Runs a program on a ring, and compares it with one machine.

*The user's bytes* are the marks that the script has written, and those in the shared paths when a run begins.
Unless the script itself destroys one, it must be in some file at the end: in its place, in a conflict's
copy, or in a file that the trash lists. That holds after `ShareFailed` too, and so does this: no path
changes that the program has not shared.
"""

from __future__ import annotations

import tempfile
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, chdir, contextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from itertools import combinations
from typing import Literal, Protocol, assert_never
from unittest.mock import patch

from mapreduce.errors import ShareFailed
from p2p.client.trash import runs, stores
from p2p.client.trash.journal import all_runs
from tools.checks.shares.footprints import Unfit, footprint
from tools.checks.shares.layouts import Layout, World, new_world
from tools.checks.shares.one_machine import Expected, expected
from tools.checks.shares.operations import LOCKED, SHARED, Operation, lines_by_file, marks, perform, tree
from tools.checks.shares.programs import (
    Damage,
    Do,
    Ending,
    EndRun,
    Inspect,
    Lose,
    Program,
    Step,
    Submit,
    Victim,
    Wait,
)

Result = Callable[[], list[str]]  # waits for a call

INSPECTIONS = 4  # calls; most peers get one
_PLAIN = Layout()


class Ring(Protocol):
    """Serves one program."""

    @property
    def lock(self) -> AbstractContextManager[object]:
        """The lock that the script shares with its calls."""

    def pool(self, share: Sequence[str]) -> AbstractContextManager[Callable[[Submit], Result]]:
        """Open a pool in the project, and give its `submit`. The block's end closes and joins it."""

    def lose(self, victim: Victim) -> None:
        """Lose one, if there is any, and replace it."""

    def damage(self) -> None:
        """Damage the folders that peers have kept, as far as they can be reached."""

    def pause(self) -> None:
        """Let some time pass, or none."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """How a program has ended on a ring, and the lines that explain it."""

    kind: Literal[
        "equal",
        "ShareFailed",
        "silent difference",
        "stale folder",
        "lost bytes",
        "unnamed change",
        "needless failure",
        "other error",
    ]
    details: tuple[str, ...] = ()

    @property
    def is_wrong(self) -> bool:
        """Whether the ring has broken its promise."""
        return self.kind not in ("equal", "ShareFailed")


def judge(program: Program, right: Expected, ring: Ring, layout: Layout = _PLAIN) -> Verdict:
    """Run a program in a new project."""
    with new_world(layout, len(program)) as world, _empty_trash():
        script = _Script(ring, world)
        try:
            ending = script.run(program)
        except ShareFailed as error:
            verdict = Verdict(
                "needless failure" if right.must_succeed else "ShareFailed", tuple(str(error).splitlines())
            )
        except Exception:
            verdict = Verdict("other error", tuple(traceback.format_exc().splitlines()))
        else:
            differences = min((tuple(differences_of(one, ending)) for one in right.endings), key=len)
            differences += tuple(_misplaced_lines(right))
            verdict = Verdict("silent difference" if differences else "equal", differences)
        if script.stale:  # also if the run has failed later
            return Verdict("stale folder", tuple(script.stale))
        if lost := script.users_marks - marks([".", *_files_in_trash(str(world.project))]):
            return Verdict("lost bytes", (f"no file has {', '.join(sorted(lost))}", *verdict.details))
        if changes := world.unnamed_changes(program):
            return Verdict("unnamed change", (*changes, *verdict.details))
    return verdict


def shrink(
    program: Program, verdict: Verdict, run: Callable[[Program, Expected], Verdict]
) -> tuple[Program, Verdict]:
    """Drop steps and operations for as long as the kind of the verdict stays."""
    has_shrunk = True
    while has_shrunk:
        has_shrunk = False
        for place in reversed(range(len(program) - 1)):  # the last step ends the run
            for smaller in _smaller(program, place):
                with suppress(Unfit):
                    found = run(smaller, expected(smaller))
                    if found.kind == verdict.kind:
                        program, verdict, has_shrunk = smaller, found, True
                        break
    return program, verdict


@contextmanager
def _empty_trash() -> Iterator[None]:
    """A program is one run, whose trash nobody needs afterwards."""
    with (
        tempfile.TemporaryDirectory(prefix="trash-") as folder,
        patch.object(stores, "state_directory", lambda: folder),
        patch.object(runs, "_runs", {}),
    ):
        yield


def _files_in_trash(project: str) -> list[str]:
    bins = [one for run in all_runs() if run.project == project for one in (run.originals, run.later)]
    return [item.content for one in bins for item in one.items() if item.is_stored]


def _smaller(program: Program, place: int) -> Iterator[Program]:
    before, step, after = program[:place], program[place], program[place + 1 :]
    if not isinstance(step, Submit):
        yield [*before, *after]
        return
    yield [*before, *(later for later in after if later != Wait(step.name))]
    if step.is_slow or step.is_native:
        yield [*before, Submit(step.name, step.operations), *after]
    for index in range(len(step.operations)):
        operations = step.operations[:index] + step.operations[index + 1 :]
        yield [*before, replace(step, operations=operations), *after]


def differences_of(right: Ending, found: Ending) -> Iterator[str]:
    """Yield a line for each outcome and path that is not as on one machine."""
    for name, outcomes in right.outcomes.items():
        for outcome, on_ring in zip(outcomes, found.outcomes[name], strict=True):
            if outcome != on_ring:
                yield _difference(name, outcome, on_ring)
    for path in sorted(right.files.keys() | found.files.keys()):
        here, there = right.files.get(path, "missing"), found.files.get(path, "missing")
        if here != there:
            yield f"{path} is {there}, on one machine {here}"


def _difference(name: str, outcome: str, on_ring: str) -> str:
    parts, parts_on_ring = outcome.split("; "), on_ring.split("; ")  # of a survey
    only_here = "; ".join(part for part in parts if part not in parts_on_ring)
    only_there = "; ".join(part for part in parts_on_ring if part not in parts)
    return f"{name} gets [{only_there}], on one machine [{only_here}]"


def _misplaced_lines(right: Expected) -> Iterator[str]:
    for path, lines in lines_by_file(SHARED).items():
        for first, second in combinations(lines, 2):
            if (second, first) in right.orders:
                yield f"{path} has {first!r} before {second!r}"


class _Script:
    def __init__(self, ring: Ring, world: World) -> None:
        self.users_marks: set[str] = set()
        self.stale: list[str] = []
        self._ring = ring
        self._world = world
        self._outcomes: dict[str, list[str]] = {}
        self._results: dict[str, Result] = {}
        self._submit: Callable[[Submit], Result] | None = None
        self._run = ExitStack()

    def run(self, program: Program) -> Ending:
        with self._run:
            for step in program:
                self._take(step)
                if self._submit is not None:
                    self._ring.pause()
        return Ending(self._outcomes, tree(SHARED))

    def _take(self, step: Step) -> None:
        match step:
            case Do():
                self._do(step)
            case Submit():
                self._results[step.name] = self._start(step)
            case Inspect():
                self._inspect()
            case Damage():
                self._ring.damage()
            case Wait():
                self._wait(step.name)
            case Lose():
                self._ring.lose(step.victim)
            case EndRun():
                self._submit = None
                self._run.close()
                for name in list(self._results):
                    self._wait(name)
            case _:
                assert_never(step)

    def _start(self, step: Submit) -> Result:
        if self._submit is None:
            self.users_marks |= marks(SHARED)
            with chdir(self._world.project):
                self._submit = self._run.enter_context(self._ring.pool(self._world.share))
        with self._world.submitting() as top:
            return self._submit(replace(step, top=top))

    def _inspect(self) -> None:
        if self._submit is not None:  # a smaller program has lost the end of a run
            return
        operations = tuple(Operation(kind, path) for kind in ("list", "times") for path in SHARED)
        at_home = list(map(perform, operations))
        results = [self._start(Submit(f"inspection {number}", operations)) for number in range(INSPECTIONS)]
        for result in results:
            pairs = zip(at_home, result(), strict=True)
            self.stale += [
                _difference("an inspection", here, there) for here, there in pairs if here != there
            ]

    def _wait(self, name: str) -> None:
        if name in self._results:
            self._outcomes[name] = self._results.pop(name)()

    def _do(self, step: Do) -> None:
        with self._ring.lock if step.operation.kind in LOCKED else nullcontext():
            self._perform(step)

    def _perform(self, step: Do) -> None:
        changed = footprint(step.operation).writes
        before = marks(changed)
        self._outcomes[step.name] = [perform(step.operation)]
        after = marks(changed)
        self.users_marks -= before - after
        self.users_marks |= after - before
