"""Compares this peer's catalogue of file names with another's, page by page, and exchanges the differences.

    CompareNames  ->  NamesHere, a page of rows  ->  KeepName for what they lack, AskNames for what we lack

A comparison without a number is background repair: nobody waits for it, and a lost message ends it. A
numbered one is *complete* when this peer has stored, for every page, each entry that it lacked. It then has
all that the other peer had when the comparison began. A page that makes no progress for `ASK_AGAIN_S` is
requested again.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from math import inf
from typing import Final

from membership.bounds import NodeId
from p2p.core.context import Context
from p2p.files.catalogue import Catalogue, is_forgotten, supersedes
from p2p.files.name_bundles import send_bundled
from p2p.messages import file_upkeep as u
from p2p.messages.entries import Entry, NameRow

ASK_AGAIN_S: Final = 1.0
NO_STATE: Final = b"\xff" * 16  # matches no catalogue, so the receiver sends its names


@dataclass(slots=True)
class _Comparison:
    """A numbered comparison, at the page behind `after`. `last` is None until that page has come."""

    number: int
    due_at: float
    after: str = ""
    last: str | None = None
    wanted: dict[str, NameRow] = field(default_factory=dict)
    is_repeated: bool = False  # another one is to follow


@dataclass(eq=False, repr=False)
class Comparisons:
    """The comparisons of one peer.

    Args:
        catalogue: It is only read.
        on_page: It sees each page and its sender before it is compared.

    Attributes:
        progressed_at: A numbered comparison last made progress at this time.
    """

    _context: Context
    _catalogue: Catalogue
    _on_page: Callable[[u.NamesHere, NodeId], None]

    def __post_init__(self) -> None:
        self._open: dict[NodeId, _Comparison] = {}
        self._completed: dict[NodeId, int] = {}
        self.progressed_at = -inf

    def has_all_of(self, node: NodeId, since: int = 0) -> bool:
        """Return whether a comparison with a peer is complete that began after the fresh number `since`."""
        return self._completed.get(node, 0) > since

    def want(self, node: NodeId, now: float, since: int = 0) -> None:
        """See to it that `has_all_of` becomes true."""
        if node in self._open:
            self._open[node].is_repeated |= self._open[node].number < since
        elif not self.has_all_of(node, since):
            self._begin(node, now)

    def peer_is_gone(self, node: NodeId) -> None:
        """Give up the comparison with a peer."""
        self._open.pop(node, None)
        self._completed.pop(node, None)

    def on_compare(self, message: u.CompareNames, sender: NodeId) -> None:
        """Send the first page, unless the catalogues are equal."""
        if message.state != self._catalogue.state:
            self._send_page("", message.number, sender)

    def on_ask(self, message: u.AskNames, sender: NodeId) -> None:
        """Send entries, and the next page."""
        self._send_entries(filter(None, map(self._catalogue.known, message.names)), sender)
        if message.more_after:
            self._send_page(message.more_after, message.number, sender)

    def on_page(self, page: u.NamesHere, sender: NodeId, now: float) -> None:
        """Exchange the differences within a page."""
        ours = self._awaiting(page, sender)
        if ours is None and page.number:
            return
        self._on_page(page, sender)
        better, wanted = self._catalogue.compare(page.rows, page.after, page.last)
        self._send_entries(better[: u.NAMES_AT_A_TIME], sender)
        more_after = page.last if ours is None else ""
        if wanted or more_after:
            self._context.send(sender, u.AskNames(names=tuple(wanted), more_after=more_after))
        if ours is not None:
            rows = {row.name: row for row in page.rows}
            ours.last = page.last
            ours.wanted = {name: rows[name] for name in wanted}
            ours.due_at = now + ASK_AGAIN_S

    def on_entry(self, entry: Entry, sender: NodeId, now: float, *, is_refused: bool) -> None:
        """Stop waiting for an entry that has come and will not be stored."""
        is_ignored = is_refused or is_forgotten(entry, self._context.clock.expires(now))
        if is_ignored and sender in self._open and self._catalogue.known(entry.name) is None:
            self._open[sender].wanted.pop(entry.name, None)

    def tick(self, now: float) -> None:
        """Go on where a page's entries are stored, and repeat overdue requests."""
        for node, ours in list(self._open.items()):
            known = self._catalogue.known
            wanted = {name: row for name, row in ours.wanted.items() if supersedes(row, known(name))}
            if len(wanted) < len(ours.wanted):
                self.progressed_at = now
                ours.due_at = now + ASK_AGAIN_S
                ours.wanted = wanted
            if ours.last is not None and not wanted:
                self._turn_page(node, ours, ours.last, now)
            elif now >= ours.due_at:
                self._request_page(node, ours, now)

    def next_deadline(self) -> float:
        """When to be ticked again, unless a message comes first."""
        return min(ours.due_at for ours in self._open.values()) if self._open else inf

    def _awaiting(self, page: u.NamesHere, sender: NodeId) -> _Comparison | None:
        ours = self._open.get(sender)
        if ours is None or (ours.after, ours.number) != (page.after, page.number):
            return None
        return ours

    def _begin(self, node: NodeId, now: float) -> None:
        self._open[node] = _Comparison(self._context.fresh_number(), now)
        self._request_page(node, self._open[node], now)

    def _turn_page(self, node: NodeId, ours: _Comparison, last: str, now: float) -> None:
        self.progressed_at = now
        if last:
            ours.after = last
            self._request_page(node, ours, now)
            return
        self._completed[node] = self._open.pop(node).number
        if ours.is_repeated:
            self._begin(node, now)

    def _request_page(self, node: NodeId, ours: _Comparison, now: float) -> None:
        ours.last = None
        ours.wanted = {}
        ours.due_at = now + ASK_AGAIN_S
        if ours.after:
            self._context.send(node, u.AskNames(names=(), more_after=ours.after, number=ours.number))
        else:
            self._context.send(node, u.CompareNames(state=NO_STATE, number=ours.number))

    def _send_entries(self, entries: Iterable[Entry], to: NodeId) -> None:
        send_bundled(self._context, ((to, u.KeepName(number=-1, entry=entry)) for entry in entries))

    def _send_page(self, after: str, number: int, to: NodeId) -> None:
        rows = self._catalogue.rows(after, u.NAMES_AT_A_TIME)
        last = rows[-1].name if len(rows) == u.NAMES_AT_A_TIME else ""
        self._context.send(to, u.NamesHere(rows=tuple(rows), after=after, last=last, number=number))
