"""FUSE servers without a device. The test plays their kernels, their client and the network between them."""

from __future__ import annotations

import errno
import posixpath
import struct
from collections import deque
from hashlib import md5
from itertools import count
from pathlib import Path
from zlib import crc32

from membership.bounds import NodeId
from p2p.extensions.shares.peer.readonly import pipe as p
from p2p.extensions.shares.peer.readonly.file_system import FileSystem
from p2p.extensions.shares.peer.readonly.kernel import ROOT, Op, Request, forget_node, store
from p2p.extensions.shares.peer.readonly.server import sources_for
from p2p.messages import readonly as r

DATA = r.ReadonlyPath(b"data", is_folder=True)
KERNELS_READ_BYTES = 64 << 10


class Unanswered(Exception):
    """The request still waits."""


class Network:
    """`files` are the client's, by their path. `cut` peers hear nothing."""

    def __init__(self, directory: Path) -> None:
        self.files: dict[bytes, bytes] = {}
        self.forbidden: set[bytes] = set()
        self.exempt: tuple[bytes, ...] = ()
        self.salt = b""
        self.sent_bytes = 0
        self.sent_names = 0
        self.questions = 0
        self.now = 0.0
        self.is_client_silent = False
        self.cut: set[str] = set()
        self.servers: dict[str, Server] = {}
        self.directory = directory

    def start(self, *names: str, cache_bytes: int = 1 << 30) -> list[Server]:
        self.servers = {name: Server(self, name, cache_bytes) for name in names}
        for name, server in self.servers.items():
            others = tuple(NodeId(other) for other in names if other != name)
            server.sources.blocks.set_homes(p.Homes(NodeId(name), others))
        return list(self.servers.values())

    def change(self, path: bytes, content: bytes) -> None:
        self.files[path] = content
        for server in self.servers.values():
            server.sources.names.forget({path})
            server.system.withdraw({path})

    def settle(self) -> None:
        while not self.is_client_silent:
            for server in self.servers.values():
                server.sources.blocks.tick(self.now)
            senders = [server for server in self.servers.values() if server.outbox]
            if not senders:
                return
            for server in senders:
                self._deliver(server, server.outbox.popleft())

    def answer(self, question: r.Question) -> r.Found | r.Listing | r.Blocks:
        if isinstance(question, r.AskName):
            return r.Found(question.number, self._node(question.path))
        if isinstance(question, r.AskListing):
            return self._page(question)
        parts = (self._block(one, one.first + index) for one in question.wanted for index in range(one.count))
        return r.Blocks(question.number, tuple(parts))

    def _deliver(self, sender: Server, message: p.FromServer) -> None:
        self.questions += not isinstance(message, p.WithPeer)
        match message:
            case r.AskName() | r.AskListing() | r.AskBlocks():
                answer = self.answer(message)
                if isinstance(answer, r.Blocks):
                    sender.sources.blocks.take(answer)
                else:
                    sender.sources.names.take(answer)
            case p.WithPeer() if message.peer not in self.cut:
                blocks = self.servers[message.peer].sources.blocks
                if message.question is not None:
                    blocks.relay(NodeId(sender.name), message.question)
                if message.answer is not None:
                    blocks.take_relayed(NodeId(sender.name), message.answer)

    def _version(self, path: bytes) -> bytes:
        return md5(self.salt + path + self.files[path]).digest()

    def _node(self, path: bytes) -> r.Node | None:
        name = posixpath.basename(path)
        if path in self.files:
            mode = 0o600 if path in self.forbidden else 0o644
            content = self.files[path]
            version = self._version(path)
            return r.Node(name, r.NodeKind.FILE, mode, 0, len(content), version, changed_ns=crc32(content))
        is_folder = any(other.startswith(path + b"/") for other in self.files)
        return r.Node(name, r.NodeKind.FOLDER, 0o755) if is_folder else None

    def _page(self, question: r.AskListing) -> r.Listing:
        inside = question.path + b"/"
        names = {path.removeprefix(inside).split(b"/")[0] for path in self.files if path.startswith(inside)}
        rest = sorted(name for name in names if name > question.after)
        nodes = tuple(filter(None, (self._node(inside + name) for name in rest[: question.most])))
        digest = md5(repr(nodes).encode()).digest()
        self.sent_names += 0 if digest == question.known else len(nodes)
        is_last = len(rest) <= question.most
        return r.Listing(question.number, None if digest == question.known else nodes, is_last, digest)

    def _block(self, wanted: r.Wanted, index: int) -> bytes | r.Unread:
        if wanted.path in self.forbidden:
            return r.Unread(errno_name="EACCES")
        if wanted.version != self._version(wanted.path):
            return r.Unread(is_changed=True)
        data = self.files[wanted.path][index * r.BLOCK_BYTES :][: r.BLOCK_BYTES]
        self.sent_bytes += len(data)
        return data


class Server:
    """One peer's server, with its kernel. `reports` went to the peer, and `dying` threads were killed."""

    def __init__(self, network: Network, name: str, cache_bytes: int) -> None:
        self.name = name
        self.cache = network.directory / name
        self.outbox: deque[p.FromServer] = deque()
        self.reports: list[p.FromServer] = []
        self.notices: list[bytes] = []
        self.stores: list[bytes] = []
        self.replies: dict[int, tuple[bytes, int]] = {}
        self.dying: set[int] = set()
        self.last_unique = 0
        self._pages: dict[int, bytes] = {}  # the files that the kernel was handed, by node
        self._network = network
        self._uniques = count(1)
        setup = p.Setup("5" * 32, b"/folder", (DATA,), (), bytes(self.cache), cache_bytes, network.exempt)
        self.sources = sources_for(setup, self.outbox.append, self.reports.append)
        self.system = FileSystem(DATA, self, self.sources)

    def reply(self, unique: int, data: bytes = b"", error: int = 0) -> None:
        assert unique not in self.replies
        self.replies[unique] = data, error

    def notify(self, notice: bytes) -> None:
        self.notices.append(notice)
        self._pages = {node: pages for node, pages in self._pages.items() if notice != forget_node(node)}

    def notify_now(self, notice: bytes) -> None:
        self.stores.append(notice)
        [node] = struct.unpack_from("=16xQ", notice)
        self._pages[node] = notice[len(store(node, b"")) :]

    def is_dying(self, pid: int) -> bool:
        return pid in self.dying

    def ask(self, op: Op, node: int, body: bytes = b"") -> bytes:
        unique = self.last_unique = next(self._uniques)
        self.system.take(Request(op, unique, node, 7, body))
        self._network.settle()
        if unique not in self.replies:
            raise Unanswered
        data, error = self.replies.pop(unique)
        if error:
            raise OSError(error, errno.errorcode[error])
        return data

    def look_up(self, path: bytes) -> int:
        node = ROOT
        for name in path.split(b"/")[1:]:
            [node] = struct.unpack_from("=Q", self.ask(Op.LOOKUP, node, name + b"\0"))
        return node

    def open(self, path: bytes, flags: int = 0) -> int:
        node = self.look_up(path)
        self.ask(Op.OPEN, node, struct.pack("=I4x", flags))
        return node

    def read(self, node: int, start: int, end: int) -> bytes:
        if node in self._pages:
            return self._pages[node][start:end]
        offsets = range(start, end, KERNELS_READ_BYTES)
        spans = ((offset, min(KERNELS_READ_BYTES, end - offset)) for offset in offsets)
        return b"".join(self.ask(Op.READ, node, struct.pack("=8xQI", *span)) for span in spans)

    def content(self, path: bytes) -> bytes:
        node = self.open(path)
        [size_bytes] = struct.unpack_from("=24xQ", self.ask(Op.GETATTR, node))
        content = self.read(node, 0, size_bytes)
        self.ask(Op.RELEASE, node)
        return content

    def listing(self, path: bytes) -> list[bytes]:
        node = self.look_up(path)
        [handle] = struct.unpack_from("=Q", self.ask(Op.OPENDIR, node))
        names = []
        offset = 0
        while records := self.ask(Op.READDIR, node, struct.pack("=QQI", handle, offset, 4_096)):
            while records:
                offset, length = struct.unpack_from("=8xQI", records)
                names.append(records[24 : 24 + length])
                records = records[24 + length + -length % 8 :]
        return names
