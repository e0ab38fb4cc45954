"""How runs went: in words, and as lines of JSON."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median

import msgspec

from tools.chaos.churn.schedule import CALM, WIPED, Schedule

OURS = "ringreduce"


@dataclass(slots=True)
class Loss:
    """The loss of one node.

    Attributes:
        was_leader: it led the job, or ran a rival's coordinator.
        healing_s: until the job would survive the next loss, or else until that came. None if the job ended
            first, and for rivals.
    """

    at_s: float
    was_leader: bool
    is_silent: bool
    healing_s: float | None = None
    has_healed: bool = False


@dataclass(slots=True)
class Run:
    """How one job went; times count from its submission.

    Attributes:
        is_spared: a rival's coordinator has a node of its own, which is never lost.
        progress: (time, finished map tasks), at each change.
    """

    engine: str
    schedule: Schedule
    way: str
    is_spared: bool = False
    took_s: float = 0.0
    losses: list[Loss] = field(default_factory=list)
    wrong: list[str] = field(default_factory=list)
    progress: list[tuple[float, int]] = field(default_factory=list)

    @property
    def name(self) -> str:
        """What runs of one kind have in common."""
        engine = "" if self.engine == OURS else f"{self.engine}, "
        return f"{engine}{self.way}{', coordinator spared' if self.is_spared else ''}"

    def note(self, at_s: float, done: int) -> None:
        """Record how many map tasks are finished."""
        if not self.progress or self.progress[-1][1] != done:
            self.progress.append((round(at_s, 2), done))

    def __str__(self) -> str:
        leaders = sum(loss.was_leader for loss in self.losses)
        lost = f"{len(self.losses)} nodes lost, {leaders} of them leaders"
        if self.way == WIPED and self.losses:
            lost = "all nodes lost at once"
        if healings := [_healing(loss) for loss in self.losses if loss.healing_s is not None]:
            lost += f", healed in {', '.join(healings)}"
        return f"{self.name}: {self.took_s:.1f} s, {lost}: {'; '.join(self.wrong) or 'right'}"


def append(path: Path, run: Run) -> None:
    """Add a run to a file."""
    with path.open("ab") as file:
        file.write(msgspec.json.encode(run) + b"\n")


def read(path: Path) -> list[Run]:
    """Return the runs of a file."""
    return msgspec.json.Decoder(Run).decode_lines(path.read_bytes())


def summary(runs: Sequence[Run]) -> Iterator[str]:
    """Yield for each kind of run how many were right, how long they took, and how fast they healed."""
    for name in dict.fromkeys(run.name for run in runs if run.way != CALM):
        alike = [run for run in runs if run.name == name]
        right = [run.took_s for run in alike if not run.wrong]
        calm = [run.took_s for run in runs if (run.engine, run.way) == (alike[0].engine, CALM)]
        ratio = f", median {median(right) / median(calm):.2f} times calm" if right and calm else ""
        yield f"{name}: {len(right)} of {len(alike)} right{ratio}"
        yield from _healing_lines([loss for run in alike for loss in run.losses])


def _healing_lines(losses: Sequence[Loss]) -> Iterator[str]:
    for whose, kinds in (("all", (True, False)), ("leaders", (True,)), ("others", (False,))):
        alike = [loss for loss in losses if loss.was_leader in kinds]
        if times := [loss.healing_s for loss in alike if loss.healing_s is not None]:
            late = len(times) - sum(loss.has_healed for loss in alike)
            figures = f"{len(times)} losses, median {median(times):.1f} s, worst {max(times):.1f} s"
            yield f"  healing, {whose}: {figures}" + (f", {late} NOT HEALED before the next" if late else "")


def _healing(loss: Loss) -> str:
    bound, whose = "" if loss.has_healed else "over ", " (leader)" if loss.was_leader else ""
    return f"{bound}{loss.healing_s:.1f} s{whose}"
