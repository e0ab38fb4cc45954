"""Chooses the machine on which a row that keeps crashing or hanging meets its witness.

`mapreduce.tasks.calls.witnesses` says what a witness is. For one row, a machine is in one of these states:

=========  ================================================================  =========
it is      until                                                             then
=========  ================================================================  =========
untried    the row fails there                                               due
due        a trial there finds a witness                                     witnessed
due        a trial finds no row that could be one                            barren
due        a good row has failed there `max_attempts` times                  barren
due        as many of the task's rows have failed there as may be skipped    barren
witnessed  the row fails there once more                                     due
barren     other tasks have finished, and may have left a good row           due
=========  ================================================================  =========

The failure on a witnessed machine is the evidence. A model that cannot load fails each of the task's rows
in turn, so the trials take ever longer strides through them. But bad rows may come first, so they never pass
over the task's last row.
"""

from __future__ import annotations

from collections.abc import Set
from dataclasses import dataclass

from mapreduce.fragments import FailedCall, Trial

EVEN_STRIDES = 8  # then each stride adds this fraction of the rows that were passed
_PAST_ALL_ROWS = 1 << 62


@dataclass(slots=True)
class _Machine:
    failed_at: float = 0.0  # by its own clock
    is_witnessed: bool = False
    is_barren: bool = False
    good_row_failures: int = 0
    rows_passed: int = 0
    witness_row: int = 0
    strode_from: int = 0  # the rows from this one up to `witness_row` are untried


class RowTrials:
    """The machines on which one row has failed.

    Attributes:
        is_confirmed: It has failed before and after a witness, on one machine.
        is_alone: Its task has no other row.
    """

    def __init__(self, max_attempts: int, skip_limit: int) -> None:
        self.is_confirmed = self.is_alone = False
        self._max_attempts = max_attempts
        self._skip_limit = skip_limit
        self._machines: dict[str, _Machine] = {}
        self._function = 0

    @property
    def failed_on(self) -> Set[str]:
        """The machines."""
        return self._machines.keys()

    def failed(self, node: str, call: FailedCall) -> None:
        """The row's own call has failed."""
        has_evidence = call.trial == Trial.WITNESSED and call.function == self._function
        self.is_confirmed |= has_evidence and call.may_skip
        if call.function != self._function:  # the witnesses may not have called this one
            self._function = call.function
            for machine in self._machines.values():
                machine.is_witnessed = False
        machine = self._machines.setdefault(node, _Machine())
        machine.failed_at = call.failed_at
        machine.is_witnessed = False

    def heard(self, node: str, report: FailedCall) -> None:
        """A trial has ended."""
        machine = self._machines.get(node)
        if machine is None:
            return
        if report.trial in (Trial.FOUND, Trial.FOUND_IN_TASK):
            machine.is_witnessed = True
        elif report.trial == Trial.GOOD_ROW_FAILED:
            machine.good_row_failures += 1
            machine.is_barren = machine.good_row_failures >= self._max_attempts
        elif report.trial == Trial.OTHER_ROW_FAILED:
            self._stride(machine, report.witness_row)
        elif machine.strode_from <= report.witness_row < machine.witness_row:  # the task has ended before
            machine.witness_row = report.witness_row
        else:
            machine.is_barren = True
            self.is_alone |= report.trial == Trial.NO_OTHER_ROW

    def _stride(self, machine: _Machine, failed_row: int) -> None:
        # The rows of the next stride do not count yet: they may all be good.
        machine.is_barren = machine.rows_passed + 1 >= self._skip_limit
        stride = 1 + machine.rows_passed // EVEN_STRIDES
        machine.rows_passed += stride
        if machine.is_barren:
            machine.strode_from = machine.witness_row = _PAST_ALL_ROWS
        else:
            machine.strode_from, machine.witness_row = failed_row + 1, failed_row + stride

    def search_again(self) -> None:
        """Other tasks have finished."""
        for machine in self._machines.values():
            machine.is_barren = False
            machine.good_row_failures = 0

    def told(self, node: str, call: FailedCall) -> FailedCall:
        """Add what a last try on this machine must know."""
        machine = self._machines.get(node)
        if machine is None or machine.is_barren:
            return call
        return call._replace(
            function=self._function,
            trial=Trial.WITNESSED if machine.is_witnessed else Trial.DUE,
            witness_row=machine.witness_row,
            failed_at=machine.failed_at,
        )

    def sites(self, able: Set[str], with_good_rows: Set[str]) -> set[str]:
        """Return the best machines for the next step; none if all are barren.

        The row goes to a further machine only if that alone may have a good row.
        """

        def rank(node: str) -> tuple[bool, int, bool]:
            machine = self._machines[node]
            failures = machine.good_row_failures + machine.rows_passed
            return not machine.is_witnessed, failures, node not in with_good_rows

        ranks = {
            node: rank(node) for node, one in self._machines.items() if node in able and not one.is_barren
        }
        if not ranks:
            return {node for node in able if node in with_good_rows and node not in self._machines}
        best = min(ranks.values())
        return {node for node, one in ranks.items() if one == best}
