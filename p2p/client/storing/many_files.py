"""Putting and removing many files of the ring, several at a time.

For a small file the client mostly waits, for the copies and for several peers to sync the name. Peers batch
concurrent writes (`p2p.files.name_writing`, `p2p.storage.syncing`), so small files are put by `AT_A_TIME`
threads, each with its own connection. A large file alone saturates disks and network, and its blocks use
memory, so it is put by itself.

The smallest files of a user's `put` go in packs instead (see "pack puts").

Each file gets its name by itself, so an interrupted put leaves some of them. A repeat can `resume`: it
accepts a file that exists already if it has the same content, and stores it again if it has lost a block.

Has threads while files are put or removed.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import chain
from queue import SimpleQueue
from typing import Any, BinaryIO, Final, TypeVar

import xxhash

from p2p.blocks import block_bytes_for
from p2p.client.file_lookups import FileUnknown
from p2p.client.files import DEFAULT_REPLICAS, FileClient, FileExists
from p2p.errors import PeerError
from p2p.messages.entries import Entry
from p2p.packs import MAX_PACKED_FILES, new_pack, packed_id

AT_A_TIME = 16
SMALL_BYTES = 1 << 20

ItemT = TypeVar("ItemT")
ResultT = TypeVar("ResultT")


@dataclass(frozen=True, slots=True)
class ToPut:
    """A file to be put: what opens it, what it shall be called, and its size in bytes as far as is known."""

    open: Callable[[], contextlib.AbstractContextManager[BinaryIO]]
    name: str
    size_bytes: int

    @classmethod
    def at(cls, path: str, name: str, size_bytes: int) -> ToPut:
        """Return a file of this machine."""
        return cls(lambda: open(path, "rb"), name, size_bytes)


def put_all(
    client: FileClient,
    files: Sequence[ToPut],
    *,
    on_progress: Callable[[int], Any] = lambda _bytes: None,
    on_done: Callable[[str], Any] = lambda _name: None,
    resumes: bool = False,
    packs: bool = False,
    **options: Any,
) -> Generator[tuple[Entry, int], None, None]:
    """Put files on the ring; yields what `FileClient.put` returns for each, in their order.

    Args:
        client: It puts the large files.
        on_progress: It is told how many more bytes are safe.
        on_done: It is told the name of each file as soon as it is on the ring, from any thread.
        resumes: A file that exists with the same content counts as put, and is restored if it is lost.
        packs: Small files share packs, if there are enough of them.
        options: See `FileClient.put`.

    Raises:
        OSError: a file cannot be read.
        PeerError: the ring does not take one; any of the others may be there.
    """

    def put(by: FileClient, file: ToPut, progress: Callable[[int], Any] = int) -> tuple[Entry, int]:
        with file.open() as source:
            try:
                done = by.put(source, file.name, on_progress=progress, **options)
            except FileExists:
                entry = _is_there(by, source, file.name, options) if resumes else None
                if entry is None:
                    raise
                if _is_lost(by, entry):
                    done = entry, by.restore(entry, source, progress)
                else:
                    progress(entry.size_bytes)
                    done = entry, entry.replicas
        on_done(file.name)
        return done

    def put_together(some: Sequence[ToPut]) -> list[tuple[Entry, int]]:
        done: dict[str, tuple[Entry, int]] = {}
        for entry, copies in _put_usual(client, some, options, resumes=resumes):
            done[entry.name] = entry, copies
            on_done(entry.name)
        for entry, copies in side_by_side(client, put, [file for file in some if file.name not in done]):
            done[entry.name] = entry, copies
        return [done[file.name] for file in some]

    tiny = [file for file in files if file.size_bytes <= PACKED_BYTES]
    packed_bytes = PACKED_BYTES if packs and client.may_batch(len(tiny)) else -1
    packed = chain.from_iterable(map(put_together, in_packs(tiny)))
    unpacked = [file for file in files if packed_bytes < file.size_bytes <= SMALL_BYTES]
    with contextlib.closing(side_by_side(client, put, unpacked)) as small:
        for file in files:
            if file.size_bytes > SMALL_BYTES:
                yield put(client, file, on_progress)
                continue
            entry, copies = next(packed if file.size_bytes <= packed_bytes else small)
            on_progress(entry.size_bytes)
            yield entry, copies


def _put_usual(
    client: FileClient, files: Sequence[ToPut], options: dict[str, Any], *, resumes: bool
) -> Iterator[tuple[Entry, int]]:
    """Put the files of one pack, except those that need a put of their own to be refused or restored."""
    new = []
    for file, row in zip(files, client.look_up([file.name for file in files], is_for_put=True), strict=True):
        if row.entry is None or options.get("replaces"):
            if row.is_plain:
                new.append(file)
            continue
        with file.open() as source:
            is_equal = resumes and _is_equal(row.entry, source, options)
        if not is_equal:  # the put is about to fail, so it must not add the files behind this one
            break
        if not row.is_lost:
            yield row.entry, row.entry.replicas
    yield from put_pack(client, new, **options)


def _is_there(client: FileClient, source: BinaryIO, name: str, options: dict[str, Any]) -> Entry | None:
    """Return a name's entry if it has this content, and lasts as well as the options ask."""
    try:
        entry = client.file(name)
    except FileUnknown:
        return None
    return entry if _is_equal(entry, source, options) else None


def _is_equal(entry: Entry, source: BinaryIO, options: dict[str, Any]) -> bool:
    is_kept_alike = bool(entry.expires_at_s) == (options.get("ttl_s") is not None)
    if not is_kept_alike or entry.replicas < options.get("replicas", DEFAULT_REPLICAS):
        return False
    if source.seek(0, os.SEEK_END) != entry.size_bytes:
        return False
    source.seek(0)
    length = min(entry.block_bytes, entry.size_bytes)
    return all(
        xxhash.xxh3_128_digest(source.read(length)) == entry.digest(one) for one in range(entry.blocks)
    )


def _is_lost(client: FileClient, entry: Entry) -> bool:
    """Whether some block of a file is on no running peer."""
    return any(row.file == entry.file and not row.copies for row in client.files(entry.name))


def remove_all(client: FileClient, names: Sequence[str]) -> None:
    """Take files off the ring, as far as they are there and peers agree."""

    def remove(by: FileClient, name: str) -> None:
        with contextlib.suppress(PeerError):
            by.remove(name)

    for _ in side_by_side(client, remove, names):
        pass


def side_by_side(
    client: FileClient,
    act: Callable[[FileClient, ItemT], ResultT],
    items: Sequence[ItemT],
    at_most: int = AT_A_TIME,
) -> Generator[ResultT, None, None]:
    """Yield the result of each call, in order; the first failure ends those that have not begun."""
    if (count := min(len(items), at_most, AT_A_TIME)) < 2:
        yield from (act(client, item) for item in items)
        return
    with contextlib.ExitStack() as stack:
        idle: SimpleQueue[FileClient] = SimpleQueue()
        for _ in range(count):
            idle.put(stack.enter_context(FileClient.beside(client)))

        def work(item: ItemT) -> ResultT:
            mine = idle.get()
            try:
                return act(mine, item)
            finally:
                idle.put(mine)

        pool = ThreadPoolExecutor(count, thread_name_prefix="file")
        stack.callback(pool.shutdown, cancel_futures=True)
        yield from pool.map(work, items)


# -- pack puts ------------------------------------------------------------------------------------------
#
# Puts small files in packs (`p2p.packs`).
#
# For each pack, one question looks up all names, one block holds all bytes, and one question gives the names.
# A file with anything unusual, such as a name that is taken, is left to an ordinary put.
#
# Reads files, and waits for peers.

PACK_BYTES: Final = 4 << 20
PACKED_BYTES: Final = 256 << 10  # of the largest file in a pack


def in_packs(files: Iterable[ToPut]) -> Iterator[list[ToPut]]:
    """Divide files into packs, in their order."""
    pack: list[ToPut] = []
    size_bytes = 0
    for file in files:
        if len(pack) == MAX_PACKED_FILES or size_bytes + file.size_bytes > PACK_BYTES:
            yield pack
            pack = []
            size_bytes = 0
        pack.append(file)
        size_bytes += file.size_bytes
    if pack:
        yield pack


def put_pack(
    client: FileClient,
    files: Sequence[ToPut],
    *,
    replicas: int = DEFAULT_REPLICAS,
    replaces: bool = False,
    ttl_s: float | None = None,
) -> Iterator[tuple[Entry, int]]:
    """Put files as one pack, and yield what `FileClient.put` returns for each, in any order.

    A file whose size has changed since it was listed is left out. Raises as `FileClient.put`.
    """
    pack = new_pack(os.urandom(12).hex())
    now = time.time()
    contents: dict[Entry, bytes] = {}
    for index, file in enumerate(files, 1):
        with file.open() as source:
            data = source.read(file.size_bytes + 1)
        if len(data) != file.size_bytes:
            continue
        entry = Entry(
            name=file.name,
            version=0,
            file=packed_id(pack, index),
            size_bytes=len(data),
            block_bytes=block_bytes_for(len(data)),
            digests=xxhash.xxh3_128_digest(data) if data else b"",
            replicas=replicas,
            made_at_s=now,
            expires_at_s=now + ttl_s if ttl_s is not None else 0.0,
        )
        contents[entry] = data
    if contents:
        yield from client.put_packed(pack, contents, replicas=replicas, replaces=replaces)
