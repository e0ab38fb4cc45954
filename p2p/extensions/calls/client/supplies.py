"""What the ring must have before a batch runs: its program in a carrier job, and its large values as blobs.

Theory
------
A batch *borrows* both, and gives them back when it ends. The first borrower starts the errand that brings a
supply, and later ones share it. So each supply crosses this machine's link once.

A supply is *current* while new batches get it. That ends when its errand fails, when a peer reports it lost,
or when the executor has no more use for it; the next borrower then brings a successor. A supply is given
up only when it is neither current nor borrowed. So one peer's wrong report disturbs no batch elsewhere.
"""

from __future__ import annotations

import weakref
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple, Protocol

from mapreduce.packing.specs.spec import SideInput
from mapreduce.plan import OWN_SIDE_FILE
from p2p.messages.calls import DropValues, FinishCarrier, HoldCarriers, ToPeer

if TYPE_CHECKING:
    from mapreduce.extensions.calls.large_values import LargeValue
    from mapreduce.extensions.calls.programs import Program


class CarrierJob(NamedTuple):
    """An accepted carrier, and the ring files that were put for it alone."""

    id: str
    uploads: Sequence[str] = ()


class Errands(Protocol):
    """The blocking work of bringing and removing supplies; see `p2p.extensions.calls.client.ring_sites`."""

    def submit(self, program: Program) -> Future[CarrierJob]:
        """Submit a program's carrier."""

    def upload(self, values: Sequence[LargeValue]) -> Future[dict[str, str]]:
        """Put values on the ring; the result has each one's blob by its digest."""

    def remove(self, files: Sequence[str], job: str = "") -> None:
        """Remove ring files, and cancel a carrier."""


@dataclass(slots=True, eq=False)
class _Carrier:
    program: Program
    errand: Future[CarrierJob]
    borrowers: int = 0


@dataclass(slots=True, eq=False)
class _Value:
    digest: str
    original: weakref.ref[LargeValue]
    errand: Future[dict[str, str]]
    borrowers: int = 0


@dataclass(slots=True)
class Loan:
    """The supplies of one batch."""

    carrier: _Carrier
    values: list[_Value]

    @property
    def is_decided(self) -> bool:
        """Whether all errands have ended."""
        return self.carrier.errand.done() and all(value.errand.done() for value in self.values)

    def places(self) -> tuple[str, tuple[SideInput, ...]]:
        """Return the carrier's id and the values' files, or raise an errand's error."""
        job = self.carrier.errand.result().id
        paths = {value.digest: value.errand.result()[value.digest] for value in self.values}
        return job, tuple(SideInput(name=OWN_SIDE_FILE + digest, path=path) for digest, path in paths.items())


class Supplies:
    """The carriers and large values that one executor has on the ring. `broadcast` writes to all peers."""

    def __init__(self, errands: Errands, broadcast: Callable[[ToPeer], None]) -> None:
        self._errands = errands
        self._broadcast = broadcast
        self._carriers: list[_Carrier] = []
        self._values: list[_Value] = []
        self._current_carriers: dict[int, _Carrier] = {}  # by the identity of the program
        self._current_values: dict[str, _Value] = {}
        self._held: tuple[str, ...] = ()

    def borrow(self, program: Program, values: Iterable[LargeValue]) -> Loan:
        """Begin to bring what the ring lacks."""
        carrier = self._current_carriers.get(id(program))
        if carrier is None:
            carrier = self._current_carriers[id(program)] = _Carrier(program, self._errands.submit(program))
            self._carriers.append(carrier)
        carrier.borrowers += 1
        originals = {value.digest: value for value in values}
        self._upload([value for digest, value in originals.items() if digest not in self._current_values])
        borrowed = [self._current_values[digest] for digest in originals]
        for value in borrowed:
            value.borrowers += 1
            value.original = weakref.ref(originals[value.digest])
        return Loan(carrier, borrowed)

    def give_back(self, loan: Loan) -> None:
        """End a loan."""
        loan.carrier.borrowers -= 1
        for value in loan.values:
            value.borrowers -= 1

    def replace_carrier(self, loan: Loan) -> bool:
        """Lend a loan's carrier no more. Return whether it was current."""
        is_current = self._current_carriers.get(id(loan.carrier.program)) is loan.carrier
        if is_current:
            self.forget(loan.carrier.program)
        return is_current

    def replace_values(self, loan: Loan) -> None:
        """Lend a loan's values no more."""
        for value in loan.values:
            if self._current_values.get(value.digest) is value:
                del self._current_values[value.digest]

    def forget(self, program: Program | None = None) -> None:
        """Lend the carrier of a program no more, or with None any carrier."""
        if program is None:
            self._current_carriers.clear()
        else:
            self._current_carriers.pop(id(program), None)

    def tidy(self) -> None:
        """Remove what is not needed any more, and have the peers hold the other carriers."""
        self._tidy_values()
        held = []
        for carrier in list(self._carriers):
            if not carrier.errand.done():
                continue
            is_current = self._current_carriers.get(id(carrier.program)) is carrier
            if not is_current and not carrier.borrowers:
                self._carriers.remove(carrier)
                self._finish_carrier(carrier.errand)
            elif carrier.errand.exception() is None:
                held.append(carrier.errand.result().id)
        if tuple(held) != self._held:
            self._held = tuple(held)
            self._broadcast(HoldCarriers(self._held))

    def remove_all(self) -> None:
        """Cancel the carriers that are left, or still on its way. Any thread may call it."""
        for carrier in list(self._carriers):
            carrier.errand.add_done_callback(self._cancel_carrier)

    def _upload(self, originals: list[LargeValue]) -> None:
        if not originals:
            return
        errand = self._errands.upload(originals)
        for original in originals:
            value = _Value(original.digest, weakref.ref(original), errand)
            self._current_values[value.digest] = value
            self._values.append(value)

    def _tidy_values(self) -> None:
        current = self._current_values
        for digest in [digest for digest, value in current.items() if value.original() is None]:
            del current[digest]
        unborrowed = (value for value in self._values if not value.borrowers and value.errand.done())
        unused = {value for value in unborrowed if current.get(value.digest) is not value}
        if not unused:
            return
        self._values = [value for value in self._values if value not in unused]
        for digest in sorted({value.digest for value in unused} - current.keys()):
            self._broadcast(DropValues((OWN_SIDE_FILE + digest,)))

    def _finish_carrier(self, errand: Future[CarrierJob]) -> None:
        if errand.exception() is None:
            job = errand.result()
            self._broadcast(FinishCarrier(job.id))
            if job.uploads:
                self._errands.remove(job.uploads)

    def _cancel_carrier(self, errand: Future[CarrierJob]) -> None:
        if errand.exception() is None:
            job = errand.result()
            self._errands.remove(job.uploads, job.id)
