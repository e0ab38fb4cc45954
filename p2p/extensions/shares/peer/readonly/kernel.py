"""The kernel's FUSE protocol, version 7.31, as far as a read-only file system needs it.

The layouts are those of `linux/fuse.h`. They have the host's byte order and no implicit padding, so they are
the same on all processors.

Pure: bytes go in, bytes come out.
"""

from __future__ import annotations

import enum
import struct
from collections.abc import Iterator
from typing import NamedTuple

ROOT = 1
REQUEST_BYTES = 32 << 10  # holds a write of `_MAX_WRITE_BYTES`, and two names
_MAX_WRITE_BYTES = 4_096
_PAGE_BYTES = 4_096
# The kernel reads up to two such windows too far, which counts for each piece of a Parquet column.
_READ_AHEAD_BYTES = 64 << 10
_VALID_S = 1 << 30  # until the server withdraws it
_MAX_BACKGROUND = 256
_ASYNC_READ = 1 << 0
_ATOMIC_TRUNCATE = 1 << 3
_PARALLEL_LOOKUPS = 1 << 18
_KEEP_CACHE = 1 << 1
_NO_FLUSH = 1 << 5
_INVALIDATE_NODE = 2
_INVALIDATE_ENTRY = 3
_STORE = 4

_IN_HEADER = struct.Struct("=IIQQIII4x")
_OUT_HEADER = struct.Struct("=IiQ")
_ATTRIBUTES = struct.Struct("=3Q3q10I")
_ENTRY = struct.Struct("=4Q8x")
_READ = struct.Struct("=8xQI")
_RECORD = struct.Struct("=QQII")


class Op(enum.IntEnum):
    """The kinds of requests that get another answer than ENOSYS."""

    LOOKUP = 1
    FORGET = 2
    GETATTR = 3
    SETATTR = 4
    READLINK = 5
    SYMLINK = 6
    MKNOD = 8
    MKDIR = 9
    UNLINK = 10
    RMDIR = 11
    RENAME = 12
    LINK = 13
    OPEN = 14
    READ = 15
    WRITE = 16
    STATFS = 17
    RELEASE = 18
    SETXATTR = 21
    REMOVEXATTR = 24
    INIT = 26
    OPENDIR = 27
    READDIR = 28
    RELEASEDIR = 29
    ACCESS = 34
    CREATE = 35
    INTERRUPT = 36
    BATCH_FORGET = 42
    FALLOCATE = 43
    RENAME2 = 45
    TMPFILE = 51


# Where the name begins in the body of each request that has one.
_NAME_OFFSETS: dict[int, int] = {
    **dict.fromkeys((Op.LOOKUP, Op.SYMLINK, Op.UNLINK, Op.RMDIR), 0),
    **dict.fromkeys((Op.MKDIR, Op.RENAME, Op.LINK), 8),
    **dict.fromkeys((Op.MKNOD, Op.CREATE, Op.RENAME2), 16),
}


class Request(NamedTuple):
    """One request. `pid` is the thread that waits for it."""

    op: int
    unique: int
    node: int
    pid: int
    body: bytes

    @classmethod
    def parse(cls, data: bytes) -> Request:
        """Take what one read of the device has returned."""
        _length, op, unique, node, _user, _group, pid = _IN_HEADER.unpack_from(data)
        return cls(op, unique, node, pid, data[_IN_HEADER.size :])

    @property
    def name(self) -> bytes:
        """The name in the folder `node` that it is about; b"" if it is about `node` itself."""
        offset = _NAME_OFFSETS.get(self.op)
        return b"" if offset is None else self.body[offset:].partition(b"\0")[0]

    @property
    def flags(self) -> int:
        """Those of OPEN, or the mask of ACCESS."""
        return int(struct.unpack_from("=I", self.body)[0])

    @property
    def subject(self) -> int:
        """The request that INTERRUPT means, or the handle of READDIR and RELEASEDIR."""
        return int(struct.unpack_from("=Q", self.body)[0])

    @property
    def span(self) -> tuple[int, int]:
        """The offset and size of READ and READDIR."""
        return _READ.unpack_from(self.body)

    def forgotten(self) -> Iterator[tuple[int, int]]:
        """Yield the nodes of FORGET or BATCH_FORGET, each with the number of lookups that end."""
        if self.op == Op.FORGET:
            yield self.node, self.subject
        else:
            yield from struct.iter_unpack("=QQ", self.body[8:])


class Attributes(NamedTuple):
    """What `stat` says of a node. `mode` includes its type."""

    inode: int
    size_bytes: int
    mtime_ns: int
    changed_ns: int
    mode: int
    user: int
    group: int

    def packed(self) -> bytes:
        """Return `fuse_attr`. One link on a folder tells `find` that the subfolders are not counted."""
        modified_s, modified_rest_ns = divmod(self.mtime_ns, 10**9)
        changed_s, changed_rest_ns = divmod(self.changed_ns, 10**9)
        sizes = (self.size_bytes, -(-self.size_bytes // 512))
        times = (modified_s, modified_s, changed_s, modified_rest_ns, modified_rest_ns, changed_rest_ns)
        return _ATTRIBUTES.pack(self.inode, *sizes, *times, self.mode, 1, self.user, self.group, 0, 0, 0)


def reply_header(unique: int, size_bytes: int, error: int = 0) -> bytes:
    """Return what precedes a reply of this size."""
    return _OUT_HEADER.pack(_OUT_HEADER.size + size_bytes, -error, unique)


def init_reply(request: Request) -> bytes:
    """Agree on the version and on the features that the kernel offers."""
    _major, minor, read_ahead_bytes, offered = struct.unpack_from("=4I", request.body)
    features = offered & (_ASYNC_READ | _ATOMIC_TRUNCATE | _PARALLEL_LOOKUPS)
    version = struct.pack("=4I", 7, min(minor, 31), min(read_ahead_bytes, _READ_AHEAD_BYTES), features)
    return version + struct.pack("=2H2I36x", _MAX_BACKGROUND, _MAX_BACKGROUND, _MAX_WRITE_BYTES, 1)


def entry_reply(node: int, attributes: Attributes) -> bytes:
    """Answer LOOKUP."""
    return _ENTRY.pack(node, 0, _VALID_S, _VALID_S) + attributes.packed()


def attributes_reply(attributes: Attributes) -> bytes:
    """Answer GETATTR."""
    return struct.pack("=Q8x", _VALID_S) + attributes.packed()


def open_reply(handle: int = 0) -> bytes:
    """Answer OPENDIR with a handle, or else OPEN: the pages that the kernel has of the file stay."""
    return struct.pack("=QI4x", handle, 0 if handle else _KEEP_CACHE | _NO_FLUSH)


def statfs_reply(total_bytes: int, used_bytes: int, free_bytes: int) -> bytes:
    """Answer STATFS with the figures of `shutil.disk_usage`."""
    blocks = (size // _PAGE_BYTES for size in (total_bytes, total_bytes - used_bytes, free_bytes))
    return struct.pack("=3Q16x3I28x", *blocks, _PAGE_BYTES, 255, _PAGE_BYTES)


def folder_record(name: bytes, inode: int, file_type: int, next_offset: int) -> bytes:
    """Return one name in the answer to READDIR. `file_type` is as in `st_mode`."""
    return _RECORD.pack(inode, next_offset, len(name), file_type >> 12) + name + bytes(-len(name) % 8)


def forget_entry(folder: int, name: bytes) -> bytes:
    """Return the notice that makes the kernel look a name up again. It detaches all mounts below."""
    return _notice(_INVALIDATE_ENTRY, struct.pack("=QI4x", folder, len(name)) + name + b"\0")


def forget_node(node: int) -> bytes:
    """Return the notice that makes the kernel drop a node's attributes and pages."""
    return _notice(_INVALIDATE_NODE, struct.pack("=Qqq", node, 0, 0))


def store(node: int, content: bytes) -> bytes:
    """Return the notice that gives the kernel a whole file. It waits for the requests that read the file."""
    return _notice(_STORE, struct.pack("=QQI4x", node, 0, len(content)) + content)


def _notice(code: int, body: bytes) -> bytes:
    return _OUT_HEADER.pack(_OUT_HEADER.size + len(body), code, 0) + body
