"""Writes a peer's name claims and catalogue entries to disk in batches.

A *claim* reserves a file name for one put, and an *entry* says which file has the name
(`p2p.files.catalogue`). Both come from the put's *coordinator*, the peer that names the file for a client.

A `put` of many files names many at a time, and syncing ten files takes hardly longer than the few
milliseconds for one. So the coordinators' messages from one turn of the loop are written together and
answered when all are on disk. Names are independent, so order matters only between messages about the same
name; the later one waits for the next batch.

On a full disk both use the reserve (`p2p.storage.reserve`), or no file could be removed to free space.

Writes entries and claims to disk.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import InitVar, dataclass, field
from functools import partial
from typing import Final

from msgspec.structs import replace

from mapreduce.errors import Cause
from mapreduce.system.durable import sync, sync_directory, write_durably
from membership.bounds import NodeId
from p2p.core.context import Context
from p2p.files import history
from p2p.files.catalogue import REMOVAL_KEPT_S, Catalogue, is_forgotten, supersedes
from p2p.files.name_bundles import send_bundled
from p2p.files.name_files import NameFiles
from p2p.files.outputs import files_of
from p2p.messages import file_upkeep as u
from p2p.messages.entries import Entry
from p2p.reasons import FileReason
from p2p.storage.reserve import DiskReserve, is_disk_full

CLAIMS: Final = "claims"

ToWrite = u.ClaimName | u.KeepName


@dataclass(eq=False, repr=False)
class NameWriting:
    """Applies claims and entries to a peer's catalogue and its disk.

    Args:
        names: It stores the entries on disk. With None nothing is written.
        on_news: It is called with the files that have been named.
        is_outdated: It tells whether the ring has replaced or removed one of our entries and forgotten that.
        reserve: It makes room on a full disk. The default one is empty.

    Attributes:
        error: It says why the last entries could not be saved, and is "" if they were saved.
    """

    _context: Context
    _catalogue: Catalogue
    _names: NameFiles | None
    _on_news: Callable[[Iterable[str]], None]
    now: InitVar[float]
    _is_outdated: Callable[[Entry], bool] = lambda _entry: False
    _reserve: DiskReserve = field(default_factory=lambda: DiskReserve("", 0))

    def __post_init__(self, now: float) -> None:
        self.error = ""
        self._claims = (
            ClaimFile(os.path.join(self._names.directory, CLAIMS)) if self._names is not None else None
        )
        if self._claims is not None:
            for name, put, version in self._claims.load():
                self._catalogue.restore_claim(name, put, version, now)
        self._tidied: list[tuple[str, str, int]] | None = None
        self._waiting: list[tuple[ToWrite, NodeId]] = []
        self._replies: list[tuple[NodeId, u.NameClaimed | u.NameKept]] = []
        self._hidden: set[str] = set()

    def __bool__(self) -> bool:
        """Tell whether `write` has something to do."""
        return bool(self._waiting)

    def take(self, message: ToWrite, sender: NodeId) -> None:
        """Queue a message for `write`."""
        self._waiting.append((message, sender))

    def write(self, now: float) -> None:
        """Write the queued messages and reply to them."""
        while self._waiting:
            batch: dict[str, tuple[ToWrite, NodeId]] = {}
            later: list[tuple[ToWrite, NodeId]] = []
            for message, sender in self._waiting:
                name = message.name if isinstance(message, u.ClaimName) else message.entry.name
                if name in batch:
                    later.append((message, sender))
                else:
                    batch[name] = message, sender
            self._waiting = later
            self._claim([(one, by) for one, by in batch.values() if isinstance(one, u.ClaimName)], now)
            self._keep([(one, by) for one, by in batch.values() if isinstance(one, u.KeepName)], now)
            self._reserve.fill()
            replies, self._replies = self._replies, []
            send_bundled(self._context, replies)

    def unclaim(self, name: str, put: str, now: float) -> None:
        """Release a put's claim."""
        self.write(now)  # its claim may still be queued
        self._catalogue.unclaim(name, put)
        self._tidied = None
        self.tidy_claims(now)

    def evict_hidden(self, now: float) -> None:
        """Treat the files that outputs hide unknowingly as conflicts.

        Each must have been hidden at the previous call too: while catalogues are compared, an output arrives
        before the removals below its name.
        """
        catalogue = self._catalogue
        until_s = self._context.clock.at(now) + REMOVAL_KEPT_S
        found = list(catalogue.hidden())
        for hidden, output in found:
            removal = history.eviction(hidden, output, catalogue.file(hidden.name), until_s)
            if removal is not None and hidden.file in self._hidden:
                self.take(u.KeepName(number=-1, entry=removal), self._context.me)
        self._hidden = {hidden.file for hidden, _ in found}

    def remove(self, *names: str) -> None:
        """Forget names on disk; see `NameFiles.remove`."""
        if self._names is not None:
            self._names.remove(*names)

    # -- claims ----------------------------------------------------------------------------------------

    def _claim(self, messages: Sequence[tuple[u.ClaimName, NodeId]], now: float) -> None:
        """Claim names here, durably; see `Catalogue.claim`."""
        answers: list[tuple[u.ClaimName, NodeId, FileReason, int]] = []
        granted: list[tuple[str, str, int]] = []
        for message, sender in messages:
            name = message.name
            put = message.put
            known = self._catalogue.known(name)
            if known is not None and history.has_replaced(known, put):
                answer = u.NameClaimed(
                    number=message.number, version=known.version, reason=FileReason.BUSY, is_replaced=True
                )
                self._replies.append((sender, answer))
                continue
            follows = message.follows
            if known is not None and known.file != put and follows is not None and follows < known.version:
                answers.append((message, sender, FileReason.EXISTS, known.version))
                continue
            is_late = known is not None and 0 < message.removes_version < known.version
            reason, version = self._catalogue.claim(
                name, put, now, replaces=message.replaces and not is_late, least_version=message.least_version
            )
            if not reason and self._catalogue.is_claimed_by(name, put):
                granted.append((name, put, version))
            answers.append((message, sender, reason, version))
        is_urgent = any(one.removes_version or self._exists(one.name) for one, _ in messages)
        is_written = self._note(granted, now, is_urgent=is_urgent)
        noted = {name for name, _, _ in granted}
        for message, sender, reason, version in answers:
            why = reason if is_written or message.name not in noted else FileReason.DISK
            earlier, is_whole = history.after(self._catalogue.known(message.name), message.put)
            answer = u.NameClaimed(
                number=message.number,
                version=version,
                reason=why,
                earlier=earlier,
                has_whole_history=is_whole,
            )
            self._replies.append((sender, answer))

    def _exists(self, name: str) -> bool:
        return self._catalogue.get(name) is not None

    def _note(self, granted: Sequence[tuple[str, str, int]], now: float, *, is_urgent: bool) -> bool:
        """Persist claims, or release them if that fails."""
        if self._claims is None or not granted:
            return True
        try:
            if self._claims.is_large:
                live = list(self._catalogue.claims(now))
                self._reserve.with_room(partial(self._claims.rewrite, live), is_urgent=is_urgent)
            self._reserve.with_room(partial(self._claims.note_all, granted), is_urgent=is_urgent)
        except OSError as error:
            shown = granted[0][0] if len(granted) == 1 else f"{len(granted)} names"
            self._context.warn(f"a claim on {shown} cannot be saved: {error.strerror or error}")
            for name, put, _ in granted:
                self._catalogue.unclaim(name, put)
            return False
        return True

    def tidy_claims(self, now: float) -> None:
        """Once no claim is live, keep only their versions on disk, so that a restart blocks no name."""
        if self._claims is None or any(put for _, put, _ in self._catalogue.claims(now)):
            return
        ended = list(self._catalogue.claims(now))
        with suppress(OSError):  # the file then holds more than it needs
            if not ended:
                self._claims.clear()
            elif ended != self._tidied:
                self._claims.rewrite(ended)
            self._tidied = ended

    # -- entries ---------------------------------------------------------------------------------------

    def _keep(self, messages: Sequence[tuple[u.KeepName, NodeId]], now: float) -> None:
        """Persist entries and report the outcome to their coordinators."""
        answers = [self._answer_to(message, now) for message, _ in messages]
        wanted = [
            message.entry for (message, _), answer in zip(messages, answers, strict=True) if not answer.reason
        ]
        known = self._catalogue.known
        wanted = [history.prevailing(one, known(one.name)) for one in wanted if self._is_news(one, now)]
        failed = self._keep_losers(wanted, now)
        failed |= self._save([entry for entry in wanted if entry.name not in failed], now)
        for (message, sender), answer in zip(messages, answers, strict=True):
            # Only now: until the entry is on disk, the claim is all that remembers its version.
            name = message.entry.name
            self._catalogue.end_claim(name, message.entry.file, has_failed=name in failed)
            if message.number >= 0:
                error = failed.get(name)
                why = answer.reason or (f"{error.strerror or error}" if error is not None else "")
                self._replies.append((sender, replace(answer, reason=why)))
        if messages:
            self.tidy_claims(now)

    def _save(self, entries: Sequence[Entry], now: float) -> dict[str, OSError]:
        """Store and learn entries; return the error for each name that failed."""
        failed = self._save_with_room(entries)
        if entries:
            self.error = next((f"{error.strerror or error}" for error in failed.values()), "")
        wall_s = self._context.clock.expires(now)
        kept = [entry for entry in entries if entry.name not in failed]
        for entry in kept:
            self._catalogue.learn(entry, wall_s)
        if kept:
            self._on_news(file.file for entry in kept for file in files_of(entry))
        return failed

    def _save_with_room(self, entries: Sequence[Entry]) -> dict[str, OSError]:
        """Save entries, and repeat those that find the disk full while the reserve has space for them."""
        failed: dict[str, OSError] = {}
        while entries and self._names is not None:
            for entry in entries:
                failed.pop(entry.name, None)
            failed |= self._names.save_all(entries)
            entries = [one for one in entries if one.name in failed and is_disk_full(failed[one.name])]
            if entries and not self._reserve.release(is_urgent=False):
                entries = [one for one in entries if one.is_removal or self._exists(one.name)]
                if entries and not self._reserve.release(is_urgent=True):
                    break
        return failed

    def _keep_losers(self, winners: Sequence[Entry], now: float) -> dict[str, OSError]:
        """Rename the files that these entries replace unknowingly; return errors by the winner's name."""
        renamed: dict[str, Entry] = {}
        for winner in winners:
            loser = self._catalogue.known(winner.name)
            text = f"conflict: {winner.name} was changed on peers that could not reach each other"
            if winner.output and not (loser and loser.output):
                below = self._catalogue.between(f"{winner.name}/", f"{winner.name}0")  # "/" + 1
                if history.undoes_removal(winner, below):
                    self._context.warn(f"{text}; a job's output overrides the removal of its earlier files")
            if loser is None or not history.are_in_conflict(winner, loser) or self._is_outdated(loser):
                continue
            if self._catalogue.get(winner.name) is not None:
                renamed[winner.name] = history.renamed(loser)
                self._context.warn(f"{text}; the earlier file is kept as {renamed[winner.name].name}")
            elif loser.is_removal and not winner.is_removal:
                self._context.warn(f"{text}; the later put overrides its removal")
        failed = self._save([entry for entry in renamed.values() if self._is_news(entry, now)], now)
        return {name: failed[entry.name] for name, entry in renamed.items() if entry.name in failed}

    def _answer_to(self, message: u.KeepName, now: float) -> u.NameKept:
        """Return the refusal of an entry that may not be written; else the answer once it is on disk."""
        kept = u.NameKept(number=message.number, cause=Cause.OTHER)
        contested = replace(kept, cause=Cause.CONTESTED)
        entry = message.entry
        known = self._catalogue.known(entry.name)
        if message.number >= 0:
            if not self._context.swim.me.status.in_ring:  # it no longer hands over blocks
                return replace(contested, reason="a peer has just left: try again")
            is_here = known is not None and known.file == entry.file
            if not is_here and not self._catalogue.is_claimed_by(entry.name, entry.file):
                return replace(contested, reason="its claim has expired: try again")
        if is_forgotten(entry, self._context.clock.expires(now)):
            return kept
        if known is not None and known.file != entry.file and supersedes(known, entry):
            return replace(kept, reason="a later one is known")
        return kept

    def _is_news(self, entry: Entry, now: float) -> bool:
        known = self._catalogue.known(entry.name)
        if known is None:
            return not is_forgotten(entry, self._context.clock.expires(now))
        return supersedes(entry, known)  # even a removal that is due to be forgotten


# -- claim file -----------------------------------------------------------------------------------------
#
# Durable storage for the name claims that this peer has granted.
#
# A grant promises that no other put gets the name for a while (`p2p.files.catalogue`), so it must survive a
# restart. Each claim is appended to one file as a line and synced before the grant is sent; a torn line was
# therefore never granted. The file is emptied when no claim is left. It is compacted when it reaches both
# `LARGE_BYTES` and twice its size after the last compaction. Claims read at start last at most another
# `CLAIM_S`. A line without a put keeps only the version of a claim that has ended.
#
# This section reads, writes and syncs a file.

LARGE_BYTES: Final = 256 << 10


class ClaimFile:
    """Claims in one file.

    Args:
        path: The file is created when the first claim is noted.
    """

    def __init__(self, path: str) -> None:
        self._path = path
        self._file: int | None = None
        self._left_bytes = 0  # after the last rewrite; avoids a rewrite per claim when many are held

    def load(self) -> list[tuple[str, str, int]]:
        """Return (name, put, version) of each claim that was noted, the latest last.

        Raises:
            OSError: the file is there and cannot be read.
        """
        try:
            with open(self._path, encoding="utf-8", errors="replace") as file:
                *lines, _torn = file.read().split("\n")
        except FileNotFoundError:
            return []
        found = []
        for line in lines:
            put, _, rest = line.partition(" ")
            version, _, name = rest.partition(" ")
            if name and version.isdecimal():
                found.append((name, put, int(version)))
        return found

    def note(self, name: str, put: str, version: int) -> None:
        """Make a claim durable.

        Raises:
            OSError: the disk is full or broken.
        """
        self.note_all([(name, put, version)])

    def note_all(self, claims: Iterable[tuple[str, str, int]]) -> None:
        """Make claims durable, all of them or none: (name, put, version).

        Raises:
            OSError: the disk is full or broken.
        """
        line = b"".join(_line(*claim) for claim in claims)
        if self._file is None:
            self._file = self._open()
        size = os.fstat(self._file).st_size
        if os.write(self._file, line) != len(line):
            os.ftruncate(self._file, size)  # half a line would spoil the next one
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), self._path)
        sync(self._file)

    @property
    def is_large(self) -> bool:
        """Whether it is time to `rewrite` it."""
        large = max(LARGE_BYTES, 2 * self._left_bytes)
        return self._file is not None and os.fstat(self._file).st_size >= large

    def rewrite(self, claims: Iterable[tuple[str, str, int]]) -> None:
        """Keep these (name, put, version) only.

        Raises:
            OSError: the disk is full or broken; all is as before.
        """
        content = b"".join(_line(*claim) for claim in claims)
        self.close()
        write_durably(self._path, content.decode())
        self._left_bytes = len(content)

    def clear(self) -> None:
        """Drop all claims. If they reappear after a power cut, some names are merely blocked briefly."""
        if self._file is not None and os.fstat(self._file).st_size:
            os.ftruncate(self._file, 0)

    def close(self) -> None:
        """Close the file."""
        if self._file is not None:
            os.close(self._file)
            self._file = None

    def _open(self) -> int:
        file = os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            os.write(file, b"\n")  # terminates a torn line from before the restart
            sync_directory(os.path.dirname(self._path))  # a failed call may have created the file
        except OSError:
            os.close(file)
            raise
        return file


def _line(name: str, put: str, version: int) -> bytes:
    return f"{put} {version} {name}\n".encode()
