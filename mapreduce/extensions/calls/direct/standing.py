"""How far a pool on a ring has got, at the moment at which it might leave the ring.

`mapreduce.extensions.stand_in.fallback_rule` says which calls are *finished* and which *lost*, and decides.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Standing:
    """The facts that the dispatcher has of its calls.

    Attributes:
        lost_calls_changed_objects: or may be doing so. Holding a lock does not count.
        lost_call_count: each item of a chunk counts.
        doubtful_path: one whose change by a lost call cannot be told from other work; or "".
        has_changed_files: a change of a shared path has been copied back.
        workers_have_work: open files, threads or finalizers.
        finished_calls_changed_state, lost_calls_changed_state: what an initializer has set up, or perhaps.
        workers_are_as_new: after the finished calls, surely; see `lasting_state_marks`.
    """

    has_finished_calls: bool = False
    lost_calls_changed_objects: bool = False
    lost_call_count: int = 0
    doubtful_path: str = ""
    has_changed_files: bool = False
    workers_have_work: bool = False
    finished_calls_changed_state: bool = False
    lost_calls_changed_state: bool = False
    workers_are_as_new: bool = False


class StateChanges:
    """Tracks whether finished calls have changed their workers' state. A batch tells that at its end."""

    def __init__(self) -> None:
        self.has_finished_calls = False
        self._has_changed = False
        self._untold: set[int] = set()  # batches with finished calls; one stays for each that was lost

    @property
    def by_finished_calls(self) -> bool:
        """Whether they have, or may have."""
        return self._has_changed or bool(self._untold)

    def finish_calls(self, batch: int) -> None:
        """Note that outcomes of a batch were accepted."""
        self.has_finished_calls = True
        self._untold.add(batch)

    def end_batch(self, batch: int, *, has_changed_state: bool) -> None:
        """Note a batch's last report."""
        if batch in self._untold:
            self._untold.remove(batch)
            self._has_changed |= has_changed_state
