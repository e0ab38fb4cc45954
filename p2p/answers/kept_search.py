"""Finds the indexes of kept steps by key, so that a lookup does not read those of all earlier jobs.

Theory
------
Each peer keeps an inverted table of the indexes (`p2p.answers.kept_index`) whose blocks it holds, and a
client asks all peers. The table lives in memory and follows the blocks, so it needs no copies or repair of
its own, and it covers what earlier releases have stored.

======================================================  ==================================================
an index                                                is returned
======================================================  ==================================================
is named and held here, but has not been read yet       the answer is incomplete; the client lists instead
lists its keys                                          to searches of its group that share a key's hash
lists none, is unreadable, or exceeds a limit           to every search of its group
has lost its name, or is no longer held here            never
======================================================  ==================================================

*A search only selects.* The client still compares the full keys, the spec's digest and the record. So an
index too many costs a read, and one too few makes tasks run again. Neither changes a result.

*Indexes outlive their jobs* until a client removes them. Each new index pays for the review of
`REVIEWS_PER_INDEX` old ones, in rotation, so expired indexes go faster than new ones come.

Reads segments.
"""

from __future__ import annotations

from bisect import insort
from collections import OrderedDict
from collections.abc import Collection
from dataclasses import dataclass
from itertools import islice
from math import inf

import msgspec

from p2p.answers.kept_index import INDEXES, Index, IndexName, key_hashes
from p2p.blocks import attempt_of
from p2p.core.part import JobPart
from p2p.files.catalogue import Catalogue
from p2p.messages.entries import Entry
from p2p.messages.kept import FindKept, IndexRow, KeptFound
from p2p.storage.segments import FILE_STAGE, DamagedSegment, Located
from p2p.storage.store import Store

MAX_KEYS = 250_000  # bounds the table's memory
MAX_INDEX_BYTES = 2 << 20  # an index is read in the peer's loop
READS_PER_TURN = 16
MAX_ROWS = 512  # they fit into a frame
REVIEWS_PER_INDEX = 2
MAX_REVIEWS = 256
REVIEW_AFTER_S = 86400.0  # the job of a younger index has hardly ever expired

_Term = int | str
"""The hash of a key, or a group, which stands for all its keys."""


@dataclass(frozen=True, slots=True)
class _Listed:
    row: IndexRow
    name: IndexName
    terms: Collection[_Term]


class KeptSearch(JobPart):
    """The indexes on one peer, by key."""

    def __init__(self, catalogue: Catalogue, store: Store) -> None:
        self._catalogue = catalogue
        self._store = store
        self._changed: dict[str, None] = {}
        self._by_file: OrderedDict[str, _Listed] = OrderedDict()  # in the order of their review
        self._by_term: dict[_Term, list[str]] = {}
        self._by_step: dict[tuple[str, str], list[IndexRow]] = {}  # the latest last
        self._term_count = 0
        self._reviews_due = 0

    def file_changed(self, file: str) -> None:
        """A ring file has got a name, or its blocks here have changed."""
        entry = self._catalogue.of_file(file)
        if file in self._by_file or (entry is not None and entry.name.startswith(INDEXES)):
            self._changed[file] = None

    def tick(self, _now: float) -> None:
        """Bring some of the changed files up to date."""
        if self._changed:
            self._read_changed()

    def next_deadline(self) -> float:
        """When to be ticked again."""
        return 0.0 if self._changed else inf

    def find(self, question: FindKept) -> KeptFound:
        """Return the indexes that may have one of the keys, and the step's latest."""
        self._read_changed()
        terms: list[_Term] = [question.group, *question.keys] if question.keys else []
        files = {file for term in terms for file in self._by_term.get(term, ())}
        matches = (self._by_file[file] for file in sorted(files))
        wanted = (question.kept_as, question.group)
        rows = [
            listed.row
            for listed in matches
            if (listed.name.kept_as, listed.name.group) == wanted and self._is_named(listed.row)
        ]
        if self._changed or len(rows) > MAX_ROWS:
            return KeptFound(number=question.number, is_complete=False)
        of_step = self._by_step.get((question.kept_as, question.step), [])
        latest = next(filter(self._is_named, reversed(of_step)), None)
        return KeptFound(number=question.number, is_complete=True, rows=tuple(rows), latest=latest)

    def review(self, time_s: float) -> tuple[str, ...]:
        """Look at the indexes whose turn it is; return the names of those whose jobs may have expired."""
        files = list(islice(self._by_file, min(self._reviews_due, MAX_REVIEWS)))
        self._reviews_due -= len(files)
        names = []
        for file in files:
            self._by_file.move_to_end(file)
            listed = self._by_file[file]
            is_old = listed.row.made_at_s + REVIEW_AFTER_S <= time_s
            if is_old and self._is_named(listed.row) and self._store.is_empty(listed.name.job):
                names.append(listed.row.name)
        return tuple(names)

    def _is_named(self, row: IndexRow) -> bool:
        return self._catalogue.of_file(row.file) is not None

    def _read_changed(self) -> None:
        for file in list(islice(self._changed, READS_PER_TURN)):
            del self._changed[file]
            if file in self._by_file:
                self._remove(file)
            entry = self._catalogue.of_file(file)
            block = self._store.find(file, FILE_STAGE, attempt_of(0))
            if entry is not None and block is not None:
                self._add(entry, block)

    def _add(self, entry: Entry, block: Located) -> None:
        name = IndexName.parse(entry.name)
        keys = self._keys_in(block)
        terms: Collection[_Term]
        if keys is None or self._term_count + len(keys) > MAX_KEYS:
            terms = (name.group,)
        else:
            terms = key_hashes(name.kept_as, name.group, keys)
        row = IndexRow(name=entry.name, file=entry.file, made_at_s=entry.made_at_s)
        self._by_file[entry.file] = _Listed(row, name, terms)
        for term in terms:
            self._by_term.setdefault(term, []).append(entry.file)
        self._term_count += len(terms)
        of_step = self._by_step.setdefault((name.kept_as, name.step), [])
        insort(of_step, row, key=lambda other: other.made_at_s)
        self._reviews_due = min(self._reviews_due + REVIEWS_PER_INDEX, len(self._by_file))

    def _keys_in(self, block: Located) -> Collection[str] | None:
        if block.length > MAX_INDEX_BYTES:
            return None
        try:
            return msgspec.msgpack.decode(self._store.read(block), type=Index).search_keys()
        except (DamagedSegment, OSError, msgspec.DecodeError, ValueError):
            return None  # the client may read another copy, or know the format

    def _remove(self, file: str) -> None:
        listed = self._by_file.pop(file)
        for term in listed.terms:
            self._by_term[term].remove(file)
            if not self._by_term[term]:
                del self._by_term[term]
        self._term_count -= len(listed.terms)
        step = (listed.name.kept_as, listed.name.step)
        self._by_step[step].remove(listed.row)
        if not self._by_step[step]:
            del self._by_step[step]
