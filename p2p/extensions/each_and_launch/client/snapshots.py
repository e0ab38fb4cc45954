"""Keeps snapshots of a launched script's files as ring files.

Theory
------
    .launches/JOB/LIFE/index     a `LaunchSnapshot`: the files, and where their bytes are
    .launches/JOB/LIFE/N         a *bale*: small files end to end, or one large file

LIFE is the fencing token of the life's lock. The *current* snapshot is the index with the highest LIFE.

=========  ==========================================================  ===============================
step       does, in this order                                         if it is interrupted
=========  ==========================================================  ===============================
inherit    names the current bales below LIFE; puts its own index;     the old or the new index is
           removes the names of lower lives                            current; both have their bales
save       puts new bales under names that no index uses; replaces     the same
           the index; removes the bales that it no longer uses
=========  ==========================================================  ===============================

*A superseded life harms no later one.* It writes only below its own LIFE, and removes only there and in lower
ones. Its successor has an index before its script starts, and has its own names for all bales. Blocks stay
while any name does.

Without `--ttl` the names have no expiry until a client has fetched the files, and the script's job stays as
long (`p2p.jobs.results.lifetimes`).

The ring remembers a removed name for days, so the numbers of bales are used again. An index holds the entries
of its bales, so a reader never takes a newer bale for an older one.
"""

from __future__ import annotations

import io
import re
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import BinaryIO, Literal

from msgspec import Struct, field, msgpack
from msgspec.structs import replace

from mapreduce.errors import EnvironmentFailed
from p2p.client.file_lookups import FileUnknown
from p2p.client.files import FileClient
from p2p.files.catalogue import LAUNCHES
from p2p.messages.entries import Entry

FORMAT = 1
BALE_BYTES = 4 << 20
SMALL_BYTES = 1 << 20  # smaller files share a bale, and a bale with fewer live bytes is merged into the next
RENEW_AFTER_S = 86400.0  # names may expire, but a script may run for longer
SPARE_TTL_S = 8 * 86400.0  # of a snapshot that is no only copy


class Saved(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One path that differs from the launch's inputs. Paths are bytes, as they need not be UTF-8."""

    path: bytes
    kind: Literal["file", "unfinished", "folder", "link", "removed"]  # unfinished: open for writing
    is_shared: bool = False
    mode: int = 0
    mtime_ns: int = 0
    target: bytes = b""  # of a link
    size: int = 0
    bale: str = field(default="", name="pack")  # the id of a ring file
    offset: int = 0
    copy: str = ""  # names this version: the file in which the life has staged its bytes


class LaunchSnapshot(Struct, frozen=True, kw_only=True):
    """What a life has saved."""

    format: int = FORMAT
    files: tuple[Saved, ...] = ()
    bales: dict[str, Entry] = field(default_factory=dict, name="packs")
    open_paths: tuple[bytes, ...] = ()  # the shared files that were open for writing, now or at a restart
    taken_at_s: float = 0.0
    resumes: int = 0  # how many lives have begun with saved files
    request: int = 0  # the version of the latest request for all files that it answers
    has_all_files: bool = False  # false if only the shared ones could be saved then
    is_last: bool = False  # the job has ended, and these are all its files
    project: bytes = b""  # a detached script's directory among the paths


def folder_of(job: str) -> str:
    """Return how all ring names of a launch begin."""
    return f"{LAUNCHES}{job}/"


def _life_of(name: str) -> int | None:
    found = re.fullmatch(r"\.launches/\w+/(\d+)/\w+", name)
    return int(found[1]) if found else None


def current_snapshot(client: FileClient, job: str) -> tuple[int, LaunchSnapshot] | None:
    """Return the latest life that has saved anything, and its snapshot."""
    indexes = [row.name for row in client.files(folder_of(job)) if row.name.endswith("/index")]
    lives = [life for life in map(_life_of, indexes) if life is not None]
    if not lives:
        return None
    snapshot = msgpack.decode(client.read(f"{folder_of(job)}{max(lives)}/index"), type=LaunchSnapshot)
    if snapshot.format > FORMAT:
        raise EnvironmentFailed("a later release of ringreduce has saved the script's files: upgrade")
    return max(lives), snapshot


def in_bale_order(files: Iterable[Saved]) -> list[Saved]:
    """Sort files so that a `BaleReader` fetches each block once."""
    return sorted(files, key=lambda file: (file.bale, file.offset))


class BaleReader:
    """Reads saved files, and remembers the last block."""

    def __init__(self, client: FileClient, bales: Mapping[str, Entry]) -> None:
        self._client = client
        self._bales = bales
        self._place = ("", 0)
        self._block = b""

    def pieces(self, file: Saved) -> Iterator[bytes]:
        """Yield a file's content."""
        position = file.offset
        end = file.offset + file.size
        while position < end:
            bale = self._bales[file.bale]
            number, start = divmod(position, bale.block_bytes)
            if self._place != (file.bale, number):
                self._block = self._client.block(bale, number)
                self._place = (file.bale, number)
            length = min(end - position, bale.block_bytes - start)
            yield self._block[start : start + length]
            position += length


class SnapshotWriter:
    """Writes the snapshots of one life. After a `PeerError`, the call may be repeated."""

    def __init__(
        self, client: FileClient, job: str, life: int, *, replicas: int, ttl_s: float | None
    ) -> None:
        self.latest = LaunchSnapshot()
        self._client = client
        self._job = job
        self._life = life
        self._folder = f"{folder_of(job)}{life}/"
        self._replicas = replicas
        self._ttl_s = None if ttl_s is None else ttl_s + RENEW_AFTER_S
        self._bales: dict[str, Entry] = {}  # of the snapshot that is being written
        self._indexed: set[str] = set()  # names that the stored index may use: a failed put may have won
        self._free_names: Iterator[str] = iter(())

    def inherit(self) -> LaunchSnapshot:
        """Make the shared files of the current snapshot this life's own.

        Raises:
            EnvironmentFailed: a later life has begun.
        """
        life, found = current_snapshot(self._client, self._job) or (0, LaunchSnapshot())
        if life > self._life:
            raise EnvironmentFailed("the script has started again on another peer")
        files = tuple(file for file in found.files if file.is_shared and file.kind != "unfinished")
        resumes = found.resumes + 1 if files else found.resumes
        snapshot = LaunchSnapshot(
            files=files,
            open_paths=found.open_paths,
            taken_at_s=found.taken_at_s,
            resumes=resumes,
            project=found.project,
        )
        self._begin()
        self._publish(snapshot, found.bales)
        return self.latest

    @property
    def needs_renewal(self) -> bool:
        """Whether to save even if nothing has changed, so that no name expires."""
        ages_s = [time.time() - bale.made_at_s for bale in self.latest.bales.values()]
        ages_s.append(time.time() - self.latest.taken_at_s)
        return bool(self.latest.files) and max(ages_s) > RENEW_AFTER_S

    def save(self, snapshot: LaunchSnapshot, staging: Path) -> None:
        """Store a snapshot. The versions that the latest one lacks are read from `staging`."""
        self._begin()
        stored = {file.copy: file for file in self.latest.files if file.bale}
        by_bale: dict[str, list[Saved]] = defaultdict(list)
        files: list[Saved] = []
        small: list[Saved] = []
        for file in snapshot.files:
            if file.copy in stored:
                by_bale[stored[file.copy].bale].append(stored[file.copy])
            elif not file.size:
                files.append(file)
            elif file.size < SMALL_BYTES:
                small.append(file)
            else:
                with (staging / file.copy).open("rb") as source:
                    files += self._put_bale(source, [file])
        for members in by_bale.values():
            if small and sum(file.size for file in members) < SMALL_BYTES:
                small += members
            else:
                files += members
        files += self._put_small(small, staging)
        self._publish(replace(snapshot, files=tuple(files), resumes=self.latest.resumes), self.latest.bales)

    def _begin(self) -> None:
        self._bales = {}
        names = (f"{self._folder}{number}" for number in count())
        self._free_names = (name for name in names if name not in self._indexed)

    def _put_small(self, files: list[Saved], staging: Path) -> Iterator[Saved]:
        reader = BaleReader(self._client, self.latest.bales)
        content = io.BytesIO()
        members: list[Saved] = []
        for file in files:
            members.append(replace(file, offset=content.tell()))
            if file.bale:
                content.writelines(reader.pieces(file))
            else:
                content.write((staging / file.copy).read_bytes())
            if content.tell() >= BALE_BYTES or file is files[-1]:
                yield from self._put_bale(content, members)
                content = io.BytesIO()
                members = []

    def _put_bale(self, source: BinaryIO, members: list[Saved]) -> list[Saved]:
        entry = self._put(source, next(self._free_names), self._ttl_s)
        self._bales[entry.file] = entry
        return [replace(file, bale=entry.file) for file in members]

    def _put(self, source: BinaryIO, name: str, ttl_s: float | None) -> Entry:
        entry, _ = self._client.put(source, name, replicas=self._replicas, replaces=True, ttl_s=ttl_s)
        return entry

    def _owned(self, bale: Entry) -> Entry:
        """Give a bale a new name, unless it has one of this life that lasts."""
        now = time.time()
        if bale.name.startswith(self._folder) and now - bale.made_at_s < RENEW_AFTER_S / 2:
            return bale
        expires_at_s = 0.0 if self._ttl_s is None else now + self._ttl_s
        renewed = replace(bale, name=next(self._free_names), made_at_s=now, expires_at_s=expires_at_s)
        self._client.link(renewed, renewed.name)
        return renewed

    def _publish(self, snapshot: LaunchSnapshot, earlier_bales: Mapping[str, Entry]) -> None:
        for file in snapshot.files:
            if file.bale and file.bale not in self._bales:
                self._bales[file.bale] = self._owned(earlier_bales[file.bale])
        snapshot = replace(snapshot, bales=self._bales)
        index = f"{self._folder}index"
        names = {index, *(bale.name for bale in self._bales.values())}
        self._indexed |= names
        # An index without bales is no reason to keep the script's job for good.
        ttl_s = self._ttl_s if self._bales else self._ttl_s or SPARE_TTL_S
        self._put(io.BytesIO(msgpack.encode(snapshot)), index, ttl_s)
        self._indexed = names
        self.latest = snapshot
        for row in self._client.files(folder_of(self._job)):
            life = _life_of(row.name)
            if life is not None and life <= self._life and row.name not in names:
                with suppress(FileUnknown):
                    self._client.remove(row.name)
