"""Makes local files of the side files that are stored on the ring, once for each job and peer.

The first task of a job on this peer waits for their blocks (`p2p.files.task_inputs`). They are then copied
into the job's directory (`p2p.files.blobs.extent_copies`). Until that is done, the job's tasks wait here,
which does not count against their time limit. If it fails, they fail, and the next attempt begins anew.
The tables of `cache=` are copied only once for all jobs (`p2p.files.blobs.table_copies`).

Has files written and removed.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from functools import partial

from mapreduce.engines.protocol.effects import RunTask
from mapreduce.errors import describe_os_error
from mapreduce.plan import CACHE_TABLES
from p2p.blobs import Extent
from p2p.blocks import RingPath
from p2p.files.blobs.extent_copies import ExtentCopies, ExtentCopy, Target
from p2p.files.blobs.table_copies import TableCopies
from p2p.storage.job_files import JobFiles, OpenedJob


@dataclass(slots=True)
class _Copying:
    """The side files of one job, and the tasks that wait for them."""

    copy: ExtentCopy
    tasks: list[RunTask] = field(default_factory=list)


class SideCopies:
    """The side files on the ring of this peer's jobs."""

    def __init__(self, files: JobFiles, copies: ExtentCopies, tables: TableCopies) -> None:
        self._files = files
        self._copies = copies
        self._tables = tables
        self._copying: dict[str, _Copying] = {}
        self._stopping: dict[str, ExtentCopy] = {}  # of dropped jobs; their threads may still write
        self._ready: set[str] = set()

    @property
    def has_news(self) -> bool:
        """Whether `finished` has something to tell."""
        return any(copying.copy.is_done for copying in self._copying.values())

    def wanted(self, job: str) -> list[RingPath]:
        """Return the files whose blocks must be here before a task of this job is run."""
        opened = self._files.get(job)
        if opened is None or job in self._ready or job in self._copying:
            return []
        paths = (RingPath.parse(one.path) for one in opened.plan.side_inputs)
        return [path for path in paths if path is not None and path.file not in self._tables]

    def holds(self, task: RunTask, now: float) -> bool:
        """Keep a task until its job's side files are ready; return False if they are."""
        job = task.setup.job
        opened = self._files.get(job)
        if opened is None or not opened.plan.side_inputs or job in self._ready:
            return False
        if job not in self._copying:
            # A job that is back at once waits for its stopped copy, which writes to the same paths.
            copy = self._stopping.pop(job) if job in self._stopping else self._begin(job, opened, now)
            self._copying[job] = _Copying(copy)
        self._copying[job].tasks.append(task)
        return True

    def finished(self) -> Iterator[tuple[RunTask, str]]:
        """Yield the tasks that wait no longer, each with the reason why it fails, or "" to run it anew."""
        for job in [job for job, copy in self._stopping.items() if copy.is_done]:
            del self._stopping[job]
            if self._files.get(job) is None:
                self._files.drop_job(job)  # an archive may have made its directory again
        for job in [job for job, copying in self._copying.items() if copying.copy.is_done]:
            copying = self._copying.pop(job)
            copy = copying.copy
            if copy.problem or copy.is_stopped:
                self._tables.abandon(job)
            elif self._tables.finish(job):
                self._ready.add(job)
            for task in copying.tasks:
                yield task, "" if copy.is_lost else copy.problem  # a task waits for lost blocks patiently

    def cancel(self, job: str, attempt: int) -> None:
        """The attempt is not wanted any more."""
        copying = self._copying.get(job)
        if copying is not None:
            copying.tasks = [task for task in copying.tasks if task.attempt != attempt]

    def drop_job(self, job: str) -> None:
        """The job's files are being removed."""
        self._ready.discard(job)
        copying = self._copying.pop(job, None)
        if copying is not None:
            self._copies.cancel(copying.copy)
            self._stopping[job] = copying.copy

    def _begin(self, job: str, opened: OpenedJob, now: float) -> ExtentCopy:
        try:
            return self._copies.begin(list(_targets(job, opened, self._tables)), now, leaves_reserve=False)
        except ValueError as error:
            return ExtentCopy(problem=str(error))
        except OSError as error:
            return ExtentCopy(problem=describe_os_error(error))


def _targets(job: str, opened: OpenedJob, tables: TableCopies) -> Iterator[tuple[Extent, Target]]:
    from mapreduce.packing.user_code.side_directories import inside, unpack_directory

    for one in opened.plan.side_inputs:
        path = RingPath.parse(one.path)
        if path is None:
            raise ValueError(f"side file {one.name} is no file of the ring")
        extent = Extent(replace(path, name="", span=None), path.offset, path.length_bytes, digest="")
        destination = opened.side_files[one.name]
        if one.is_archive:
            yield extent, partial(unpack_directory, directory=destination)
        elif one.name.startswith(CACHE_TABLES) and path.span is None:
            yield tables.target(job, extent, inside(destination, one.member))
        else:
            yield extent, inside(destination, one.member)
