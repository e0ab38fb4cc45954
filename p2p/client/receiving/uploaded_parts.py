"""Finds the parts that a job's tasks have uploaded: in its task folder, or else in its published output.

Publishing may rewrite or renumber parts of Parquet and CSV. The job's record is final by then, so the
publisher first puts the new names and digests into a small hidden file of the ring.

`mapreduce.records.outputs.task_folders` has the argument.
"""

from __future__ import annotations

import io
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property
from shutil import copyfileobj
from typing import TYPE_CHECKING, Any, BinaryIO

from msgspec import MsgspecError, msgpack

from mapreduce.engines.finishing_jobs import FinishingJobs
from mapreduce.errors import EnvironmentFailed, JobError
from mapreduce.packing.specs.spec import MAX_TTL_S, TaskFolder
from mapreduce.planned import PlannedJob
from mapreduce.records.inputs.names import one_line
from mapreduce.records.outputs.publishing import part_name
from mapreduce.records.outputs.staging import PROBE, StagedPart, Staging, file_digest, receipts_in
from mapreduce.records.outputs.styles import UPDATING, Style
from mapreduce.records.outputs.task_folders import TaskFolderOutput
from mapreduce.records.outputs.url_outputs import UrlStorage
from mapreduce.records.outputs.url_tables import UrlTable
from mapreduce.reports.report.result import Result
from mapreduce.system.work_directory import WorkDirectory
from p2p.client.file_lookups import FileUnknown
from p2p.client.files import FileClient
from p2p.errors import PeerError
from p2p.files.catalogue import INPUTS
from p2p.transport.keys import Token

if TYPE_CHECKING:
    from p2p.client.jobs import JobHandle
    from p2p.messages.jobs import PartRow


_File = tuple[str, bytes]  # a name below the output, and the digest of its bytes
_LEFT_OUT: _File = ("", b"")


class UploadedParts:
    """The uploaded parts of a job that has succeeded. `ending` is that of their published names.

    With `is_divided`, publishing makes other files of the parts, so these end with the task folder.
    """

    def __init__(
        self, handle: JobHandle, folder: TaskFolder, ending: str, *, is_divided: bool = False
    ) -> None:
        self._is_divided = is_divided
        self._handle = handle
        self._staging = Staging.of(folder.url, folder.token)
        self._storage = UrlStorage(folder.url)
        self._ending = ending
        self._changes_name = f"{INPUTS}{folder.token}/published"
        with self._reading():
            sizes = self._storage.sizes(self._staging.folder)
        self._is_open = PROBE in sizes
        self._receipts = receipts_in(sizes)

    def staged(self, row: PartRow) -> StagedPart | None:
        """Return the winning attempt's file, if it was in the task folder."""
        return self._receipts.get((row.part, row.attempt, row.digest, row.size_bytes))

    def check(self, rows: Sequence[PartRow]) -> None:
        """Fail before anything is written if the store clearly lacks a part."""
        if published := [row for row in rows if row.is_uploaded and not self.staged(row)]:
            with self._reading():
                names = self._storage.sizes()
            for row in published:
                name, _ = self._published(row)
                if name and name not in names:
                    raise self._gone(row)

    def place(
        self, output: str, rows: Sequence[PartRow], style: Style, *, overwrite: bool
    ) -> TaskFolderOutput | UrlTable | None:
        """Return what publishes the task folder; None if that is closed, or is below another output."""
        if not self._is_open or output.rstrip("/") != self._staging.output:
            return None
        if style.table_mode:
            return UrlTable(output, reads_table=style.table_mode == UPDATING, task_folder=self._staging)

        def note_files(files: Mapping[str, _File]) -> None:
            if self._is_divided:
                return
            self._note_changes({row: files.get(place.attempt_path(row.part, 1), _LEFT_OUT) for row in rows})

        place = TaskFolderOutput(
            self._staging, note_files, ending=self._ending, overwrite=overwrite, in_folders=style.in_folders
        )
        return place

    def workers(self, tell: Callable[[str], object]) -> FinishingJobs:
        """Return what has peers rewrite the parts that differ in columns or types."""
        return FinishingJobs(self._run_job, {**self._handle.finishing_options, "on_message": tell})

    def _run_job(self, job: PlannedJob, inputs: Sequence[str], **options: Any) -> Result:
        from p2p.client.swarm import Swarm  # it imports this module's users

        client = self._handle.client
        ring = Swarm(list(client.addresses), token=Token(client.keys).to_text())
        try:
            return ring.run_job(job, inputs, **options)
        except PeerError as error:  # as with a key that may only observe; then this machine does the work
            raise EnvironmentFailed(str(error)) from error

    def fetch(self, row: PartRow, file: BinaryIO) -> None:
        """Append a part to a file, or raise `EnvironmentFailed`."""
        staged = self.staged(row)
        if staged and self._copied((f"{self._staging.folder}/{staged.name}", row.digest), file):
            return
        published = self._published(row)
        if published != _LEFT_OUT and not self._copied(published, file):
            raise self._gone(row)

    def _copied(self, source: _File, file: BinaryIO) -> bool:
        name, digest = source
        with WorkDirectory() as directory:
            path = os.path.join(directory, "part")
            with self._reading(), suppress(FileNotFoundError):
                self._storage.download(name, path)
            if not os.path.isfile(path) or file_digest(path) != digest:
                return False
            with open(path, "rb") as part:
                copyfileobj(part, file)
        return True

    def _published(self, row: PartRow) -> _File:
        return self._changes.get(row.part, self._unchanged(row))

    def _unchanged(self, row: PartRow) -> _File:
        return part_name(row.part) + self._ending, row.digest

    @cached_property
    def _changes(self) -> dict[int, _File]:
        with suppress(FileUnknown, MsgspecError), FileClient.beside(self._handle.client) as files:
            return msgpack.decode(files.read(self._changes_name), type=dict[int, _File])
        return {}

    def _note_changes(self, published: Mapping[PartRow, _File]) -> None:
        self._changes = {
            row.part: one for row, one in published.items() if row.is_uploaded and one != self._unchanged(row)
        }
        if not self._changes:
            return
        packed = io.BytesIO(msgpack.encode(self._changes))
        # The output does not depend on it.
        with suppress(JobError, PeerError), FileClient.beside(self._handle.client) as files:
            files.put(packed, self._changes_name, replaces=True, ttl_s=MAX_TTL_S)

    def _gone(self, row: PartRow) -> EnvironmentFailed:
        """Not `ResultGone`: the job would be resubmitted, and overwrite the output of a later one."""
        if self._is_divided and not self._is_open:
            return EnvironmentFailed(
                f"job {self._handle.id[:12]} wrote its result to folders at {self._storage.shown}, and with "
                "url_only the peers have no copy; read those folders"
            )
        return EnvironmentFailed(
            f"job {self._handle.id[:12]} wrote its result to {self._storage.shown}, where part {row.part} "
            "has since been replaced or removed; run the job again"
        )

    @contextmanager
    def _reading(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # each service's client library raises its own
            raise EnvironmentFailed(
                f"job {self._handle.id[:12]} wrote its result to {self._storage.shown}, which cannot be "
                f"read: {type(error).__name__}: {one_line(error)}"
            ) from error
