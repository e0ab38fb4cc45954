"""Stands between a share's channels and its `Folders`, and takes all that concerns read-only paths.

==========  ====================================  ============================================================
a peer      has sent                              its generations
==========  ====================================  ============================================================
undecided   neither `Mounted` nor `NeedsCopy`     wait here
mounts      `Mounted`                             pass; `server` answers its questions
copies      `NeedsCopy`                           pass through the section "copies"
==========  ====================================  ============================================================

A change of a read-only path never reaches the `Folders`, so nothing can store it. It fails the work instead.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Collection, Iterable
from concurrent.futures import CancelledError
from dataclasses import dataclass, field

from msgspec.structs import replace

from mapreduce.errors import RingreduceError, ShareFailed
from mapreduce.reports.report.waits import Wait
from mapreduce.system.changes.contents import FileChanged
from mapreduce.system.next_command import Options
from mapreduce.system.plain_text import size_text, some_of
from mapreduce.system.resting_threads import RestingThread
from mapreduce.system.sharing.link_waits import link_waits, waits_text
from mapreduce.system.sharing.paths import SharedPaths, how_to_share, is_below, is_bytecode
from mapreduce.system.sharing.readonly_paths import all_as_shared
from p2p.client.blobs.planning import Blob
from p2p.errors import BlocksVanished, NoPeerReached, RingFull
from p2p.extensions.calls.peer.obstacles import sendable
from p2p.extensions.shares.client.arrivals import Destination
from p2p.extensions.shares.client.exchange import ShareListener
from p2p.extensions.shares.client.manifest import Manifest
from p2p.extensions.shares.client.readonly.server import Server, unreadable
from p2p.messages import readonly as r
from p2p.messages import shares as q
from p2p.messages.readonly import NeedsCopy

_OF_SQLITE = ("-wal", "-shm", "-journal", ".db", ".sqlite", ".sqlite3")


@dataclass(slots=True)
class _Reader:
    peer: str
    held: list[q.Entries | q.Generation] | None = field(default_factory=list)  # None once it has decided
    batches: list[int] = field(default_factory=list)  # of the harvest under way
    waiting_workers: int = 0


class _LinkWait(Wait):
    def __str__(self) -> str:
        return waits_text("this machine")


class Readers:
    """The `ShareListener` of a share with read-only paths. Set `folders` before the channels open.

    Raises:
        ShareFailed: a path does not exist.
    """

    folders: ShareListener

    def __init__(
        self,
        destination: Destination,
        send: Callable[[int, q.ToFolder], None],
        upload: Callable[[list[Blob]], None],
    ) -> None:
        _check_existence(destination.shared)
        self._destination = destination
        self._shared = destination.shared
        self._mounted_folders = _named_folders(self._shared)
        self._send = send
        self._server = Server(destination, send)
        self._copies = FullCopies(destination, send, upload)
        self._readers: dict[int, _Reader] = {}
        self._ordering = threading.Lock()  # of each peer's generations
        self._wait = _LinkWait("")

    @property
    def has_events(self) -> bool:
        """See `Server.has_events`."""
        return self._server.has_events

    @property
    def threads(self) -> list[RestingThread]:
        """Those that it has started."""
        return [*self._server.threads, self._copies.thread]

    def resume(self) -> bool:
        """Have the next `notice` look at all that peers know. Return whether their mounts still fit.

        Raises:
            ShareFailed: a path does not exist.
        """
        _check_existence(self._shared)
        self._server.distrust_events()
        self._copies.distrust_events()
        return _named_folders(self._shared) == self._mounted_folders

    def is_quiet(self) -> bool:
        """Return whether `notice` would surely return False."""
        return self._server.is_quiet() and self._copies.is_quiet()

    def notice(self) -> bool:
        """Return whether work must wait for a new generation to see the paths as they are now."""
        return self._server.withdraw_changed() or not self._copies.is_quiet()

    def send(self, site: int, message: q.ToFolder) -> None:
        """Send a message of the `folders`."""
        with self._ordering:
            self._route(site, message)

    def open(self, site: int, node: str) -> None:
        """See `ShareListener.open`."""
        self._readers[site] = _Reader(f"peer {node}")
        self.folders.open(site, node)

    def receive(self, site: int, message: q.FromFolder) -> None:
        """See `ShareListener.receive`."""
        reader = self._readers[site]
        match message:
            case r.AskName() | r.AskListing() | r.AskBlocks():
                self._server.ask(site, message)
            case r.Mounted() | r.NeedsCopy():
                self._decide(site, reader, message)
            case r.WriteRefused():
                self._fail_write(reader, os.fsdecode(message.path), message.batches)
            case r.ReadFailed():
                path = os.fsdecode(message.path)
                text = f"{reader.peer} cannot read {self._shared.shown(path)}: {message.reason}"
                self._destination.failures.add(text, message.batches, unreadable(path), stops_jobs=True)
            case r.ReadsWaiting():
                reader.waiting_workers = message.count
                self._show_waits()
            case _:
                self._overhear(site, reader, message)
                if not self._refuses(reader, message):
                    self.folders.receive(site, message)

    def lose(self, site: int) -> None:
        """See `ShareListener.lose`."""
        self._server.lose(site)
        self._copies.lose(site)
        del self._readers[site]
        self._show_waits()
        self.folders.lose(site)

    def note_outage(self, has_begun: bool, /) -> None:
        """See `ShareListener.note_outage`."""
        self.folders.note_outage(has_begun)

    def break_down(self, error: Exception) -> None:
        """See `ShareListener.break_down`."""
        self.folders.break_down(error)

    def close(self) -> None:
        """Stop serving."""
        self._readers.clear()
        self._show_waits()
        self._copies.close()
        self._server.close()

    def _route(self, site: int, message: q.ToFolder) -> None:
        reader = self._readers.get(site)
        if reader is None or not isinstance(message, q.Entries | q.Generation):
            self._send(site, message)
        elif reader.held is not None:
            reader.held.append(message)
        elif site in self._copies:
            self._copies.pass_on(site, message)
        else:
            self._send(site, message)

    def _decide(self, site: int, reader: _Reader, way: r.Mounted | r.NeedsCopy) -> None:
        with self._ordering:
            if isinstance(way, r.NeedsCopy):
                self._copies.add(site, reader.peer, way)
            held = reader.held or []
            reader.held = None
            for message in held:
                self._route(site, message)

    def _overhear(self, site: int, reader: _Reader, message: q.FromFolder) -> None:
        match message:
            case q.Room():
                self._copies.note_room(site, message.free_bytes)
            case q.UpdateFailed():
                self._copies.repeat(lost_blobs=message.lost_blobs)
            case q.HarvestBegan():
                reader.batches += (writer.batch for writer in message.writers if writer.batch is not None)
            case q.Harvested():
                reader.batches = []

    def _refuses(self, reader: _Reader, change: q.FromFolder) -> bool:
        """Fail the work if a change concerns a read-only path. A file's data is dropped without its head."""
        paths = [path for path in map(os.fsdecode, _paths_of(change)) if self._is_fixed(path, change)]
        self._copies.repeat(spoilt=[path for path in paths if not is_bytecode(path)])
        for path in paths:
            if not is_bytecode(path):
                self._fail_write(reader, path, reader.batches)
        return bool(paths)

    def _is_fixed(self, path: str, change: q.FromFolder) -> bool:
        takes_content = isinstance(change, q.FolderEnded | q.PathDeleted)
        holds_one = any(is_below(named, path) for named in self._shared.readonly)
        return self._shared.is_readonly(path) or (takes_content and holds_one)

    def _fail_write(self, reader: _Reader, path: str, batches: Iterable[int]) -> None:
        shown = self._shared.shown(path)
        top = next(named for named in self._shared.readonly if is_below(path, named) or is_below(named, path))
        folder = os.path.dirname(path)
        while is_below(folder, top) and not os.path.isdir(self._shared.location(folder)):
            folder = os.path.dirname(folder)
        if is_below(folder, top) and folder != top:
            options = Options(share=(self._shared.shown(folder),))
            of_one = how_to_share(options.share)
            advice = f"{of_one}; if work writes all over {self._shared.shown(top)}, share that instead"
        else:
            options = Options(share=(self._shared.shown(top),))
            of_all = how_to_share(options.share)
            advice = f"write into a shared folder; or, in place of readonly, {of_all}"
        if path.endswith(_OF_SQLITE):
            advice = f'SQLite only reads with connect("file:PATH?immutable=1", uri=True); else {advice}'
        elif os.path.isfile(self._shared.location(path)):
            advice = f'open it only for reading, as with np.memmap(…, mode="r"); else {advice}'
        text = f"on {reader.peer}, work has tried to change {shown}, which is read-only: {advice}"
        self._destination.failures.add(text, batches, cause=("read-only", folder), options=options)

    def _show_waits(self) -> None:
        count = sum(reader.waiting_workers for reader in self._readers.values())
        if count:
            link_waits[self] = count, lambda: self._server.sent_bytes
            self._wait.begin()
        else:
            link_waits.pop(self, None)
            self._wait.end()


def _paths_of(change: q.FromFolder) -> tuple[bytes, ...]:
    match change:
        case q.FileBegan() | q.LinkMade() | q.FolderMade() | q.PathDeleted() | q.PathStranded():
            return (change.path,)
        case q.FileMoved():
            return change.source, change.header.path
        case q.FolderEnded():
            return (change.path, change.moved_to) if change.moved_to else (change.path,)
        case _:
            return ()


def _named_folders(shared: SharedPaths) -> set[str]:
    return {path for path in shared.readonly if os.path.isdir(shared.location(path))}


def _check_existence(shared: SharedPaths) -> None:
    for path in shared.readonly:
        if not os.path.isdir(shared.location(path)) and not os.path.isfile(shared.location(path)):
            raise ShareFailed(f"readonly: {shared.shown(path)} is no file or folder")
    for hole in shared.holes:
        location = shared.location(hole)
        if not os.path.isdir(location) or os.path.islink(location):
            raise ShareFailed(
                f"share: {shared.shown(hole)} is in a read-only folder, so it must be a folder that exists "
                "before the first call"
            )


# -- copies ---------------------------------------------------------------------------------------------
#
# Gives a full copy of the read-only paths to the peers that cannot mount them.
#
# The copy has a manifest of its own, and travels as entries of the share's generations. Such a peer's
# `Generation` is held back until a round of that manifest has begun after it. So its copy is as new as the
# submit, and neither the script nor the other peers wait for the upload.
#
# This section starts a thread.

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
