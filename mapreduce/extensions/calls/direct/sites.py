"""The contract between the owner of calls and the places that run them.

A *site* is a place with slots: this machine, or one channel to one peer. Its number is never used again after
`SiteLost`. A site runs each batch at most once, in one process, call after call. It reports a batch's events
in order, and the last one is `Ended`, `Died`, `Doubted`, `Aborted` or `Refused`. Otherwise the site is lost.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from mapreduce.extensions.calls.call_mapper import Outcome
    from mapreduce.extensions.calls.call_writer import Pickled
    from mapreduce.extensions.calls.programs import Program
    from mapreduce.system.difference_rule import Difference


class Handover(Enum):
    """What an answer means for the shared files that its call sees."""

    NONE = "nothing"
    FILES = "it tells of others, as a lock or a flag does, so the call must see what they have written"
    WITHOUT_LOCK = "the same, but a retry only replays the grant of a lock that was released since"


@dataclass(frozen=True, slots=True)
class SiteReady:
    """A site takes batches. It says so again when its slots change; with 0 it gets no further batch."""

    site: int
    slots: int
    waits_when_alone: bool = False  # its peer runs with `--when-alone wait`


@dataclass(frozen=True, slots=True)
class SiteLost:
    """A site reports nothing more. Its batches may or may not have run."""

    site: int
    why: str
    may_run_on: bool = True  # False: it has said itself that its batches are over


@dataclass(frozen=True, slots=True)
class Began:
    """A batch has a slot, so it cannot be recalled. A site may omit this, unless a time limit needs it."""

    batch: int


@dataclass(frozen=True, slots=True)
class Outcomes:
    """The calls of a batch from `first_index` on have ended."""

    batch: int
    first_index: int
    outcomes: Sequence[Outcome]


@dataclass(frozen=True, slots=True)
class Cut:
    """A call is slow, so the batch runs only its first `length` calls."""

    batch: int
    length: int


@dataclass(frozen=True, slots=True)
class Ended:
    """A batch is over or was recalled. Its calls without an outcome have not run."""

    batch: int
    may_have_changed_state: bool = field(default=False, compare=False)  # see `lasting_state_marks`
    holds_files: bool = field(default=False, compare=False)  # its worker has some open for writing
    leaves_worker_as_new: bool = field(default=False, compare=False)  # see `lasting_state_marks`


@dataclass(frozen=True, slots=True)
class Differed:
    """Calls have met differences. It comes in the same `Sites.wait` as their outcomes, or earlier."""

    differences: Sequence[Difference]


@dataclass(frozen=True, slots=True)
class Died:
    """A batch's process has crashed, or has exceeded its time.

    Attributes:
        reason: follows "the call f() failed: ", such as "its process exited with code 3".
        details: further lines, such as the last ones that it printed.
        error: what a job has raised, which the call then raises too.
    """

    batch: int
    reason: str
    details: str = ""
    error: BaseException | None = None


@dataclass(frozen=True, slots=True)
class Doubted:
    """A batch is over, and its last outcome may be the site's fault. Later calls have not run.

    Attributes:
        index: of the call with that outcome.
        reason: as in `Died`.
        no_better: other sites that would give the same outcome, since they have no more memory.
    """

    batch: int
    index: int
    outcome: Outcome
    reason: str
    no_better: frozenset[int] = frozenset()


@dataclass(frozen=True, slots=True)
class Aborted:
    """An error that is no call's fault ends a batch, and its program's waiting calls. Other batches go on."""

    batch: int
    error: BaseException


@dataclass(frozen=True, slots=True)
class Refused:
    """A site cannot run a batch's program, though others may. No call of the batch has run."""

    site: int
    batch: int
    why: str
    is_news: bool = True  # False: the user was warned of this site already


@dataclass(frozen=True, slots=True)
class ProgramFailed:
    """No site can run a program: its calls fail, and its batches are over. None means every program."""

    program: Program | None
    error: BaseException


@dataclass(frozen=True, slots=True)
class Asked:
    """A batch waits for `Sites.answer`; see `mapreduce.extensions.calls.objects`."""

    site: int
    batch: int
    ticket: int
    data: bytes


@dataclass(frozen=True, slots=True)
class Output:
    """Calls have printed to the descriptor `stream`, 1 or 2. Secrets are masked already."""

    stream: int
    data: bytes
    batch: int | None = field(default=None, compare=False)  # if it is standard output of its running call


@dataclass(frozen=True, slots=True)
class Logged:
    """Log records for the script's handlers."""

    data: bytes


@dataclass(frozen=True, slots=True)
class Notice:
    """A message or warning for the user."""

    text: str


@dataclass(frozen=True, slots=True)
class WorkersEnded:
    """The answer to `Sites.end_workers`."""


@dataclass(frozen=True, slots=True)
class Lifetime:
    """When and how a worker process ends.

    Attributes:
        max_calls: it is replaced after so many calls; 0 for no limit.
        exit_timeout_s: it is killed if its exit takes longer; 0: at once.
    """

    max_calls: int = 0
    exit_timeout_s: float = 0.0


BatchEvent = Began | Outcomes | Cut | Ended | Died | Doubted | Aborted | Refused
CallEvent = SiteReady | SiteLost | ProgramFailed | BatchEvent
Event = CallEvent | Asked | Differed | Output | Logged | Notice | WorkersEnded


class Sites(Protocol):
    """All sites of one executor. One thread calls every method but `wake`, though another constructs it.

    Programs are compared by identity.
    """

    def send(
        self,
        site: int,
        batch: int,
        program: Program,
        calls: list[Pickled],
        budget_s: float,
        *,
        is_urgent: bool = False,
    ) -> None:
        """Run a batch once its program and large values are there, without blocking.

        No call but the first begins after `budget_s`. A batch for a lost site is dropped.
        An urgent one begins even if no slot is free.
        """

    def answer(
        self, site: int, batch: int, ticket: int, data: bytes, handover: Handover = Handover.NONE
    ) -> None:
        """Answer `Asked`, unless the batch is over."""

    def recall(self, site: int, batch: int) -> None:
        """End a batch with `Ended` if it has not begun; otherwise do nothing."""

    def stop(self, site: int, batch: int, limit_s: float) -> None:
        """End a batch with `Died` once its process has worked on it for so long. Without one, do nothing."""

    def forget(self, program: Program) -> None:
        """Release a program that no further batch needs. It may never have been sent."""

    def resize(self, workers: int) -> None:
        """Change this machine's slots, and confirm with `SiteReady`. A ring ignores it."""

    def wait(self, timeout_s: float | None) -> list[Event]:
        """Return the next events, or none after the timeout or a `wake`. It may return early."""

    def wake(self) -> None:
        """End the current or else the next `wait`. Any thread may call it, also after `close`."""

    def end_workers(self) -> None:
        """After the last batch, let the workers exit, and confirm with `WorkersEnded`."""

    def close(self, *, kills: bool) -> None:
        """Kill the workers that are left; with `kills`, also in the middle of a call."""
