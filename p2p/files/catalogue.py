"""The catalogue of the ring's file names, and how peers agree on it.

Theory of operation
-------------------
Files are immutable: each `put` creates a new *file* with a random id, and its blocks are stored under that id
(`p2p.blocks`). Only the mapping from a *name* to a file changes. An `Entry` records it: name, version, file,
size and block digests. Every peer has every entry, so any peer can answer for any name once it has confirmed
that it is not behind (`p2p.files.confirming`). Entries are small: 16 bytes per 32 MiB block.

*Precedence.* The entry with the greater (version, file) wins, so all peers agree regardless of arrival order.
A removal is an entry too, kept for `REMOVAL_KEPT_S`, so that a returning peer does not resurrect the name. An
expired entry (`expires_at_s`, by `p2p.core.ring_clock`) is hidden, and is kept as long as a removal for the
same reason. A peer that was away for longer drops what the ring has forgotten (`p2p.files.voters`). A version
is at least the ring time in milliseconds, so the versions of a forgotten name do not begin again.

*Why not a register.* A job's handle names the group that keeps its record. A file name comes with no handle,
so its group would have to be derived from the ring, and two peers with different views would found two
registers for one name. A name also needs less than a job: no leader and no continuous history. It needs two
guarantees. A reader must never get a mixture of two files; this holds because blocks belong to a file, not to
a name. And two puts of one name must not both succeed, which this protocol ensures:

1. The peer that receives the request (the *coordinator*) claims the name at all current members. A peer
   grants one claim per name at a time, for `CLAIM_S`, and none if the name exists (unless the put replaces
   it). The grant is on disk before it is sent (`p2p.files.name_writing`). A restarted peer honours it for
   `CLAIM_S` from its start.
2. With grants from a majority of the voters (`p2p.files.voters`), the coordinator writes the entry, with a
   version above all that the granting peers know. With fewer, it releases its grants and reports the reason.
3. A peer accepts an entry from a coordinator only while it holds that put's claim. The put succeeds when a
   majority has the entry on disk. The other peers get it at their next catalogue comparison.

*Why two puts never both succeed.* Their majorities share a peer that accepted both entries. Claims are
exclusive, so that peer granted the second claim after it had the first entry. It knew the name by then and
would have refused, unless the second put was a replacement. This argument needs no clock.

*An interrupted put* that has its grants may write its entry to a few peers, from which it spreads. That entry
must not replace a later file. So a coordinator writes only within `WRITE_WITHIN_S`, and a peer that grants a
name again after a claim has expired replies with a higher version. For this to exceed the interrupted put's,
a majority must know that version. If too few grants name the highest one, the coordinator claims again with
it. A peer keeps a claim's version, also on disk, until it has stored a later entry (for up to `MAX_CLAIMS`).

*Not prevented:* both sides of a cut ring of two can assign a name. The greater version then wins at all
peers, and the other file gets another name (`p2p.files.history`). Jobs are unaffected, because they refer to
their input files by id. An interrupted put can also win if the majority includes peers of a release without
`ClaimName.least_version`. If two puts of one name are both interrupted while they write, the repeat of the
later one can be told that the name exists although its own entry wins.

An entry can also stand for all files of a job's output (`p2p.files.outputs`).

`p2p.files.service` does the I/O, and `p2p.files.name_files` stores the entries.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from hashlib import blake2b
from math import inf

from mapreduce.records.inputs.value_folders import outputs_around
from mapreduce.system.plain_text import is_plain
from p2p.bounds import MAX_NAME_CHARS
from p2p.files.outputs import above, files_of, is_job_file
from p2p.messages.entries import Entry, NameRow
from p2p.packs import index_of, pack_of, packed_id
from p2p.reasons import FileReason

INPUTS = ".inputs/"
"""Where `submit` puts the inputs that it uploads, under random names."""

CACHES = ".caches/"
LAUNCHES = ".launches/"
STAGING = f"{INPUTS}output-"
"""The parts of an output have such names until it is published."""

ARCHIVES = f"{INPUTS}packages/"

CLAIM_S = 10.0
WRITE_WITHIN_S = 4.0
REMOVAL_KEPT_S = 7 * 24 * 3600.0
MAX_CLAIMS = 4_096
# Matching runs in the peer's loop and is quadratic in the length of a name.
MAX_NEAR = 100
NEAR_CHARS = 64


def supersedes(new: Entry | NameRow, old: Entry | NameRow | None) -> bool:
    """Return whether an entry overrides another of the same name."""
    return old is None or (new.version, new.file) > (old.version, old.file)


def archive_name(digest: str, platform: str) -> str:
    """Return the ring file that holds the packages or own files with a digest for a platform."""
    return f"{ARCHIVES}{digest}/{platform}.zip"


def why_no_name(name: str) -> str:
    """Return why this cannot be a file's name, "" if it can."""
    if not name:
        return "it is empty"
    if len(name) > MAX_NAME_CHARS:
        return f"it is longer than {MAX_NAME_CHARS} characters"
    if not is_plain(name):
        return "it contains control or invisible characters"
    if any(character in name for character in "*?["):
        return "it contains a wildcard: *, ? or ["
    if any(part in ("", ".", "..") for part in name.split("/")):
        return "its parts, between /, must not be empty, . or .."
    return ""


@dataclass(frozen=True, slots=True)
class _Claim:
    """A put's reservation of a name. The put was sent `version` and may write the next one."""

    put: str
    until: float
    version: int
    may_have_written: bool = False  # the put has claimed before, perhaps through another coordinator


class Catalogue:
    """One peer's entries and claims.

    Args:
        entries: The catalogue starts with these stored entries.
    """

    def __init__(self, entries: Iterable[Entry] = ()) -> None:
        self._entries: dict[str, Entry] = {}
        self._files: dict[str, dict[str, Entry]] = {}  # the loser of a conflict has two names for a while
        # For each output that stands: its files in order, and None for the other names that it hides.
        self._outputs: dict[str, dict[str, Entry | None]] = {}
        self._packs: dict[str, int] = {}  # see `named_in`
        self._expires_at_s = inf  # no entry has to be hidden or forgotten before this time
        self._claims: dict[str, _Claim] = {}
        self._over: set[str] = set()
        self._state = 0
        self._wall_s = 0.0
        self._sorted: list[str] | None = None
        for entry in entries:
            self.learn(entry)

    # -- entries ---------------------------------------------------------------------------------------

    def get(self, name: str) -> Entry | None:
        """Return a name's entry; None if it is unknown, removed or expired."""
        entry = self._entries.get(name)
        return entry if entry is not None and self._stands(entry) else None

    def file(self, name: str) -> Entry | None:
        """Return the file that users see under a name: a plain one, or a part of an output."""
        if (output := self.owner(name)) is not None:
            return self._outputs[output.name].get(name)
        return None if name in self._outputs else self.get(name)

    def owner(self, name: str) -> Entry | None:
        """Return the output that owns a name."""
        directory, _, last = name.rpartition("/")
        if "=" in directory:
            for outer in sorted(outputs_around(directory)):
                if name in self._outputs.get(outer, ()):
                    return self._entries[outer]
        owned = self._outputs.get(directory)
        return (
            self._entries[directory] if owned is not None and (name in owned or is_job_file(last)) else None
        )

    def outputs_above(self, name: str) -> tuple[int, ...]:
        """Return the versions of the outputs that contain a name."""
        return tuple([self._entries[one].version for one in above(name) if one in self._outputs])

    def files(self, prefix: str = "", after: str = "") -> Iterator[Entry]:
        """Like `entries`, for the files that users see."""
        plain = (one for one in self.entries(prefix, after) if not (one.output or self.owner(one.name)))
        listed = [
            (one for one in self._parts_of(name) if one.name > after and one.name.startswith(prefix))
            for name in self._outputs
            if (name.startswith(prefix) or prefix.startswith(f"{name}/")) and after < f"{name}0"  # "/" + 1
        ]
        return heapq.merge(plain, *listed, key=lambda one: one.name)

    def _parts_of(self, output: str) -> Iterator[Entry]:
        parts = filter(None, self._outputs[output].values())
        return (one for one in parts if self.file(one.name) is one) if "=" in output else parts

    def is_folder_of_output(self, name: str) -> bool:
        """Return whether an output around a name has parts below it."""
        around = (self._outputs.get(outer, {}).values() for outer in outputs_around(name))
        return any(one and one.name.startswith(f"{name}/") for parts in around for one in parts)

    def known(self, name: str) -> Entry | None:
        """Return a name's entry, even if it is a removal or has expired."""
        return self._entries.get(name)

    def of_file(self, file: str) -> Entry | None:
        """Return the entry by which a file has a name. For a pack, that of one of its files."""
        if named := self._packs.get(file):
            file = packed_id(file, named.bit_length() - 1)
        return next(iter(self._files.get(file, {}).values()), None)

    def named_in(self, pack: str) -> int:
        """Return the bitmap of the files in a pack that have names, by index."""
        return self._packs.get(pack, 0)

    def hidden(self) -> Iterator[tuple[Entry, Entry]]:
        """Yield each entry whose name an output owns, with that output."""
        for name in sorted(self._outputs):
            output = self._entries[name]
            yield from ((one, output) for one in self.entries(f"{name}/") if self.owner(one.name) is output)

    def learn(self, entry: Entry, wall_s: float = 0.0) -> bool:
        """Add an entry, hiding it if it has expired at `wall_s`; return False if it is not newer."""
        old = self._entries.get(entry.name)
        if not supersedes(entry, old):
            return False
        if old is not None:
            self._leave(old)
        elif self._sorted is not None:
            insort(self._sorted, entry.name)
        self._entries[entry.name] = entry
        self._state ^= _mark(entry)
        self._show(entry)
        if _is_over(entry, wall_s):
            self._hide(entry)
        return True

    def expire(self, wall_s: float, *, forgets: bool = True) -> list[Entry]:
        """Hide expired entries. If it `forgets`, drop and return those that need not be remembered."""
        if wall_s < self._wall_s:  # the clock was corrected
            for entry in [one for one in self._entries.values() if not _is_over(one, wall_s)]:
                self._show(entry)
        self._wall_s = wall_s
        if wall_s < self._expires_at_s:
            return []
        over = [one for one in self._entries.values() if _is_over(one, wall_s)]
        forgotten = [one for one in over if forgets and is_forgotten(one, wall_s)]
        for entry in over:
            self._hide(entry)
        for entry in forgotten:
            self.forget(entry.name)
        self._expires_at_s = min((_next_change_s(one, wall_s) for one in self._entries.values()), default=inf)
        return forgotten

    def forget(self, name: str) -> None:
        """Drop a known name without a trace."""
        self._leave(self._entries.pop(name))
        self._sorted = None

    def entries(self, prefix: str = "", after: str = "") -> Iterator[Entry]:
        """Yield the entries whose names start with `prefix` and sort after `after`, in order."""
        names = self._names()
        for at in range(max(bisect_left(names, prefix), bisect_right(names, after)), len(names)):
            name = names[at]
            if not name.startswith(prefix):
                return
            entry = self._entries[name]
            if self._stands(entry):
                yield entry

    def near(self, name: str) -> str:
        """Return a name that may have been meant, or ""."""
        import difflib

        names = self._names()
        at = bisect_left(names, name)
        first = max(0, at - MAX_NEAR // 2)
        beside = names[first : first + MAX_NEAR]
        # Neighbouring names share a prefix, so compare their ends.
        ends = {known[-NEAR_CHARS:]: known for known in beside if self._stands(self._entries[known])}
        found = difflib.get_close_matches(name[-NEAR_CHARS:], list(ends), n=1)
        return ends[found[0]] if found else ""

    # -- comparing -------------------------------------------------------------------------------------

    @property
    def state(self) -> bytes:
        """Sixteen bytes that are equal at two peers when they know the same entries."""
        return self._state.to_bytes(16, "big")

    @property
    def count(self) -> int:
        """The number of entries, including removals."""
        return len(self._entries)

    def rows(self, after: str, count: int) -> list[NameRow]:
        """Return summaries of the first `count` entries after the name `after`."""
        first = bisect_right(self._names(), after)
        return [self._entries[name].row for name in self._names()[first : first + count]]

    def knows_below(self, prefix: str) -> bool:
        """Return whether any entry's name starts with `prefix`, even a removal's."""
        names = self._names()
        at = bisect_left(names, prefix)
        return at < len(names) and names[at].startswith(prefix)

    def between(self, after: str, last: str) -> list[Entry]:
        """Return all entries for the names in (`after`, `last`]; "" is unbounded."""
        names = self._names()
        end = bisect_right(names, last) if last else len(names)
        return [self._entries[name] for name in names[bisect_right(names, after) : end]]

    def compare(self, rows: Iterable[NameRow], after: str, last: str) -> tuple[list[Entry], list[str]]:
        """Compare our entries with another peer's rows for the names in (`after`, `last`]; "" is unbounded.

        Returns:
            Entries that it lacks, and names of which it has a better entry.
        """
        theirs = {row.name: row for row in rows}
        better = [entry for entry in self.between(after, last) if supersedes(entry, theirs.get(entry.name))]
        wanted = [row.name for row in theirs.values() if supersedes(row, self._entries.get(row.name))]
        return better, wanted

    # -- claims ----------------------------------------------------------------------------------------

    def claim(
        self, name: str, put: str, now: float, *, replaces: bool, least_version: int = 0
    ) -> tuple[FileReason, int]:
        """Reserve a name for one put, for `CLAIM_S`.

        Args:
            put: A put with the same id may claim again.
            replaces: The put may replace an existing file.
            least_version: Other peers know this version already.

        Returns:
            (NONE, the version that is known) if granted; EXISTS, BUSY or FULL if not.
        """
        known = self._entries.get(name)
        version = max(least_version, known.version if known is not None else 0)
        claim = self._claims.get(name)
        if claim is not None:
            free_version = claim.version if claim.put == put else claim.version + 1
            version = max(version, free_version)
        if known is not None and known.file == put and least_version < known.version:
            return FileReason.NONE, known.version - 1  # the put repeats its claim; its entry is written
        if claim is not None and claim.put != put and claim.until > now:
            return FileReason.BUSY, version
        if known is not None and self._stands(known) and not replaces and known.file != put:
            return FileReason.EXISTS, version
        if claim is None and len(self._claims) >= MAX_CLAIMS:
            over = next((other for other, held in self._claims.items() if held.until <= now), None)
            if over is None:
                return FileReason.FULL, version
            del self._claims[over]
        self._claims[name] = _Claim(put, now + CLAIM_S, version, self.is_claimed_by(name, put))
        return FileReason.NONE, version

    def restore_claim(self, name: str, put: str, version: int, now: float) -> None:
        """Restore a claim that this peer granted before its restart."""
        known = self._entries.get(name)
        if known is None or known.version <= version:
            self._claims[name] = _Claim(put, now + CLAIM_S if put else -inf, version, may_have_written=True)

    def is_claimed_by(self, name: str, put: str) -> bool:
        """Return whether a put holds the latest claim on a name, even an expired one."""
        claim = self._claims.get(name)
        return claim is not None and claim.put == put

    def unclaim(self, name: str, put: str) -> None:
        """Release a put's claim, but keep the version that an earlier, interrupted put may have written."""
        claim = self._claims.get(name)
        known = self._entries.get(name)
        if claim is None or claim.put != put:
            return
        written = claim.version + claim.may_have_written
        if written > (known.version if known is not None else 0):
            self._claims[name] = _Claim("", -inf, written - 1)
        else:
            del self._claims[name]

    def end_claim(self, name: str, put: str, *, has_failed: bool) -> None:
        """Drop a put's claim if a later entry is known. If saving that has failed, let the claim expire."""
        claim = self._claims.get(name)
        known = self._entries.get(name)
        if claim is None or claim.put != put:
            return
        if known is not None and known.version > claim.version:
            del self._claims[name]
        elif has_failed:
            self._claims[name] = replace(claim, until=-inf)

    def claims(self, now: float) -> Iterator[tuple[str, str, int]]:
        """Yield (name, put, version) for each claim; the put is "" if only the version still matters."""
        for name, claim in self._claims.items():
            yield name, claim.put if claim.until > now else "", claim.version

    def undecided(self, since: float) -> Iterator[str]:
        """Yield the names that were claimed at `since` or later, by puts whose entries have not come."""
        for name, claim in self._claims.items():
            known = self._entries.get(name)
            if claim.until > since and (known is None or known.version <= claim.version):
                yield name

    def drop_claims(self, now: float) -> None:
        """Drop each expired claim once an entry with a version above the claim's is known."""
        for name, claim in list(self._claims.items()):
            known = self._entries.get(name)
            if claim.until <= now and known is not None and known.version > claim.version:
                del self._claims[name]

    # -- inside ----------------------------------------------------------------------------------------

    def _stands(self, entry: Entry) -> bool:
        return not entry.is_removal and entry.name not in self._over

    def _leave(self, entry: Entry) -> None:
        self._state ^= _mark(entry)
        self._hide(entry)
        self._over.discard(entry.name)

    def _hide(self, entry: Entry) -> None:
        self._over.add(entry.name)
        for file in filter(None, self._outputs.pop(entry.name, {entry.name: entry}).values()):
            names = self._files.get(file.file, {})
            if names.pop(entry.name, None) is not None and not names:
                del self._files[file.file]
                self._mark_in_pack(file, is_named=False)

    def _show(self, entry: Entry) -> None:
        self._over.discard(entry.name)
        self._expires_at_s = min(self._expires_at_s, entry.expires_at_s or inf)
        files = files_of(entry)
        for file in files:
            self._files.setdefault(file.file, {})[entry.name] = file
            self._mark_in_pack(file, is_named=file.size_bytes > 0)  # no pack holds an empty file
        if entry.output is not None:
            owned: dict[str, Entry | None] = {file.name: file for file in files}
            self._outputs[entry.name] = owned
            for last in entry.output.hides:
                owned.setdefault(f"{entry.name}/{last}", None)

    def _mark_in_pack(self, file: Entry, *, is_named: bool) -> None:
        if not (index := index_of(file.file)):
            return
        pack = pack_of(file.file)
        others = self._packs.pop(pack, 0) & ~(1 << index)
        if named := others | is_named << index:
            self._packs[pack] = named

    def _names(self) -> list[str]:
        if self._sorted is None:
            self._sorted = sorted(self._entries)
        return self._sorted


def is_forgotten(entry: Entry, wall_s: float) -> bool:
    """Return whether an entry expired long enough ago to be dropped."""
    kept_s = 0.0 if entry.is_removal else REMOVAL_KEPT_S  # a removal's expiry already includes it
    return 0 < entry.expires_at_s <= wall_s - kept_s


def _next_change_s(entry: Entry, wall_s: float) -> float:
    """Return when an entry is to be hidden, or else forgotten."""
    if entry.expires_at_s <= 0:
        return inf
    is_remembered = _is_over(entry, wall_s) and not entry.is_removal
    return entry.expires_at_s + (REMOVAL_KEPT_S if is_remembered else 0.0)


def _is_over(entry: Entry, wall_s: float) -> bool:
    return 0 < entry.expires_at_s <= wall_s


def _mark(entry: Entry) -> int:
    """Hash an entry. The XOR of these hashes is the digest of a catalogue."""
    text = f"{entry.version} {entry.file} {entry.name}".encode()
    return int.from_bytes(blake2b(text, digest_size=16, person=b"ringreduce.name").digest(), "big")
