"""Frees the space of removed and replaced files in this peer's copies of packs (`p2p.packs`).

Why it is safe
--------------
A file without a name stays in its pack at least as long as its own block would stay. Then the other files
are verified and copied into a new segment. The old segment goes only after the new one is synced, and only if
none of the files that are left out has got a name meanwhile. Otherwise, and after a crash, the pack has two
segments. They are read as one, and the next trim joins them.

`p2p.files.block_replicator` plans trims with `review`, and runs them with `advance`.

A put that claims a name for one of the omitted files (`p2p.files.catalogue`) cancels the trim. This peer has
reported its copy, so the put may count that copy and succeed before the name arrives here.
A trim may use the disk's reserve and exceed the quota. If even that is too little, it is retried.

Reads, writes and removes segments, through the store.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf

from mapreduce.bitmaps import is_set
from p2p.files.catalogue import Catalogue
from p2p.packs import index_of, pack_of
from p2p.storage.entries import WHOLE
from p2p.storage.packed_blocks import PACK_ATTEMPT, sources_of
from p2p.storage.segments import FILE_STAGE, DamagedSegment
from p2p.storage.store import Store
from p2p.storage.syncing import SYNCING

STEPS_PER_TURN = 16


@dataclass(slots=True)
class _Wait:
    """The bitmap of the files that have had no name at any review `since`."""

    files: int = 0
    since: float = inf

    def due(self, unnamed: int, limit_s: float, now: float) -> int:
        """Return the files that have waited long enough, and start over if there are any."""
        self.files &= unnamed
        due = self.files if now - self.since >= limit_s else 0
        if due or not self.files:
            self.files = unnamed
            self.since = now
        return due


@dataclass(slots=True)
class _Pack:
    """What is remembered of one copy. `were_named` is a bitmap of its files."""

    were_named: int = 0
    removed: _Wait = field(default_factory=_Wait)
    never_named: _Wait = field(default_factory=_Wait)


@dataclass(frozen=True, slots=True)
class _Trim:
    """A planned or running trim, and the bitmap of the files that it leaves out."""

    steps: Generator[int, None, None]
    unwanted: int


@dataclass(eq=False, repr=False)
class PackTrimming:
    """The trims of one peer, one at a time.

    Args:
        must_stay: It tells whether nothing may be taken out of a pack now.
        removed_s: A file stays this long after it has lost its name.
        never_named_s: It stays this long if its put may still be going on.
    """

    _store: Store
    _catalogue: Catalogue
    _must_stay: Callable[[str], bool]
    _removed_s: float
    _never_named_s: float

    def __post_init__(self) -> None:
        self._packs: dict[str, _Pack] = {}
        self._trims: dict[str, _Trim] = {}

    def __bool__(self) -> bool:
        """Tell whether `advance` has something to do."""
        return bool(self._trims)

    def note_names(self, pack: str) -> None:
        """Remember which files of a pack that is held here have names."""
        if pack not in self._packs:
            self._packs[pack] = _Pack()
        self._packs[pack].were_named |= self._catalogue.named_in(pack)

    def put_goes_on(self, file: str) -> None:
        """Let a file's wait begin again, because a name is being claimed for it."""
        pack = pack_of(file)
        bit = 1 << index_of(file)
        if (known := self._packs.get(pack)) is not None:
            known.removed.files &= ~bit
            known.never_named.files &= ~bit
        if pack in self._trims and self._trims[pack].unwanted & bit:
            self._trims.pop(pack).steps.close()

    def forget(self, pack: str) -> None:
        """Our copy of a pack is gone."""
        self._packs.pop(pack, None)

    def review(self, pack: str, held: int, now: float) -> None:
        """Plan a trim if one is due. `held` is the bitmap that we report for the pack."""
        self.note_names(pack)
        if pack in self._trims or self._must_stay(pack):
            return
        known = self._packs[pack]
        unnamed = held & ~1 & ~self._catalogue.named_in(pack)  # bit 0 is the pack itself
        due = known.removed.due(unnamed & known.were_named, self._removed_s, now)
        due |= known.never_named.due(unnamed & ~known.were_named, self._never_named_s, now)
        if due or len(self._store.paths(pack, FILE_STAGE)) > 1:
            self._trims[pack] = _Trim(self._trimming(pack, due), due)

    def advance(self) -> None:
        """Copy a little more."""
        for _ in range(STEPS_PER_TURN):
            if not self._trims:
                return
            pack, trim = next(iter(self._trims.items()))
            step = next(trim.steps, None)
            if step is None:
                del self._trims[pack]
            elif step == SYNCING:
                self._store.take_synced()
                return

    def close(self) -> None:
        """Remove the segment that is being written."""
        for trim in self._trims.values():
            trim.steps.close()

    def _trimming(self, pack: str, unwanted: int) -> Generator[int, None, None]:
        store = self._store
        sources = sources_of(store, pack, FILE_STAGE, PACK_ATTEMPT)
        if not sources or self._is_needed(pack, unwanted):  # the trim may have waited long for its turn
            return
        old = store.paths(pack, FILE_STAGE)
        kept = [
            one
            for one in sources
            if one.entry.partition == WHOLE or not is_set(unwanted, one.entry.partition)
        ]
        with suppress(OSError, DamagedSegment):  # the store has removed a damaged segment
            yield from store.taking(pack, FILE_STAGE, kept, is_rewrite=True)
            if not self._is_needed(pack, unwanted):
                for path in old:
                    store.remove_segment(path, is_damaged=False)

    def _is_needed(self, pack: str, files: int) -> bool:
        return bool(files & self._catalogue.named_in(pack)) or self._must_stay(pack)
