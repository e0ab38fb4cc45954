"""Gives a full copy of the read-only paths to the peers that cannot mount them.

The copy has a manifest of its own, and travels as entries of the share's generations. Such a peer's
`Generation` is held back until a round of that manifest has begun after it. So its copy is as new as the
submit, and neither the script nor the other peers wait for the upload.

This module starts a thread.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection
from concurrent.futures import CancelledError
from dataclasses import dataclass, field

from msgspec.structs import replace

from mapreduce.errors import RingreduceError
from mapreduce.system.changes.contents import FileChanged
from mapreduce.system.plain_text import size_text, some_of
from mapreduce.system.resting_threads import RestingThread
from mapreduce.system.sharing.readonly_paths import all_as_shared
from p2p.client.blobs.planning import Blob
from p2p.errors import BlocksVanished, NoPeerReached, RingFull
from p2p.extensions.calls.peer.obstacles import sendable
from p2p.extensions.shares.client.arrivals import Destination
from p2p.extensions.shares.client.manifest import Manifest
from p2p.messages import shares as q
from p2p.messages.readonly import NeedsCopy

RETRIES = 200  # of a round whose files change, or whose peers are lost
RETRY_PAUSE_S = 0.05


@dataclass(slots=True, eq=False)
class _Copy:
    site: int
    peer: str
    need: NeedsCopy
    held: list[q.Entries | q.Generation] = field(default_factory=list)
    free_bytes: int | None = None
    has_manifest: bool = False
    problem: str = ""  # why the peer is left out

    @property
    def is_due(self) -> bool:
        return self.free_bytes is not None and any(isinstance(one, q.Generation) for one in self.held)


class FullCopies:
    """The full copies that one share sends to peers which cannot mount. Any thread may use it."""

    def __init__(
        self,
        destination: Destination,
        send: Callable[[int, q.ToFolder], None],
        upload: Callable[[list[Blob]], None],
    ) -> None:
        self._destination = destination
        self._shared = destination.shared
        self._send = send
        self._upload = upload
        self._copies: dict[int, _Copy] = {}
        self._spoilt: set[str] = set()
        self._lost_blobs: set[str] = set()
        self._changed = threading.Condition()  # guards the last three
        self._manifest: Manifest | None = None
        self._in_round = threading.Lock()  # guards the manifest
        self._stop = threading.Event()
        self.thread = RestingThread("ringreduce-readonly", self._serve)
        self.thread.start()

    def __contains__(self, site: int) -> bool:
        return site in self._copies

    def add(self, site: int, peer: str, need: NeedsCopy) -> None:
        """Begin a peer's copy. It waits for `note_room`, and for a generation."""
        with self._changed:
            self._copies[site] = _Copy(site, peer, need)
        self._send(site, q.AskRoom())

    def note_room(self, site: int, free_bytes: int) -> None:
        """Take a peer's `Room`."""
        with self._changed:
            if copy := self._copies.get(site):
                copy.free_bytes = free_bytes
                self._changed.notify()

    def repeat(self, spoilt: Collection[str] = (), lost_blobs: Collection[str] = ()) -> None:
        """Send paths again that a peer has changed, and those in blobs that no peer has."""
        with self._changed:
            self._spoilt.update(spoilt)
            self._lost_blobs.update(lost_blobs)

    def pass_on(self, site: int, message: q.Entries | q.Generation) -> None:
        """Send a part of a generation, together with the copy's changes."""
        with self._changed:
            if copy := self._copies.get(site):
                copy.held.append(message)
                self._changed.notify()

    def lose(self, site: int) -> None:
        """Forget a peer."""
        with self._changed:
            self._copies.pop(site, None)

    def is_quiet(self) -> bool:
        """Return whether the copies are surely up to date."""
        if all(copy.problem for copy in list(self._copies.values())):
            return True
        if self._spoilt or not self._in_round.acquire(blocking=False):
            return False
        try:
            return self._manifest is not None and self._manifest.is_quiet()
        finally:
            self._in_round.release()

    def distrust_events(self) -> None:
        """See `Manifest.distrust_events`."""
        with self._in_round:
            if self._manifest is not None:
                self._manifest.distrust_events()

    def close(self) -> None:
        """Stop sending."""
        self._stop.set()
        with self._changed:
            self._changed.notify()
        self.thread.join()
        if self._manifest is not None:
            self._manifest.close()

    def _serve(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(
                    lambda: self._stop.is_set() or any(copy.is_due for copy in self._copies.values())
                )
                due = {copy: len(copy.held) for copy in self._copies.values() if copy.is_due}
            try:
                with self._in_round:
                    problem = self._send_changes(list(due))
            except CancelledError:
                return
            for copy, count in due.items():
                self._release(copy, count, copy.problem or problem)

    def _send_changes(self, due: list[_Copy]) -> str:
        """Return why they cannot be sent, if so."""
        retries_left = RETRIES
        while not self._stop.is_set():
            try:
                self._round(due)
            except RingFull as error:
                for copy in due:
                    self._leave_out(copy, f"a copy does not fit: {error}")
            except CancelledError:
                raise
            except Exception as error:  # work would wait for ever
                may_pass = isinstance(error, FileChanged | FileNotFoundError | BlocksVanished | NoPeerReached)
                if may_pass and retries_left:
                    retries_left -= 1
                    self._stop.wait(RETRY_PAUSE_S)
                    continue
                reason = str(error) if isinstance(error, RingreduceError | OSError) else repr(error)
                self._destination.failures.add(f"cannot copy the read-only paths: {reason}")
                return sendable(f"cannot copy the read-only paths: {reason}")
            return ""
        raise CancelledError

    def _round(self, due: list[_Copy]) -> None:
        if all(copy.problem for copy in due):
            return
        self._manifest = manifest = self._manifest or self._new_manifest()
        with self._changed:
            manifest.repeat(dict.fromkeys(self._spoilt, 0), self._lost_blobs)
            self._spoilt = set()
            self._lost_blobs = set()
        manifest.notice()
        found = {path: entry for path, entry in manifest.look().items() if self._shared.is_readonly(path)}
        if new := [copy for copy in due if not copy.has_manifest and not copy.problem]:
            size_bytes = sum(entry.size_bytes for entry in (manifest.entries | found).values())
            for copy in new:
                self._admit(copy, size_bytes)
        if all(copy.problem for copy in due):
            return
        delta = manifest.plan(found)
        if delta.blobs:
            self._upload(delta.blobs)
        for copy in list(self._copies.values()):  # entries take effect only with their generation
            if not copy.problem and (copy.has_manifest or copy in due):
                entries = tuple(
                    (delta.entries if copy.has_manifest else manifest.entries | delta.entries).values()
                )
                for start in range(0, len(entries), q.MAX_ENTRIES):
                    self._send(copy.site, q.Entries(entries[start : start + q.MAX_ENTRIES]))
                copy.has_manifest = True
        manifest.apply(delta)

    def _new_manifest(self) -> Manifest:
        """It covers the shared paths too, since links may lead there."""
        return Manifest(all_as_shared(self._shared), self._destination.warn, self._is_from_peer)

    def _is_from_peer(self, path: str, state: str) -> bool:
        with self._destination.lock:
            return self._destination.ledger.is_from_peer(path, state)

    def _admit(self, copy: _Copy, size_bytes: int) -> None:
        free_bytes = copy.free_bytes or 0
        size = size_text(size_bytes)
        if size_bytes > free_bytes:
            self._leave_out(copy, f"a copy needs {size}, and it has room for {size_text(free_bytes)}")
        else:
            self._tell_of(copy, f"it gets a full copy of {size}")

    def _leave_out(self, copy: _Copy, reason: str) -> None:
        if not copy.problem:
            copy.problem = sendable(f"it cannot mount read-only paths ({copy.need.reason}); {reason}")
            self._tell_of(copy, f"it is left out: {reason}", kind="left out")

    def _tell_of(self, copy: _Copy, outcome: str, kind: str = "copy") -> None:
        paths = some_of(self._shared.given_readonly)
        remedy = f"; remedy: {copy.need.remedy}" if copy.need.remedy else ""
        text = f"{copy.peer} cannot mount {paths} ({copy.need.reason}), so {outcome}{remedy}"
        self._destination.warn(f"{kind} {copy.peer}", text)

    def _release(self, copy: _Copy, count: int, problem: str) -> None:
        with self._changed:
            released = copy.held[:count]
            del copy.held[:count]
        for message in released:
            if isinstance(message, q.Generation):
                self._send(copy.site, replace(message, problem=message.problem or problem))
            elif not copy.problem:
                self._send(copy.site, message)
