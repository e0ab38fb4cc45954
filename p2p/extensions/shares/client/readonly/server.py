"""Answers the peers' questions about read-only paths, and withdraws the answers that no longer hold.

Names and blocks have a thread each, so that a listing does not wait behind a large read. Peers bound what
they leave unanswered, and thereby this machine's memory.

This module starts threads.
"""

from __future__ import annotations

import errno
import os
import threading
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from heapq import heappop, heappush
from itertools import compress
from queue import SimpleQueue

from msgspec.msgpack import encode

from mapreduce.errors import describe_os_error
from mapreduce.system.changes.stamps import Stamp, stamp_of
from mapreduce.system.next_command import Options
from mapreduce.system.resting_threads import RestingThread
from mapreduce.system.sharing.events import FolderEvents
from mapreduce.system.sharing.outside import is_system_folder
from mapreduce.system.sharing.paths import with_parents
from mapreduce.system.sharing.readonly_disk import PASS_FLAGS
from mapreduce.system.sharing.readonly_paths import how_to_read
from p2p.extensions.shares.client.arrivals import Destination
from p2p.extensions.shares.client.readonly.source import Sight, Source
from p2p.messages import readonly as r
from p2p.messages.readonly import PAGE_NODES, Node, NodeKind

MAX_STALE = 16_384  # of one message
_OF_THE_SCRIPT_TOO = (errno.EACCES, errno.EPERM, errno.ENAMETOOLONG)

_Questions = SimpleQueue[tuple[int, r.Question] | None]  # each with its site


class Server:
    """Serves the read-only paths of one share to the peers. Any thread may use it.

    Attributes:
        sent_bytes: This much file content has been sent so far.
    """

    def __init__(self, destination: Destination, send: Callable[[int, r.ToMount], None]) -> None:
        self.sent_bytes = 0
        self._source = Source(destination.shared, destination.warn)
        self._destination = destination
        self._send = send
        self._shown = Shown(self._source)
        self._sites: set[int] = set()
        self._has_withdrawn = False
        self._lock = threading.Lock()  # orders the answers about names, and their withdrawals
        self._for_names: _Questions = SimpleQueue()
        self._for_blocks: _Questions = SimpleQueue()
        # An executor would refuse work once the main thread has ended, while calls may go on.
        self.threads = [
            RestingThread("ringreduce-readonly", self._serve, one)
            for one in (self._for_names, self._for_blocks)
        ]
        for thread in self.threads:
            thread.start()

    @property
    def has_events(self) -> bool:
        """Whether this system reports changes. Otherwise `withdraw_changed` looks at all that peers know."""
        return self._shown.has_events

    def ask(self, site: int, question: r.Question) -> None:
        """Have a question answered soon."""
        self._sites.add(site)
        questions = self._for_blocks if isinstance(question, r.AskBlocks) else self._for_names
        questions.put((site, question))

    def lose(self, site: int) -> None:
        """Drop a peer's questions."""
        self._sites.discard(site)

    def is_quiet(self) -> bool:
        """Return whether `withdraw_changed` would surely return False."""
        with self._lock:
            return self._shown.is_quiet() and not self._has_withdrawn

    def withdraw_changed(self) -> bool:
        """Tell the peers what has changed. Return whether any was told anything since the last call."""
        with self._lock:
            self._shown.withdraw_changed()
            self._send_stale()
            has_withdrawn = self._has_withdrawn
            self._has_withdrawn = False
        return has_withdrawn

    def distrust_events(self) -> None:
        """See `Shown.distrust_events`."""
        with self._lock:
            self._shown.distrust_events()

    def close(self) -> None:
        """Stop answering."""
        self._sites.clear()
        self._for_names.put(None)
        self._for_blocks.put(None)
        for thread in self.threads:
            thread.join()
        with self._lock:
            self._shown.close()

    def _serve(self, questions: _Questions) -> None:
        for site, question in iter(questions.get, None):
            if site in self._sites:
                self._answer(site, question)

    def _answer(self, site: int, question: r.Question) -> None:
        try:
            if isinstance(question, r.AskBlocks):
                self._send(site, self._blocks(question))
                return
            path = self._checked(question.path)
            with self._lock:
                self._shown.withdraw_surplus()
                self._send_stale()
                if isinstance(question, r.AskName):
                    self._send(site, self._found(path, question))
                else:
                    self._send(site, self._listing(path, question))
        except Exception as error:  # a call would wait for ever
            self._refuse(site, question, error)

    def _checked(self, name: bytes) -> str:
        path = os.fsdecode(name)
        if not self._source.serves(path):
            raise OSError(errno.EINVAL, "it is outside the read-only paths")
        return path

    def _send_stale(self) -> None:
        paths = self._shown.stale
        self._has_withdrawn |= bool(paths)
        for start in range(0, len(paths), MAX_STALE):
            stale = r.Stale(tuple(map(os.fsencode, paths[start : start + MAX_STALE])))
            for site in list(self._sites):
                self._send(site, stale)
        paths.clear()

    def _found(self, path: str, question: r.AskName) -> r.Found | r.Refused:
        node = self._shown.node_at(path)
        if node is None or node.kind is not r.NodeKind.UNSERVED:
            return r.Found(question.number, node)
        shared = self._source.shared
        target = os.path.realpath(shared.location(path))
        options = Options() if is_system_folder(target) else Options(readonly=(target,))
        remedy = how_to_read(options.readonly) if options else "copy its target into the folder"
        self._destination.failures.add(
            f"{shared.shown(path)} leads out of the read-only paths, to {target}; {remedy}, or add the link "
            "to exclude",
            cause=unreadable(path),
            options=options,
        )
        return r.Refused(question.number)

    def _listing(self, path: str, question: r.AskListing) -> r.Listing:
        nodes, is_last = self._shown.page(path, question.after, question.most)
        digest = blake2b(encode((nodes, is_last)), digest_size=r.VERSION_BYTES).digest()
        return r.Listing(question.number, None if digest == question.known else tuple(nodes), is_last, digest)

    def _blocks(self, question: r.AskBlocks) -> r.Blocks:
        paths = [self._checked(one.path) for one in question.wanted]
        tops = self._source.shared.readonly
        with self._lock:
            folders = {os.path.dirname(path) for path in paths if path not in tops}
            found = set(filter(self._finds, folders))
        is_found = [path in tops or os.path.dirname(path) in found for path in paths]
        results = iter(self._source.read(list(compress(question.wanted, is_found)), self._begin_reading))
        parts: list[bytes | r.Unread] = []
        changed = []
        cleared = []
        for wanted, path, may_read in zip(question.wanted, paths, is_found, strict=True):
            result = next(results) if may_read else None
            if result is None:
                changed.append(path)
                parts += [r.Unread(is_changed=True)] * wanted.count
            elif isinstance(result, OSError):
                parts += [r.Unread(errno_name=self._errno_name(path, result))] * wanted.count
            else:
                parts += result.blocks
                self.sent_bytes += sum(map(len, result.blocks))
                if result.has_no_writer:
                    cleared.append(path)
        with self._lock:
            self._shown.end_reading(set(cleared).difference(changed))
            if changed:
                self._shown.withdraw_changed()
                self._send_stale()
        return r.Blocks(question.number, tuple(parts))

    def _begin_reading(self, paths: list[str]) -> None:
        with self._lock:
            self._shown.begin_reading(paths)

    def _finds(self, folder: str) -> bool:
        try:
            return self._shown.finds(folder)
        except PermissionError:  # a peer has found a file in it, so a mode has changed
            return False

    def _refuse(self, site: int, question: r.Question, error: Exception) -> None:
        if isinstance(question, r.AskBlocks):
            path = question.wanted[0].path if question.wanted else b""
            self._fail(os.fsdecode(path), error)  # the error need not be that of each file
            parts = (r.Unread(),) * sum(one.count for one in question.wanted)
            self._send(site, r.Blocks(question.number, parts))
        else:
            self._send(site, r.Refused(question.number, self._errno_name(os.fsdecode(question.path), error)))

    def _errno_name(self, path: str, error: Exception) -> str:
        """Return the error that calls should get; or fail the work, and return ""."""
        if isinstance(error, OSError) and error.errno in _OF_THE_SCRIPT_TOO:
            return errno.errorcode[error.errno]
        self._fail(path, error)
        return ""

    def _fail(self, path: str, error: Exception) -> None:
        reason = describe_os_error(error) if isinstance(error, OSError) else repr(error)
        self._destination.failures.add(
            f"cannot read {self._source.shared.shown(path)} for the peers: {reason}", cause=unreadable(path)
        )


def unreadable(path: str) -> object:
    """Return the cause that all failures to read a path share, so that the user is told only the first."""
    return "unreadable", path


# -- shown ----------------------------------------------------------------------------------------------
#
# What peers were told of the read-only paths, and which of it no longer holds.
#
# Only folders that a peer has looked into are watched, and only names that it has asked about are noted.
# Events say which of those to compare, so the cost of a submit follows what has happened since the last one.
# Without events, as on macOS, all noted names are compared.
#
# =============================================  =============================================================
# a name that                                    is compared
# =============================================  =============================================================
# an event names                                 once. Opening counts: a write through a map causes no event
# is named by the user, has a writer, leads out  whenever its stamp has moved
# has other hard links                           likewise
# has an unsettled stamp                         at once, and is always stale
# is in a folder that cannot be watched          every time
# =============================================  =============================================================
#
# A noted name's folders are noted too. So a stale folder stands for all below it.
#
# This section reads folders.

MAX_NOTED = 2_000_000  # about 300 MB; beyond that, all are withdrawn
MAX_POLLED = 1_000  # more would cost each submit over 2 ms
_NO_MARK = -1  # `hash` never returns it


@dataclass(slots=True)
class _Folder:
    marks: dict[str, int] = field(default_factory=dict)  # by name; see `Sight`
    names: set[str] | None = None  # all, once it was listed
    in_order: list[bytes] | None = None


@dataclass(slots=True)
class _Doubts:
    """What the next comparison must look at, by the reason.

    Attributes:
        suspects: An event or a moved stamp has named these. The comparison clears them.
        replaced: These suspects are folders, whose successors may have the same inode. It clears them too.
        being_read: We have these files open, so our own events hide those of others, until `end_reading`.
        unsettled: These can change without any trace. They stay until they are withdrawn.
        unwatched: These folders send no events, so all their names count, until a watch succeeds.
        has_missed_events: All noted names count.
    """

    suspects: set[str] = field(default_factory=set)
    replaced: set[str] = field(default_factory=set)
    being_read: set[str] = field(default_factory=set)
    unsettled: set[str] = field(default_factory=set)
    unwatched: set[str] = field(default_factory=set)
    has_missed_events: bool = False

    def exist(self) -> bool:
        """Whether a comparison could find anything."""
        return self.has_missed_events or any((self.suspects, self.being_read, self.unsettled, self.unwatched))

    def forget(self, path: str) -> None:
        """Drop the doubts that would outlast a withdrawn path."""
        self.unsettled.discard(path)
        self.unwatched.discard(path)
        self.replaced.discard(path)


class Shown:
    """The read-only names that peers were told of. For one thread at a time. Its methods raise `OSError`.

    Attributes:
        stale: These are the paths that peers must forget. The caller clears it.
    """

    def __init__(self, source: Source) -> None:
        self._source = source
        self._shared = shared = source.shared
        self._events = FolderEvents(is_private=False)
        self._tops = _Folder()  # holds the marks of the named paths, by their whole names
        self._folders: dict[str, _Folder] = {}
        # Peers mount these folders, or have mounts below them, so only their content is ever stale.
        folders = [path for path in shared.readonly if os.path.isdir(shared.location(path))]
        self._fixed = {*folders, *(way for hole in shared.holes for way in with_parents(hole))}
        self._held: dict[str, int] = {}  # descriptors of named folders, so that no successor has their inode
        self._noted_count = 0
        self._polled: dict[str, Stamp] = {}  # names that can change without an event; see `Sight`
        self._doubts = _Doubts()
        self.stale: list[str] = []

    @property
    def has_events(self) -> bool:
        """Whether this system reports the changes of nearly all noted names."""
        return self._events.are_available and len(self._polled) <= MAX_POLLED

    def node_at(self, path: str) -> Node | None:
        """Return and note what is at a path."""
        is_reached = path in self._shared.readonly or self.finds(os.path.dirname(path))
        return self._show([path])[0] if is_reached else None

    def page(self, path: str, after: bytes, most: int) -> tuple[list[Node], bool]:
        """Return and note the next nodes of a folder, and whether they are the last."""
        if not self.finds(path):
            return [], True
        folder = self._folders[path]
        if folder.names is None:
            folder.names = set(self._source.names_in(path))
        if folder.in_order is None:
            folder.in_order = sorted(map(os.fsencode, folder.names))
        start = bisect_right(folder.in_order, after)
        nodes: list[Node] = []
        while not nodes and start < len(folder.in_order):
            paths = [f"{path}/{os.fsdecode(name)}" for name in folder.in_order[start : start + most]]
            nodes = list(filter(None, self._show(paths)))
            start += most
        return nodes, start >= len(folder.in_order)

    def finds(self, folder: str) -> bool:
        """Return whether peers find a read-only folder at a path. From then on it is watched."""
        if folder in self._folders:
            return True
        node = self.node_at(folder) if self._shared.is_readonly(folder) else None
        is_folder = node is not None and node.kind is NodeKind.FOLDER
        if is_folder or (folder in self._fixed and self._shared.is_readonly(folder)):
            self._folders[folder] = _Folder()
            self._watch(folder)
        return folder in self._folders

    def begin_reading(self, paths: Sequence[str]) -> None:
        """Note that we have opened files. Others may have too, so they are suspects until `end_reading`."""
        self._doubts.being_read.update(paths)
        self._take_events(opened_here=paths)

    def end_reading(self, cleared: Iterable[str]) -> None:
        """End all reading. The `cleared` files are unchanged, and have no writer."""
        self._doubts.suspects |= self._doubts.being_read.difference(cleared)
        self._doubts.being_read = set()

    def is_quiet(self) -> bool:
        """Return whether `withdraw_changed` would surely find nothing."""
        self._take_events()
        for path, stamp in self._polled.items():
            if stamp_of(self._shared.location(path)) != stamp:
                self._doubts.suspects.add(path)
        return not (self._doubts.exist() or self.stale)

    def withdraw_changed(self) -> None:
        """Add what has changed to `stale`, and forget it. After an exception, the next call compares all."""
        if self.is_quiet():
            return
        try:
            self._source.resolve()
            self._compare_all()
        except BaseException:
            self._doubts.has_missed_events = True
            raise

    def withdraw_surplus(self) -> None:
        """Like `withdraw_changed`, but only to keep the bound on memory."""
        if self._noted_count > MAX_NOTED:
            for path in self._fixed.intersection(self._folders):
                for inner in {f"{path}/{name}" for name in self._folders[path].marks} - self._fixed:
                    self._withdraw(inner)

    def distrust_events(self) -> None:
        """Have the next `withdraw_changed` compare all noted names."""
        self._doubts.has_missed_events = True

    def close(self) -> None:
        """Stop watching."""
        self._events.close()
        while self._held:
            os.close(self._held.popitem()[1])

    def _take_events(self, opened_here: Iterable[str] = ()) -> None:
        """Empty the kernel's queue, which our own reading fills."""
        if not self._folders:
            return
        had_missed_events = self._doubts.has_missed_events
        self._doubts.has_missed_events = True  # Ctrl-C may come at any line
        events = self._events.drain()
        opened = events.opened.difference(opened_here)
        self._doubts.suspects.update(events.written, events.touched)
        files = (path for path in opened if path not in self._folders and self._is_noted(path))
        self._doubts.suspects.update(files)
        self._doubts.replaced.update(filter(self._folders.__contains__, events.written))
        self._doubts.has_missed_events = had_missed_events or not events.are_complete

    def _location_of(self, path: str) -> tuple[_Folder | None, str]:
        if path in self._shared.readonly:
            return self._tops, path
        folder, _, name = path.rpartition(os.sep)
        return self._folders.get(folder), name

    def _is_noted(self, path: str) -> bool:
        folder, name = self._location_of(path)
        return folder is not None and name in folder.marks

    def _watch(self, folder: str) -> None:
        location = os.path.join(*self._source.steps_to(folder))
        try:
            if folder in self._shared.readonly:
                descriptor = os.open(location, PASS_FLAGS)
                if folder in self._held:
                    os.close(self._held[folder])
                self._held[folder] = descriptor
            self._events.watch(folder, location)
        except OSError:
            self._doubts.unwatched.add(folder)
        else:
            self._doubts.unwatched.discard(folder)

    def _look(self, paths: Sequence[str]) -> list[Sight]:
        """The paths are in one folder, or are one named path."""
        sights = self._source.look(paths)
        self._take_events(opened_here=paths)
        return sights

    def _show(self, paths: Sequence[str]) -> list[Node | None]:
        sights = self._look(paths)
        for path, sight in zip(paths, sights, strict=True):
            self._note(path, sight)
        return [sight.node for sight in sights]

    def _note(self, path: str, sight: Sight) -> None:
        folder, name = self._location_of(path)
        assert folder is not None, "peers find it"
        if name not in folder.marks:
            folder.marks[name] = sight.mark
            self._noted_count += 1
        elif folder.marks[name] != sight.mark:  # peers now know two states, and the disk may return to either
            folder.marks[name] = _NO_MARK
            self._doubts.suspects.add(path)
        if sight.polled is not None:
            self._polled[path] = sight.polled
        else:
            self._polled.pop(path, None)
        if sight.is_unsettled:
            self._doubts.unsettled.add(path)

    def _compare_all(self) -> None:
        """A folder comes before its content, which may be withdrawn with it."""
        doubted = set(self._folders if self._doubts.has_missed_events else self._doubts.unwatched)
        suspects = self._doubts.suspects | self._doubts.unsettled | self._doubts.being_read
        if self._doubts.has_missed_events:
            suspects.update(self._tops.marks)
        replaced = self._doubts.replaced
        self._doubts.has_missed_events = False
        self._doubts.suspects = set()
        self._doubts.replaced = set()
        by_folder: defaultdict[str, set[str]] = defaultdict(set)
        for path in suspects:
            if path in self._shared.readonly:
                doubted |= self._compare([path], replaced)
            else:
                by_folder[os.path.dirname(path)].add(path)
        waiting = sorted({*by_folder, *doubted})
        while waiting:
            folder = heappop(waiting)
            if folder not in self._folders:
                continue
            of_all = self._content_of(folder) if folder in doubted else set()
            doubted.discard(folder)
            paths = list(by_folder.pop(folder, set()) | of_all)
            for start in range(0, len(paths), PAGE_NODES):
                for inner in self._compare(paths[start : start + PAGE_NODES], replaced):
                    doubted.add(inner)
                    heappush(waiting, inner)

    def _content_of(self, path: str) -> set[str]:
        """Watch a folder anew, and return all that may have changed in it."""
        folder = self._folders[path]
        self._watch(path)
        new = () if folder.names is None else folder.names.symmetric_difference(self._source.names_in(path))
        return {f"{path}/{name}" for name in (*folder.marks, *new)}

    def _compare(self, paths: Sequence[str], replaced: set[str]) -> set[str]:
        """Withdraw those that have changed, and return the fixed folders that have."""
        folder = self._location_of(paths[0])[0]
        assert folder is not None, "it is watched"
        known = list(paths if folder.names is not None else filter(self._is_noted, paths))
        doubted = set()
        for path, sight in zip(known, self._look(known) if known else (), strict=True):
            name = self._location_of(path)[1]
            is_new = folder.names is not None and sight.exists and name not in folder.names
            has_changed = path in replaced or folder.marks.get(name, sight.mark) != sight.mark
            if path not in self._fixed and (has_changed or (is_new and sight.node is not None)):
                self._withdraw(path)
            elif is_new or name in folder.marks:  # what is left out may yet become visible
                if name in folder.marks:
                    folder.marks[name] = sight.mark
                self._note(path, sight)
                if has_changed and path in self._folders:
                    doubted.add(path)
            if folder.names is not None and sight.exists != (name in folder.names):
                folder.in_order = None
                folder.names ^= {name}
        return doubted

    def _withdraw(self, path: str) -> None:
        self.stale.append(path)
        below = [path]
        while below:
            path = below.pop()
            folder, name = self._location_of(path)
            if folder is not None and folder.marks.pop(name, None) is not None:
                self._noted_count -= 1
            self._polled.pop(path, None)
            self._doubts.forget(path)
            if (inner := self._folders.pop(path, None)) is not None:
                self._events.forget(path)
                self._noted_count -= len(inner.marks)
                below += (f"{path}/{name}" for name in inner.marks)
