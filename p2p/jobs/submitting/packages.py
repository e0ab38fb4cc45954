"""Gets the packages and the own files of jobs onto this peer, from archives on the ring.

Theory
------
A spec only names them, by digests, and this peer chooses what it lacks
(`mapreduce.packing.specs.package_choice`). Each archive is a hidden file of the ring (`archive_name`), which
the client puts there when a peer asks for it (`p2p.client.sending.environments`). A package is unpacked once,
into `packages/`. A job's directory of packages, its *set*, has hard links to those files, so jobs that differ
in one package share the others. Its own files are unpacked anew, since a task may write to them. The archive
of a script block is a set by itself.

==========  ==========================================================  =================================
state       when                                                        next
==========  ==========================================================  =================================
READY       the set is there, and the job's own files are in place      stays while the job is here
BUILDING    archives are fetched, or a thread unpacks or links them     READY; WANTED if one is lost or
                                                                        damaged; FAILED if the disk fails
WANTED      the ring lacks a usable archive                             BUILDING when it has another
FAILED      the client has no wheels for this platform, the disk is     BUILDING after `RETRY_S`
            full or has failed, a second archive was lost too, or what
            was sent does not import here
==========  ==========================================================  =================================

No code of a job runs here before READY. One build serves all jobs with the same packages, and a peer that
is killed leaves no set that looks complete (`mapreduce.packing.user_code.package_store`).

A peer that meets a running job and is not READY says so in its gossip, so the leader leaves it out
(`mapreduce.engines.ring.replicas.environment_rules`). It takes that back when it is READY.

`p2p.jobs.submitting.code_cache` removes what no job needs any more.

This module writes files in threads; `p2p.files.blobs.extent_copies` brings the archives.
"""

from __future__ import annotations

import errno
import os
import shutil
import threading
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from math import inf
from typing import IO, NamedTuple
from zipfile import BadZipFile, ZipFile

from mapreduce.engines.protocol.failures import NO_ROOM
from mapreduce.engines.ring.replicas.environment_rules import LACKS_META, lacks_text
from mapreduce.errors import describe_os_error
from mapreduce.packing.specs.package_choice import Archive, Choice
from mapreduce.packing.specs.unpacking import unpack_code_archive
from mapreduce.packing.user_code.package_store import PackageSet, PackageStore
from mapreduce.records.inputs.partial_files import BlockDamaged, BlockNotHere
from mapreduce.system.whole_files import create_private
from p2p.blobs import Extent
from p2p.blocks import RingPath
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.files.blobs.extent_copies import ExtentCopies, ExtentCopy
from p2p.files.catalogue import Catalogue, archive_name
from p2p.jobs.submitting.code_cache import CODE_ARCHIVE, CodeCache
from p2p.messages.entries import Entry
from p2p.reasons import LOST
from p2p.storage.job_files import JobFiles, OpenedJob

POLL_S = 0.02
RETRY_S = 5.0
MAX_LOSSES = 64
MAX_BUILDS = 16


class State(Enum):
    """How far a peer is with a job's packages."""

    READY = auto()
    BUILDING = auto()
    WANTED = auto()
    FAILED = auto()


class Standing(NamedTuple):
    """A state, with the reason if FAILED and the requests for archives if WANTED."""

    state: State
    reason: str = ""
    requests: tuple[str, ...] = ()


@dataclass(slots=True)
class _Build:
    """One try to unpack an archive, or to fill a job's directory (`file`). Its thread sets the outcome."""

    file: str = ""
    copy: ExtentCopy | None = None
    thread: threading.Thread | None = None
    built: PackageSet | None = None
    is_lost: bool = False
    failure: str = ""
    ended_at: float = inf

    @property
    def is_under_way(self) -> bool:
        if self.copy is not None:
            return not self.copy.is_done
        return self.thread is not None and self.thread.is_alive()

    def end(self, now: float) -> None:
        self.ended_at = now
        problem = "" if self.copy is None else self.copy.problem
        if problem == NO_ROOM:
            self.failure = problem
        elif problem:
            self.is_lost = True


@dataclass(eq=False, repr=False)
class JobPackages(JobPart):
    """The packages of this peer's jobs.

    Args:
        files: It has the stores for packages.
        catalogue, copies: They find and fetch the archives.
        cache: It removes unused packages and own files.
    """

    _context: Context
    _files: JobFiles
    _catalogue: Catalogue
    _copies: ExtentCopies
    _cache: CodeCache

    def __post_init__(self) -> None:
        self._sets = self._files.sets
        self._archives = self._files.archives
        self._builds: dict[str, _Build] = {}  # by the key of the archive
        self._placings: dict[str, _Build] = {}  # by job
        self._unusable: dict[str, str] = {}  # the reason, by job
        self._ready: dict[str, PackageSet | None] = {}  # by job; holding a set keeps it on the disk
        self._waiting: dict[str, Callable[[float], None]] = {}
        self._missed: dict[str, OpenedJob] = {}  # running jobs that are not READY
        self._lost: deque[tuple[str, str]] = deque(maxlen=MAX_LOSSES)  # (key, file)
        self._due_at = inf

    def obtain(self, job: str, opened: OpenedJob, now: float) -> Standing:
        """Return the state of a job's packages and own files; build them if possible."""
        choice = opened.choice
        if reason := choice.failure or self._unusable.get(job):
            return Standing(State.FAILED, reason)
        if not (choice.packages or choice.code_archives) or job in self._ready:
            return Standing(State.READY)
        if (placing := self._placings.get(job)) is not None:
            return self._standing_of_placing(job, placing)
        self._cache.use([choice.key, *(archive.key for archive in (*choice.packages, *choice.code_archives))])
        found = self._sets.find(choice.key) if choice.key else None
        if found is not None and not choice.code_archives:
            self._ready[job] = found
            return Standing(State.READY)
        missing_packages = () if found else choice.packages
        archives = [self._archive(archive, now) for archive in (*missing_packages, *choice.code_archives)]
        if failed := [archive for archive in archives if archive.state is State.FAILED]:
            return failed[0]
        if requests := tuple(request for archive in archives for request in archive.requests):
            return Standing(State.WANTED, requests=requests)
        if all(archive.state is State.READY for archive in archives):
            self._begin_placing(job, opened, found, now)
        return Standing(State.BUILDING)

    def _standing_of_placing(self, job: str, placing: _Build) -> Standing:
        if placing.ended_at == inf:
            return Standing(State.BUILDING)
        if placing.failure:
            return Standing(State.FAILED, f"the job's packages cannot be stored: {placing.failure}")
        self._ready[job] = self._placings.pop(job).built
        return Standing(State.READY)

    def _begin_placing(self, job: str, opened: OpenedJob, found: PackageSet | None, now: float) -> None:
        """Fill a job's directory from its archives, unless another job is filling it already."""
        directory = opened.private[0]
        # The jobs of a session share their directory, and an executor begins several at once.
        for placing in self._placings.values():
            if placing.file == directory and placing.ended_at == inf:
                self._placings[job] = placing
                return
        placing = self._placings[job] = _Build(directory, built=found)
        self._start(placing, partial(_place, self._sets, self._archives, opened.choice, directory), now)

    def _archive(self, archive: Archive, now: float) -> Standing:
        key = archive.key
        store = self._sets if archive.is_block else self._archives
        build = self._builds.get(key)
        if build is not None and build.ended_at == inf:
            return Standing(State.BUILDING)
        if store.has(key):
            return Standing(State.READY)
        entry = self._catalogue.get(archive_name(archive.digest, archive.platform))
        if build is not None and build.failure:
            return Standing(State.FAILED, f"the job's packages cannot be stored: {build.failure}")
        if entry is None:
            return Standing(State.WANTED, requests=(archive.request,))
        if build is not None and build.is_lost and build.file == entry.file:
            if any(lost == key and file != entry.file for lost, file in self._lost):
                return Standing(State.FAILED, "the job's packages cannot be fetched from other peers")
            self._lost.append((key, entry.file))
            return Standing(State.WANTED, requests=(archive.request + ("" if archive.is_block else LOST),))
        if sum(one.ended_at == inf for one in self._builds.values()) < MAX_BUILDS:
            self._begin(archive, entry, now)
        return Standing(State.BUILDING)

    def give_up(self, job: str, reason: str) -> None:
        """What was sent for a job does not work on this peer."""
        self._unusable[job] = reason

    def call_after_build(self, job: str, call: Callable[[float], None]) -> None:
        """Have a function called once, with the time, when a build has ended."""
        self._waiting[job] = call

    def may_work_on(self, job: str, opened: OpenedJob, now: float) -> bool:
        """Whether a running job's packages are READY. If not, keep trying, and have this peer left out."""
        if self.obtain(job, opened, now).state is not State.READY:
            if job not in self._missed:
                self._context.warn(f"job {job[:12]} runs without this peer until its packages are here")
            self._missed[job] = opened
            self._due_at = min(self._due_at, now + RETRY_S)
        elif self._missed.pop(job, None) is None:
            return True
        self._announce(now)
        return job not in self._missed

    def tick(self, now: float) -> None:
        """Notice builds that have ended, and try again for running jobs."""
        self._cache.tick(now)
        if now < self._due_at:
            return
        has_ended = False
        for builds in (self._builds, self._placings):
            for key, build in list(builds.items()):
                if build.ended_at == inf and not build.is_under_way:
                    build.end(now)
                    has_ended = True
                elif now >= build.ended_at + RETRY_S:
                    del builds[key]
        if has_ended:
            for job in list(self._waiting):
                self._waiting.pop(job)(now)
        for job, opened in list(self._missed.items()):
            self.may_work_on(job, opened, now)
        self._announce(now)
        under_way = [*self._builds.values(), *self._placings.values()]
        is_building = any(build.ended_at == inf for build in under_way)
        if is_building:
            self._due_at = now + POLL_S
        elif under_way or self._missed:
            self._due_at = now + RETRY_S
        else:
            self._due_at = inf

    def next_deadline(self) -> float:
        """When to be ticked again."""
        return min(self._due_at, self._cache.next_deadline())

    def drop_job(self, job: str) -> None:
        """The job's set may be evicted from now on."""
        if job in self._ready:
            self._cache.review_soon()
        for by_job in (self._ready, self._placings, self._unusable, self._waiting, self._missed):
            by_job.pop(job, None)  # the next tick announces what is no longer missed

    forget_job = drop_job

    def _announce(self, now: float) -> None:
        meta = dict(self._context.swim.me.meta)
        lacks = lacks_text(one.choice.name for one in self._missed.values())
        if lacks != meta.pop(LACKS_META, "") and not self._context.swim.stopped:
            if lacks:
                meta[LACKS_META] = lacks
            self._context.set_own_meta(tuple(sorted(meta.items())), now)

    def _begin(self, archive: Archive, entry: Entry, now: float) -> None:
        path = RingPath(file=entry.file, block_bytes=entry.block_bytes, size_bytes=entry.size_bytes, name="")
        whole = Extent(path, 0, path.size_bytes, digest="")
        build = self._builds[archive.key] = _Build(entry.file)
        unpack = partial(_build, self._sets if archive.is_block else self._archives, archive, build)
        build.copy = self._copies.begin([(whole, unpack)], now, leaves_reserve=False)
        self._due_at = min(self._due_at, now + POLL_S)

    def _start(self, build: _Build, work: Callable[[_Build], None], now: float) -> None:
        build.thread = threading.Thread(target=work, args=(build,), daemon=True)
        build.thread.start()
        self._due_at = min(self._due_at, now + POLL_S)


def _build(store: PackageStore, archive: Archive, build: _Build, file: IO[bytes]) -> None:
    """Unpack an archive. Runs in a thread, and touches only `build`."""
    try:
        from mapreduce.packing.user_code.distributions import unzip

        fill = partial(_keep if archive.is_code_archive else unzip, file)
        built = store.build(archive.key, fill, sweeps=archive.is_block)
        build.built = built if archive.is_block else None  # each one that is held costs a descriptor
    except (BlockDamaged, BlockNotHere):  # it is fetched again
        raise
    except OSError as error:
        build.failure = describe_os_error(error)
    except ImportError as error:
        build.failure = f"ringreduce is not completely installed: {error}"
    except Exception:  # the archive is damaged: zipfile and zlib each have their own errors
        build.is_lost = True


def _keep(file: IO[bytes], directory: str) -> None:
    with create_private(f"{directory}/{CODE_ARCHIVE}") as copy:
        shutil.copyfileobj(file, copy)
        if ZipFile(copy).testzip() is not None:
            raise BadZipFile


def _place(sets: PackageStore, archives: PackageStore, choice: Choice, code: str, build: _Build) -> None:
    """Make a job's set, and unpack its own files into its directory. Runs in a thread, like `_build`."""
    try:
        if choice.key and build.built is None:
            parts = [(sets if one.is_block else archives, one.key) for one in choice.packages]
            build.built = sets.build(choice.key, partial(_merge, parts))
        for one in choice.code_archives:
            with (
                closing(_found(archives, one.key)) as code_archive,
                ZipFile(f"{code_archive.packages}/{CODE_ARCHIVE}") as files,
            ):
                unpack_code_archive(files, code)
        if choice.code_archives or not choice.packages[-1].is_block:
            archives.sweep()
    except OSError as error:
        build.failure = describe_os_error(error)
    except Exception as error:  # zipfile and zlib each have their own errors
        build.failure = f"an archive in packages/ is damaged: {error}"


def _found(store: PackageStore, key: str) -> PackageSet:
    if (found := store.find(key)) is None:
        raise FileNotFoundError(errno.ENOENT, "they were evicted before they could be used")
    return found


def _merge(parts: Sequence[tuple[PackageStore, str]], target: str) -> None:
    """Link the files of unpacked archives into a directory; one that is there already stays."""
    for store, key in parts:
        with closing(_found(store, key)) as part:
            for directory, _, names in os.walk(part.packages):
                there = target + directory.removeprefix(part.packages)
                os.makedirs(there, exist_ok=True)
                for name in names:
                    try:
                        os.link(f"{directory}/{name}", f"{there}/{name}")
                    except FileExistsError:
                        pass
                    except OSError:  # some file systems have no hard links
                        shutil.copy(f"{directory}/{name}", there)
