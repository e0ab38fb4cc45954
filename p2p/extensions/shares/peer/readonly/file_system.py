"""Answers the kernel's requests for one read-only path.

Theory
------
The kernel keeps names, attributes and pages until it is told otherwise. It keeps no absent name and no
listing. A *node* is a folder, or one state of a file or link. When its path goes stale, the kernel drops all
three, so the next use reaches the server:

=====================================  =====================================================================
if a stale node's path                 then
=====================================  =====================================================================
is a folder again, or has not changed  the node goes on, so a process keeps its directory and its open files
has changed, and is looked up          it gets a new node, so the pages of two states never mix
has changed, and the node is open      the mount fails: a worker's memory map must not serve a later call
=====================================  =====================================================================

*A call never gets an error that the script would not get.* A request without a true answer stays unanswered,
and the peer ends its process. Nor does a signal interrupt a request, unless it kills: programs do not expect
EINTR from files, and `os.path.exists` would say False.

*Writes.* The mount is writable for the kernel, or the server would not hear of them. A file cannot even be
opened for writing, since a memory map changes it without a request. SQLite opens every database so, and
writes by requests only, so its files are exempt.

Pure, except for calls of the cache and of the `Kernel`.
"""

from __future__ import annotations

import errno
import posixpath
import stat
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Protocol

from msgspec.structs import replace
from xxhash import xxh3_64_intdigest

from p2p.extensions.shares.peer.readonly import kernel as k
from p2p.extensions.shares.peer.readonly.blocks import BlockSupply, blocks_of
from p2p.extensions.shares.peer.readonly.cache import DiskCache
from p2p.extensions.shares.peer.readonly.kernel import Op, Request
from p2p.extensions.shares.peer.readonly.names import Names
from p2p.extensions.shares.peer.readonly.pipe import Failed, Written
from p2p.extensions.shares.peer.readonly.read_ahead import ReadAhead
from p2p.extensions.shares.peer.readonly.waiting import Missing, Problem, Unservable, Waiting
from p2p.messages import readonly as r

MAX_FILE_NODES = 100_000  # by itself, the kernel forgets them only when memory is short
_WRITING_FLAGS = 0o3 | 0o1000  # O_WRONLY, O_RDWR and O_TRUNC of Linux
_READ_AND_WRITE = 0o2
_MAY_READ = 0o4
_MAY_RUN = 0o1
_SQLITE_MAGIC = b"SQLite format 3\0"
_TYPES = {r.NodeKind.FILE: stat.S_IFREG, r.NodeKind.FOLDER: stat.S_IFDIR}
_CHANGES = (
    *(Op.SETATTR, Op.SYMLINK, Op.MKNOD, Op.MKDIR, Op.UNLINK, Op.RMDIR, Op.RENAME, Op.RENAME2, Op.LINK),
    *(Op.WRITE, Op.SETXATTR, Op.REMOVEXATTR, Op.CREATE, Op.FALLOCATE, Op.TMPFILE),
)


class Kernel(Protocol):
    """The other end of one mount."""

    def reply(self, unique: int, data: bytes = b"", error: int = 0) -> None:
        """Answer a request."""

    def notify(self, notice: bytes) -> None:
        """Pass a notice on. It may have to wait for replies, so it takes effect later."""

    def notify_now(self, notice: bytes) -> None:
        """Write a notice that waits for no reply, and that the kernel may refuse."""

    def is_dying(self, pid: int) -> bool:
        """Whether a thread has got a signal that ends it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Sources:
    """What the mounts of one server have in common.

    Attributes:
        report: It tells the peer, before it returns.
        link_root: It says where rooted links begin; see `p2p.messages.shares.Link`.
        owner: These are the user and group of all files.
        disk_usage: It describes the peer's disk, which a shared folder and a full copy show too.
    """

    cache: DiskCache
    names: Names
    blocks: BlockSupply
    read_ahead: ReadAhead
    waiting: Waiting
    report: Callable[[Failed | Written], None]
    link_root: bytes
    owner: tuple[int, int]
    disk_usage: Callable[[], tuple[int, int, int]]


@dataclass(slots=True, eq=False)
class _Node:
    number: int
    path: bytes
    parent: int
    status: r.Node
    is_stale: bool = False
    lookups: int = 0
    openings: int = 0
    was_opened: bool = False


class FileSystem:
    """The file system behind the mount of one read-only path."""

    def __init__(self, root: r.ReadonlyPath, kernel: Kernel, sources: Sources) -> None:
        self._unknown_root = r.Node(b"", r.NodeKind.FOLDER if root.is_folder else r.NodeKind.FILE)
        self._kernel = kernel
        self._sources = sources
        self._nodes = {k.ROOT: _Node(k.ROOT, root.path, 0, self._unknown_root, is_stale=True, lookups=1)}
        self._current = {root.path: self._nodes[k.ROOT]}
        self._numbers = count(k.ROOT + 1)
        self._recent_files: deque[int] = deque()
        self._listings: dict[int, list[r.Node]] = {}  # by handle
        self._unanswered: dict[int, Request] = {}
        self._interrupted: set[int] = set()
        self._handlers: dict[int, Callable[[Request], bytes]] = {
            Op.INIT: k.init_reply,
            Op.STATFS: lambda _request: k.statfs_reply(*sources.disk_usage()),
            Op.LOOKUP: self._look_up,
            Op.GETATTR: self._get_attributes,
            Op.READLINK: self._read_link,
            Op.ACCESS: self._check_access,
            Op.OPEN: self._open,
            Op.READ: self._read,
            Op.RELEASE: self._release,
            Op.OPENDIR: self._open_folder,
            Op.READDIR: self._read_folder,
            Op.RELEASEDIR: self._release_folder,
            **dict.fromkeys(_CHANGES, self._refuse_change),
        }

    def take(self, request: Request) -> None:
        """Answer a request, now or when its data has arrived."""
        if request.op in self._handlers:
            self._answer(request)
        elif request.op in (Op.FORGET, Op.BATCH_FORGET):
            self._forget(request)
        elif request.op == Op.INTERRUPT:
            self._interrupted.add(request.subject)
            self.release_the_dying()
        else:
            self._kernel.reply(request.unique, error=errno.ENOSYS)

    def waiting_threads(self) -> set[int]:
        """Return the threads whose requests wait for data."""
        return {request.pid for request in self._unanswered.values()}

    def release_the_dying(self) -> None:
        """Let killed processes end. Call it now and then: only a request's first signal is announced."""
        self._interrupted &= self._unanswered.keys()
        for unique in sorted(self._interrupted):
            if self._kernel.is_dying(self._unanswered[unique].pid):
                del self._unanswered[unique]
                self._kernel.reply(unique, error=errno.EINTR)

    def withdraw(self, paths: set[bytes]) -> None:
        """Make the kernel forget these paths, and all below them."""
        stale = [self._current[path] for path in sorted(paths & self._current.keys())]
        if folders := tuple(node.path + b"/" for node in stale if node.status.kind == r.NodeKind.FOLDER):
            stale += [node for node in self._current.values() if node.path.startswith(folders)]
        for node in stale:
            if not node.is_stale:
                node.is_stale = True
                self._kernel.notify(k.forget_node(node.number))
                if node.number != k.ROOT:
                    self._kernel.notify(k.forget_entry(node.parent, posixpath.basename(node.path)))

    def _answer(self, request: Request, problem: Problem | None = None) -> None:
        try:
            if problem is not None:
                raise problem
            self._kernel.reply(request.unique, self._handlers[request.op](request))
        except Missing as missing:
            self._unanswered[request.unique] = request
            self._sources.waiting.add(missing.subject, partial(self._retry, request))
            return
        except Unservable as error:
            self._sources.report(Failed(error.path, error.reason, error.is_final))
            return
        except OSError as error:
            self._kernel.reply(request.unique, error=error.errno or errno.EIO)
        self._unanswered.pop(request.unique, None)

    def _retry(self, request: Request, problem: Problem | None) -> None:
        if request.unique in self._unanswered:
            self._answer(request, problem)

    # ---- names ---------------------------------------------------------------------------------------------

    def _look_up(self, request: Request) -> bytes:
        folder = self._nodes[request.node]
        path = folder.path + b"/" + request.name
        try:
            status = self._sources.names.find(path)
        except Missing:
            self._sources.names.note_miss(folder.path)
            raise
        if status is None:
            raise _error(errno.ENOENT)
        node = self._current.get(path)
        if node is None or not _is_same(node.status, status):
            if node is not None:
                self.withdraw({path})  # it may be open, and a later `Stale` would reach only its successor
            node = self._current[path] = _Node(next(self._numbers), path, folder.number, status)
            self._nodes[node.number] = node
            if status.kind != r.NodeKind.FOLDER:
                self._make_room_for(node)
        node.status = status
        node.is_stale = False
        node.parent = folder.number
        node.lookups += 1
        return k.entry_reply(node.number, self._attributes(path, status))

    def _make_room_for(self, file: _Node) -> None:
        self._recent_files.append(file.number)
        if len(self._recent_files) > MAX_FILE_NODES:
            oldest = self._nodes.get(self._recent_files.popleft())
            if oldest is not None and not oldest.openings:
                self._kernel.notify(k.forget_entry(oldest.parent, posixpath.basename(oldest.path)))

    def _forget(self, request: Request) -> None:
        for number, lookups in request.forgotten():
            node = self._nodes[number]
            node.lookups -= lookups
            if node.lookups <= 0 and number != k.ROOT:
                del self._nodes[number]
                if self._current.get(node.path) is node:
                    del self._current[node.path]

    def _status(self, node: _Node) -> r.Node:
        if not node.is_stale:
            return node.status
        status = self._sources.names.find(node.path)
        is_first = (
            node.status is self._unknown_root and status is not None and status.kind == node.status.kind
        )
        if (
            status is not None
            and self._current.get(node.path) is node
            and (is_first or _is_same(node.status, status))
        ):
            node.status = status
            node.is_stale = False
            return status
        if node.openings or (node.number == k.ROOT and status is not None):
            raise Unservable(node.path, "it keeps changing while it is open")
        is_gone = status is None or node.status.kind == r.NodeKind.FOLDER
        raise _error(
            errno.ENOENT if is_gone else errno.ESTALE
        )  # with the second, the kernel looks it up again

    def _get_attributes(self, request: Request) -> bytes:
        node = self._nodes[request.node]
        return k.attributes_reply(self._attributes(node.path, self._status(node)))

    def _attributes(self, path: bytes, status: r.Node) -> k.Attributes:
        mode = _TYPES.get(status.kind, stat.S_IFLNK) | status.mode
        size_bytes = len(self._target(status)) if stat.S_ISLNK(mode) else status.size_bytes
        times = status.mtime_ns, status.changed_ns or status.mtime_ns
        return k.Attributes(_inode_of(path), size_bytes, *times, mode, *self._sources.owner)

    def _read_link(self, request: Request) -> bytes:
        return self._target(self._status(self._nodes[request.node]))

    def _target(self, link: r.Node) -> bytes:
        if not link.is_rooted:
            return link.target
        return (
            posixpath.join(self._sources.link_root, link.target) if link.target else self._sources.link_root
        )

    def _open_folder(self, request: Request) -> bytes:
        listing = self._sources.names.listing(self._nodes[request.node].path)
        handle = next(self._numbers)
        self._listings[handle] = listing
        return k.open_reply(handle)

    def _read_folder(self, request: Request) -> bytes:
        path = self._nodes[request.node].path
        offset, size_bytes = request.span
        listing = self._listings[request.subject]
        dots = ((b".", path), (b"..", posixpath.dirname(path)))
        records = bytearray()
        for index in range(offset, len(dots) + len(listing)):
            if index < len(dots):
                record = k.folder_record(dots[index][0], _inode_of(dots[index][1]), stat.S_IFDIR, index + 1)
            else:
                child = listing[index - len(dots)]
                file_type = _TYPES.get(child.kind, stat.S_IFLNK)
                record = k.folder_record(
                    child.name, _inode_of(path + b"/" + child.name), file_type, index + 1
                )
            if len(records) + len(record) > size_bytes:
                break
            records += record
        return bytes(records)

    def _release_folder(self, request: Request) -> bytes:
        self._listings.pop(request.subject, None)
        return b""

    # ---- content -------------------------------------------------------------------------------------------

    def _check_access(self, request: Request) -> bytes:
        node = self._nodes[request.node]
        status = self._status(node)
        if request.flags & _MAY_RUN and not status.mode & 0o111:
            raise _error(errno.EACCES)
        if request.flags & _MAY_READ and _may_be_forbidden(status):
            self._head(node.path, status)
        return b""

    def _head(self, path: bytes, status: r.Node) -> bytes:
        """Return a file's first block. Raises `OSError` if the script may not read it."""
        return b"".join(self._sources.blocks.read(blocks_of(path, status, 0, 1)))

    def _open(self, request: Request) -> bytes:
        node = self._nodes[request.node]
        status = self._status(node)
        writing = request.flags & _WRITING_FLAGS
        head = b""
        if writing == _READ_AND_WRITE or (_may_be_forbidden(status) and not writing):
            head = self._head(node.path, status)
        if writing and not head.startswith(_SQLITE_MAGIC):
            raise self._refusal(node.path)
        if not node.was_opened and 0 < status.size_bytes <= r.BLOCK_BYTES:
            self._hand_over(node)
        node.was_opened = True
        node.openings += 1
        return k.open_reply()

    def _hand_over(self, node: _Node) -> None:
        """Avoid the READ of a small file. Only before the first opening can no READ hold its pages locked."""
        [block] = blocks_of(node.path, node.status, 0, 1)
        if content := self._sources.blocks.at_hand(block):
            self._kernel.notify_now(k.store(node.number, content))
            self._sources.read_ahead.after_read(node.path, node.status, 0, len(content), was_missing=False)

    def _release(self, request: Request) -> bytes:
        self._nodes[request.node].openings -= 1
        return b""

    def _read(self, request: Request) -> bytes:
        node = self._nodes[request.node]
        status = self._status(node)
        start, size_bytes = request.span
        end = start + size_bytes
        parts = None
        try:
            parts = self._sources.blocks.read(blocks_of(node.path, status, start, end))
        finally:
            if request.unique not in self._unanswered:
                self._sources.read_ahead.after_read(node.path, status, start, end, was_missing=parts is None)
        skipped = start % r.BLOCK_BYTES
        return b"".join(parts)[skipped : skipped + size_bytes]

    def _refuse_change(self, request: Request) -> bytes:
        path = self._nodes[request.node].path
        raise self._refusal(path + b"/" + request.name if request.name else path)

    def _refusal(self, path: bytes) -> OSError:
        if b"__pycache__" not in path.split(b"/"):
            self._sources.report(Written(path))
        return _error(errno.EROFS)


def _is_same(known: r.Node, found: r.Node) -> bool:
    """Whether a node can go on after it was stale. A young file gets new versions without a change."""
    if known.kind == r.NodeKind.FOLDER:
        return found.kind == known.kind
    return replace(known, version=found.version) == found


def _may_be_forbidden(status: r.Node) -> bool:
    """Whether only the client can tell if the script may read a file."""
    return status.mode & 0o444 != 0o444


def _inode_of(path: bytes) -> int:
    return xxh3_64_intdigest(path) >> 1 or 1


def _error(number: int) -> OSError:
    return OSError(number, errno.errorcode[number])
