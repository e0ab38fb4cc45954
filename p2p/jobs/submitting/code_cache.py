"""Decides how long a peer keeps the packages of jobs, and the *code archives* with users' source files.

Theory
------
A peer has such code in two forms: blocks of its archive on the ring, and a local folder. Both are *idle*
while no unfinished job needs them. Each *review* lists idle code in `p2p.storage.spares`, which evicts it as
below. Only code archives count as *cached*, that is, towards the size budget of the peer's caches. A client
sends an archive again when a peer asks for it. Specs call code archives `parcels`.

======================================  ==================================================================
idle code                               is removed
======================================  ==================================================================
any                                     when it is the oldest on that list, and room is short
a code archive, after `GRACE_S`         when it is the oldest cached data, and the caches exceed the budget
a code archive, for its user's privacy  after `CODE_ARCHIVE_TTL_S`; its blocks expire by themselves
======================================  ==================================================================

A peer that drops blocks of an archive withdraws its name, or other peers would restore the copies. A crash
between the two is harmless: the copies are restored, or the archive is found to be lost and is sent again.

*Safety.* A folder can be unpacked again, but a job that outlives its client cannot replace an archive's
blocks. So every holder must know that the job needs them. All peers know a new job, since they check its
spec. Later only its keepers may know it, so they *lease* its archives: they keep telling all peers that these
are in use (`p2p.files.job_inputs`).

This peer drops no blocks while it may have missed a lease: while it may lack names or jobs (`is_behind`),
or just after its start. Each removal checks again what is needed, and an unfinished job whose spec cannot be
read needs everything.

A folder's last use is its modification time, which survives a restart.

This module removes files.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import NamedTuple, Protocol

from mapreduce.packing.specs.package_choice import ANY, Archive
from mapreduce.packing.specs.spec import JobEnvironment
from mapreduce.packing.user_code.package_store import PackageStore
from p2p.files.catalogue import ARCHIVES, Catalogue
from p2p.messages.entries import Entry
from p2p.storage.job_files import JobFiles
from p2p.storage.store import Store

CODE_ARCHIVE = "parcel.zip"
CODE_ARCHIVE_TTL_S = 7 * 24 * 3600.0
GRACE_S = 20.0  # a loop of jobs should not send its code archive in every round
REVIEW_EVERY_S = 10.0  # a lease lasts three times as long
PAUSE_S = 0.5  # between two reviews


class RingArchives(Protocol):
    """The part of `p2p.files.service.RingFiles` that has the archives."""

    catalogue: Catalogue

    @property
    def is_behind(self) -> bool: ...

    def withdraw(self, entry: Entry, now: float) -> None: ...

    def lease_files(self, entries: Sequence[Entry], now: float) -> None: ...

    def is_in_use(self, file: str) -> bool: ...


class _Folder(NamedTuple):
    store: PackageStore
    key: str


@dataclass(slots=True)
class _Facts:
    """What is known of a folder. `is_cached`: it counts towards the budget."""

    size_bytes: int
    is_code_archive: bool
    used_at_s: float
    is_cached: bool = False


@dataclass(eq=False, repr=False)
class CodeCache:
    """The packages and code archives of one peer.

    Args:
        files: It has the folders, and the jobs that were opened.
        store: It has the archives' blocks, and the spares.
        ring: It names the archives.
        unfinished_jobs: It returns the unfinished jobs that have a spec here.
        environment_of: It reads what a job needs, and returns None if that is not known.
    """

    _files: JobFiles
    _store: Store
    _ring: RingArchives
    _unfinished_jobs: Callable[[], Iterable[str]]
    _environment_of: Callable[[str], JobEnvironment | None]

    def __post_init__(self) -> None:
        self._folders: dict[_Folder, _Facts] = {}
        self._held: dict[str, Entry] = {}  # the archives with blocks here, by file; also withdrawn ones
        self._needs: dict[str, frozenset[str]] = {}  # the keys of each unfinished job
        self._known_since: dict[str, float] = {}
        self._withdrawals: dict[str, Entry] = {}
        self._began_at = inf
        self._reviewed_at = -inf
        self._lease_at = -inf
        self._due_at = 0.0
        # After its start, a peer listens this long for leases before it drops an archive.
        # One with an empty store need not: it holds archives only of jobs that it has vetted since.
        self._listens_s = 2 * REVIEW_EVERY_S if self._store.jobs else 0.0

    def use(self, keys: Iterable[str]) -> None:
        """A job uses these folders. When it has ended, they and their archives are the newest spares."""
        used = set(keys)
        for folder, facts in self._folders.items():
            if folder.key in used:
                folder.store.has(folder.key)  # this also updates the folder's modification time
                facts.used_at_s = time.time()
                self._store.spares.discard(folder)
        for file, entry in self._held.items():
            if _key_of_entry(entry) in used:
                self._store.spares.discard(file)

    def review_soon(self) -> None:
        """Some code may have become idle."""
        self._due_at = min(self._due_at, self._reviewed_at + PAUSE_S)

    def next_deadline(self) -> float:
        """When to be ticked again."""
        return 0.0 if self._withdrawals else self._due_at

    def tick(self, now: float) -> None:
        """List what is idle as spare, and announce the archives that were dropped."""
        if now >= self._due_at:
            self._review(now)
        while self._withdrawals:
            file, entry = self._withdrawals.popitem()
            if self._ring.catalogue.of_file(file) is not None:
                self._ring.withdraw(entry, now)

    def _review(self, now: float) -> None:
        self._began_at = min(self._began_at, now)
        self._reviewed_at = now
        self._due_at = now + REVIEW_EVERY_S
        archives = list(self._ring.catalogue.files(ARCHIVES))
        self._find_folders()
        self._find_held(archives)
        if not (archives or self._folders or self._held):
            return
        needed = self._needed()
        self._lease(archives, now)
        if needed is None:
            return
        self.use(needed)
        for folder, facts in sorted(self._folders.items(), key=lambda item: item[1].used_at_s):
            if folder.key not in needed:
                self._offer_folder(folder, facts)
        for file, entry in self._held.items():
            if self._ring.is_in_use(file):
                self._store.spares.discard(file)
            elif file not in self._store.spares and _key_of_entry(entry) not in needed:
                self._store.spares.add(file, partial(self._drop_archive, entry))
        self._store.spares.trim()

    def _find_folders(self) -> None:
        # Sets come first. They link to the files of packages, so removing only a package frees nothing.
        stores = self._files.sets, self._files.archives
        found = [_Folder(store, key) for store in stores for key in store.complete()]
        for folder in self._folders.keys() - found:
            del self._folders[folder]
            self._store.spares.discard(folder)
        for folder in found:
            if folder not in self._folders:
                with suppress(OSError):  # a build has just displaced it
                    self._folders[folder] = self._facts_of(folder)

    def _facts_of(self, folder: _Folder) -> _Facts:
        store, key = folder
        has_only_links = store is self._files.sets and store.is_linked(key)
        return _Facts(
            size_bytes=0 if has_only_links else store.size_bytes(key),
            is_code_archive=os.path.exists(f"{store.packages(key)}/{CODE_ARCHIVE}"),
            used_at_s=store.used_at_s(key),
        )

    def _find_held(self, archives: Sequence[Entry]) -> None:
        for entry in sorted(archives, key=lambda entry: entry.made_at_s):
            self._held[entry.file] = entry
        for file in [file for file in self._held if not self._store.job_bytes(file)]:
            del self._held[file]
            self._store.spares.discard(file)

    def _needed(self) -> set[str] | None:
        """Return the keys that unfinished jobs need; None if some job may need any."""
        needs = {job: self._keys_of(job) for job in self._unfinished_jobs()}
        self._needs = {job: keys for job, keys in needs.items() if keys is not None}
        if len(self._needs) < len(needs):
            return None
        sets = {opened.choice.key for job in needs if (opened := self._files.get(job))}
        return sets.union(*self._needs.values())

    def _keys_of(self, job: str) -> frozenset[str] | None:
        if job in self._needs:
            return self._needs[job]
        environment = self._environment_of(job)
        if environment is None:
            return None
        digests = environment.packages, *environment.parcels, *(one.digest for one in environment.installed)
        return frozenset(_key_of(digest) for digest in digests if digest)

    def _is_idle(self, key: str) -> bool:
        needed = self._needed()
        return needed is not None and key not in needed

    def _lease(self, archives: Sequence[Entry], now: float) -> None:
        """Lease the archives of the jobs that other peers may soon forget, or have forgotten."""
        self._known_since = {job: self._known_since.get(job, now) for job in self._needs}
        lasting = [job for job, since in self._known_since.items() if now >= since + REVIEW_EVERY_S]
        keys = {key for job in lasting for key in self._needs[job]}
        if keys and now >= self._lease_at:
            self._lease_at = now + REVIEW_EVERY_S / 2
            self._ring.lease_files([entry for entry in archives if _key_of_entry(entry) in keys], now)

    def _offer_folder(self, folder: _Folder, facts: _Facts) -> None:
        idle_s = time.time() - facts.used_at_s
        if facts.is_code_archive and idle_s >= CODE_ARCHIVE_TTL_S:
            self._remove(folder)
            return
        is_cached = facts.is_code_archive and idle_s >= GRACE_S
        if folder not in self._store.spares or is_cached != facts.is_cached:
            facts.is_cached = is_cached
            self._store.spares.add(
                folder,
                partial(self._drop_folder, folder),
                cached_bytes=facts.size_bytes if is_cached else 0,
                outside_bytes=facts.size_bytes,
            )

    def _drop_folder(self, folder: _Folder) -> None:
        if not self._is_idle(folder.key):
            return
        if self._folders[folder].is_cached:  # drop the blocks too: users lower the budget to erase their code
            if not self._knows_leases:
                return
            for entry in list(self._ring.catalogue.files(ARCHIVES)):
                if _key_of_entry(entry) == folder.key:
                    self._drop_archive(entry)
        self._remove(folder)

    def _remove(self, folder: _Folder) -> None:
        del self._folders[folder]
        self._store.spares.discard(folder)
        with suppress(OSError):  # the next review finds it again
            folder.store.remove(folder.key, self._store.removals.remove_folder)

    def _drop_archive(self, entry: Entry) -> None:
        if not self._knows_leases or self._ring.is_in_use(entry.file):
            return
        if self._is_idle(_key_of_entry(entry)):
            self._store.drop_job(entry.file)
            self._withdrawals[entry.file] = entry

    @property
    def _knows_leases(self) -> bool:
        if self._ring.is_behind:
            return False
        return self._reviewed_at >= self._began_at + self._listens_s


def _key_of_entry(entry: Entry) -> str:
    return _key_of(entry.name.removeprefix(ARCHIVES).partition("/")[0])


def _key_of(digest: str) -> str:
    return Archive(digest, ANY).key
