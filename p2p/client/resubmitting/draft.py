"""What a client keeps of a submission, so that it can submit the same work again if the ring loses the job.

The new job is the lost one's *successor* (`p2p.client.resubmitting.rules`), and must compute the same result.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterable
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, BinaryIO, NamedTuple

from mapreduce.errors import InputError
from mapreduce.records.inputs.identities import local_file
from mapreduce.records.inputs.remarks import Remarks
from mapreduce.records.values.columns import unpack_column
from mapreduce.system.changes.file_versions import FileVersion
from mapreduce.system.changes.locks import program_waits
from p2p.client.jobs import close_task_folder
from p2p.client.resubmitting.remainder import Arrived

# -- watched files --------------------------------------------------------------------------------------
#
# Notices that a job's files on this machine have changed since its first submission.


class WatchedFiles:
    """Files and directories, as they were when they were first added."""

    def __init__(self) -> None:
        self._versions: dict[str, dict[str, FileVersion]] = {}  # of the files that each path stands for

    def __len__(self) -> int:
        """Return the number of paths."""
        return len(self._versions)

    @program_waits()
    def add(self, paths: Iterable[str]) -> None:
        """Watch these too."""
        for path in paths:
            if path not in self._versions:
                self._versions[path] = {file: FileVersion(file) for file in _files_of(path)}

    def changed(self) -> list[str]:
        """Return those that were written, replaced or removed."""
        return [
            path
            for path, versions in self._versions.items()
            if versions.keys() != _files_of(path) or any(one.has_changed() for one in versions.values())
        ]


def _files_of(path: str) -> set[str]:
    if not os.path.isdir(path):
        return {path}
    tree = os.walk(path, followlinks=True)
    return {os.path.join(folder, name) for folder, _, names in tree for name in names}


# -- draft ----------------------------------------------------------------------------------------------

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from mapreduce.packing.specs.shipments import Shipment
    from mapreduce.packing.specs.spec import JobCode, JobPlan, PackedColumn, TaskFolder
    from mapreduce.packing.user_code.code import Code
    from mapreduce.planned import PlannedJob
    from mapreduce.records.inputs.split_planning import InputSource
    from p2p.client.blobs.planning import Blob
    from p2p.client.blobs.releasing import MappedInput
    from p2p.client.sending.upload import Upload

    Shipped = tuple[JobCode, Shipment | None]


class PackedJob(NamedTuple):
    """What cannot be made twice: globals change, and iterators and standard input are used up.

    Attributes:
        files: They hold the values of the option `lines` or `records`.
        stdin_path: This file is a copy of standard input.
        workers: They are the values of `JobPlan.session` and `JobPlan.stays_loaded`.
    """

    job: PlannedJob
    code: Code
    files: Sequence[InputSource]
    stdin_path: str | None
    workers: tuple[str, bool]


class PackedParams(NamedTuple):
    """A job's parameters as they were sent. The program may change the originals while the job runs."""

    names: tuple[str, ...]
    column: PackedColumn

    def unpacked(self) -> dict[str, object]:
        """Return the values by name."""
        return dict(zip(self.names, unpack_column(self.column.form, self.column.data), strict=True))


@dataclass(eq=False)
class Draft:
    """The state that passes from one call of `submit_job` to the next, for the same work.

    Attributes:
        stack: It owns the files of `packed` and `items_file`.
        on_change: It is called with the name of what has changed since the last job. It empties `arrived`, or
            raises.
        found: It maps each local input to the files that it stood for at first.
        remarks: They name the files that were left out then.
        sources: It lists all inputs, provided that none is on the peers.
        items_file: It holds the values of the inputs that come from memory.
        originals: It notices changes to the local inputs and side files.
        obstacle: It says why the job must not be submitted again, and is "" if it may be.
        plan: It is the plan of the last job that was accepted.
        whole_plan: It is that plan with the tasks that the job left out.
        uploads: These ring files were put for that job alone.
        blobs: That job reads these blobs.
        is_followed: A `Resubmission` follows each job to its end, so the job's blobs may arrive after it.
        is_inner: A launched script waits for the result, and no other client will.
        upload: It sends the blobs that arrive after the job.
        mapped: It knows which of their blocks the job no longer needs.
        own_paths: These files of the user are sent with the job's code.
        began_at_ns: Those files were read after this time of day.
        arrived: The next job leaves these tasks out.
        has_rival: An abandoned job may still be running.
        writes_output: This client will publish the option `output`, so tasks may upload their parts.
        task_folder: The last job's tasks upload their parts there.
    """

    stack: ExitStack
    on_change: Callable[[str], None] = lambda _name: None
    packed: PackedJob | None = None
    params: PackedParams | None = None
    found: dict[str, list[InputSource]] = field(default_factory=dict)
    remarks: Remarks = field(default_factory=Remarks)
    sources: Sequence[InputSource] | None = None
    items_file: BinaryIO | None = None
    originals: WatchedFiles = field(default_factory=WatchedFiles)
    obstacle: str = ""
    plan: JobPlan | None = None
    whole_plan: JobPlan | None = None
    uploads: Sequence[str] = ()
    blobs: Sequence[Blob] = ()
    is_followed: bool = False
    is_inner: bool = False
    upload: Upload | None = None
    mapped: MappedInput | None = None
    own_paths: Sequence[str] = ()
    began_at_ns: int = field(default_factory=time.time_ns)
    arrived: Arrived = field(default_factory=Arrived)
    has_rival: bool = False
    writes_output: bool = True
    task_folder: TaskFolder | None = None
    _shipped: Shipped | None = None

    def shipped(self, ship: Callable[[], Shipped], *, keeps: bool) -> Shipped:
        """Return the job with its modules: those of the first submission, if they can still be sent.

        Code archives are read from disk when peers ask for them, and so are the keys of a job that `keeps`
        steps.
        """
        if self._shipped is None:
            self._shipped = ship()
            return self._shipped
        earlier, _ = self._shipped
        if keeps or earlier.environment.parcels:
            code, shipment = ship()
            has_other_archives = code.environment.parcels != earlier.environment.parcels
            if has_other_archives or (keeps and code.files != earlier.files):
                self.on_change("the job's code")
                self._shipped = code, shipment
        return self._shipped

    def close_task_folder(self) -> None:
        """Remove what the last job has uploaded: nobody will publish it."""
        close_task_folder(self.task_folder)
        self.task_folder = None

    def notice_changed_files(self) -> None:
        """If a file has changed that the next job reads, plan with the files as they are now."""
        changed = set(self.originals.changed())
        if changed and (needed := changed - self._finished_files()):
            self.on_change(min(needed))
            for sources in self.found.values():
                sources[:] = [_at_present(source, changed) for source in sources]
            self.sources = None
            self.originals = WatchedFiles()

    def _finished_files(self) -> set[str]:
        """Return the inputs whose results are all in use. Programs often move or overwrite those."""
        if not self.arrived.is_in_use or self.whole_plan is None or self.packed is None:
            return set()
        sources = self.sources or ()
        needed = {local_file(source.path)[1] for source in self.arrived.needed(sources, self.whole_plan)}
        needed.update(map(os.path.abspath, self.packed.job.side_files.values()))
        return {source.path for source in sources} - needed


def _at_present(source: InputSource, changed: Collection[str]) -> InputSource:
    _, file = local_file(source.path)
    if file not in changed:
        return source
    if file != source.path or not os.path.isfile(file):
        raise InputError(f"{source.name} has changed or vanished since the job began; run it again")
    return replace(source, size_bytes=os.path.getsize(file))
