"""Gets the packages of jobs onto this peer, from an archive on the ring.

Theory
------
A spec only names its packages, by a digest. Their archive for one platform is a hidden file of the ring
(`archive_name`), which the client puts there when a peer asks for it (`p2p.client.environments`).

==========  ==========================================================  =================================
state       when                                                        next
==========  ==========================================================  =================================
READY       the store has the set, or exactly these are installed       stays while the job is here
BUILDING    the archive's blocks are fetched, or a thread unpacks it    READY; WANTED if it is lost or
                                                                        damaged; FAILED if the disk fails
WANTED      the ring has no usable archive                              BUILDING when it has another
FAILED      the client has no wheels for this platform, the disk has    BUILDING after `RETRY_S`
            failed, or a second archive was lost too
==========  ==========================================================  =================================

No code of a job runs here before READY. One build serves all jobs with the same packages, and a peer that
is killed leaves no set that looks complete (`mapreduce.loading.package_store`).

A peer that meets a running job and is not READY says so in its gossip, so the leader leaves it out
(`mapreduce.copies.environment_rules`). It takes that back when it is READY.

This module reads the store, and writes files in a thread.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from math import inf

from mapreduce.copies.environment_rules import LACKS_META, lacks_text
from mapreduce.errors import describe_os_error
from mapreduce.inputs.pieces import pieces_path
from mapreduce.inputs.streams import open_stored
from mapreduce.loading.package_store import PackageSet, PackageStore
from mapreduce.loading.versions import own_platform
from mapreduce.specs.environments import is_installed_here, set_key
from mapreduce.specs.spec import JobEnvironment
from p2p.blocks import RingPath, attempt_of
from p2p.core.arrivals import JobArrivals
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.files.block_keeper import BlockKeeper
from p2p.files.catalogue import INPUTS, Catalogue
from p2p.messages.entries import Entry
from p2p.storage.pieces import pieces_here
from p2p.storage.segments import FILE_STAGE
from p2p.storage.store import Store

__all__ = ["JobPackages", "State", "archive_name"]

POLL_S = 0.02
RETRY_S = 5.0
MAX_LOSSES = 64


class State(Enum):
    """How far a peer is with a job's packages."""

    READY = auto()
    BUILDING = auto()
    WANTED = auto()
    FAILED = auto()


def archive_name(packages: str, platform: str) -> str:
    """Return the ring file that holds the packages with a digest for a platform."""
    return f"{INPUTS}packages/{packages}/{platform}.zip"


@dataclass(slots=True)
class _Build:
    """One try to build a set. Its thread sets one of `built`, `is_lost` and `failure`."""

    entry: Entry
    lacking: set[int]
    thread: threading.Thread | None = None
    built: PackageSet | None = None
    is_lost: bool = False
    failure: str = ""
    ended_at: float = inf


class JobPackages(JobPart):
    """The packages of this peer's jobs.

    Args:
        context: this peer.
        sets: where they are unpacked.
        store, arrivals, blocks, catalogue: find and fetch the archives.
    """

    def __init__(
        self,
        context: Context,
        sets: PackageStore,
        store: Store,
        arrivals: JobArrivals,
        blocks: BlockKeeper,
        catalogue: Catalogue,
    ) -> None:
        self._context = context
        self._sets = sets
        self._store = store
        self._arrivals = arrivals
        self._blocks = blocks
        self._catalogue = catalogue
        self._builds: dict[str, _Build] = {}  # by the key of the set
        self._ready: dict[str, PackageSet | None] = {}  # by job; holding a set keeps it on the disk
        self._waiting: dict[str, Callable[[float], None]] = {}
        self._missed: dict[str, JobEnvironment] = {}  # running jobs that are not READY
        self._lost: deque[tuple[str, str]] = deque(maxlen=MAX_LOSSES)  # (key, file)
        self._due_at = inf

    def obtain(self, job: str, environment: JobEnvironment, now: float) -> tuple[State, str]:
        """Return the state of a job's packages, with the reason if FAILED; build them if possible."""
        if not environment.packages or job in self._ready:
            return State.READY, ""
        key = set_key(environment)
        build = self._builds.get(key)
        if build is not None and build.ended_at == inf:
            return State.BUILDING, ""
        if (found := self._sets.find(key)) is not None or is_installed_here(environment):
            self._ready[job] = found
            return State.READY, ""
        if own_platform() in environment.unserved:
            return State.FAILED, f"the job's packages are not to be had for {own_platform()}"
        entry = self._catalogue.get(archive_name(environment.packages, own_platform()))
        if build is not None and build.failure:
            return State.FAILED, f"the job's packages cannot be stored: {build.failure}"
        if entry is None:
            return State.WANTED, ""
        if build is not None and build.is_lost and build.entry.file == entry.file:
            if any(lost == key and file != entry.file for lost, file in self._lost):
                return State.FAILED, "the job's packages cannot be fetched from other peers"
            self._lost.append((key, entry.file))
            return State.WANTED, ""
        self._begin(key, entry, now)
        return State.BUILDING, ""

    def call_after_build(self, job: str, call: Callable[[float], None]) -> None:
        """Have a function called once, with the time, when a build has ended."""
        self._waiting[job] = call

    def may_work_on(self, job: str, environment: JobEnvironment, now: float) -> bool:
        """Whether a running job's packages are READY. If not, keep trying, and have this peer left out."""
        if self.obtain(job, environment, now)[0] is not State.READY:
            if job not in self._missed:
                self._context.warn(f"job {job[:12]} runs without this peer until its packages are here")
            self._missed[job] = environment
            self._due_at = min(self._due_at, now + RETRY_S)
        elif self._missed.pop(job, None) is None:
            return True
        self._announce(now)
        return job not in self._missed

    def tick(self, now: float) -> None:
        """Notice builds that have ended, and try again for running jobs."""
        if now < self._due_at:
            return
        has_ended = False
        for key, build in list(self._builds.items()):
            if build.ended_at == inf and not (build.thread.is_alive() if build.thread else build.lacking):
                build.ended_at, has_ended = now, True
            elif now >= build.ended_at + RETRY_S:
                del self._builds[key]
        for job in list(self._waiting) if has_ended else ():
            self._waiting.pop(job)(now)
        for job, environment in list(self._missed.items()):
            self.may_work_on(job, environment, now)
        self._announce(now)
        is_building = any(build.ended_at == inf for build in self._builds.values())
        self._due_at = now + (POLL_S if is_building else RETRY_S if self._builds or self._missed else inf)

    def next_deadline(self) -> float:
        """When to be ticked again."""
        return self._due_at

    def drop_job(self, job: str) -> None:
        """The job's set may be evicted from now on."""
        self._ready.pop(job, None)
        self._waiting.pop(job, None)
        self._missed.pop(job, None)  # the next tick announces it

    forget_job = drop_job

    def _announce(self, now: float) -> None:
        meta = dict(self._context.swim.me.meta)
        lacks = lacks_text(one.packages for one in self._missed.values())
        if lacks != meta.pop(LACKS_META, "") and not self._context.swim.stopped:
            if lacks:
                meta[LACKS_META] = lacks
            self._context.set_own_meta(tuple(sorted(meta.items())), now)

    def _begin(self, key: str, entry: Entry, now: float) -> None:
        self._blocks.use(entry.file, now)
        lacking = [
            n for n in range(entry.blocks) if not self._store.holds(entry.file, FILE_STAGE, attempt_of(n))
        ]
        build = self._builds[key] = _Build(entry, set(lacking))
        self._due_at = min(self._due_at, now + POLL_S)
        if not lacking:
            self._unpack(key, build)
        everybody = sorted(self._context.member_ids())
        for block in lacking:
            nodes = dict.fromkeys([*self._blocks.holders(entry.file, block), *everybody])
            others = [node for node in nodes if node != self._context.me]
            fetched = partial(self._fetched, key, build, block)
            self._arrivals.want(entry.file, FILE_STAGE, attempt_of(block), others, fetched, now)

    def _fetched(self, key: str, build: _Build, block: int, reason: str, now: float) -> None:
        if block not in build.lacking:
            return
        self._blocks.use(build.entry.file, now)
        build.lacking.discard(block)
        if reason:
            build.is_lost, build.lacking = True, set()
        elif not build.lacking:
            self._unpack(key, build)

    def _unpack(self, key: str, build: _Build) -> None:
        entry = build.entry
        path = RingPath(
            file=entry.file, block_bytes=entry.block_bytes, size_bytes=entry.size_bytes, name="p.zip"
        )
        try:
            archive = pieces_path(pieces_here(self._store, path, 0, -1), entry.size_bytes, path.name)
        except OSError:
            build.is_lost = True
            return
        build.thread = threading.Thread(target=_build, args=(self._sets, key, archive, build), daemon=True)
        build.thread.start()


def _build(sets: PackageStore, key: str, archive: str, build: _Build) -> None:
    """Unpack an archive that lies in the peer's store. Runs in a thread, and touches only `build`."""
    from mapreduce.loading.distributions import unzip

    try:
        with open_stored(archive, "the job's packages") as file:
            build.built = sets.build(key, partial(unzip, file))
    except OSError as error:
        build.failure = describe_os_error(error)
    except Exception:  # the archive is damaged: the store, zipfile and zlib each have their own errors
        build.is_lost = True
