"""The folder below a URL into which a ring's tasks upload their parts while the job runs.

Theory of operation
-------------------
A job on a ring outlives its client, so this *task folder* belongs to the job, and its plan names it. An
attempt uploads its whole part under a name of its own, and only then reports. The ring commits the attempt's
number, size and digest as for any part. It also stores the bytes, so that the result stays readable whatever
happens at the URL, unless the job has `url_only`. Any client can publish the ended job by the steps of
`mapreduce.records.outputs.remote_outputs`, with the task folder as the staging folder.

=======  ======================================================  ==========================================
folder   event                                                   next
=======  ======================================================  ==========================================
none     the client is about to submit the job                   open: it holds the probe
open     the client dies or detaches; its publication fails      open: `attach` or `result` publishes it
open     `_SUCCESS` is written                                   closed
open     the job fails, is cancelled, resubmitted or removed     closed, by the client that sees it
open     a job that began later has overwritten the output       closed; only the ring's copy is left
=======  ======================================================  ==========================================

Why it is safe
--------------
1. *Only winners become visible.* Tasks write nothing outside the folder, which readers skip. The publisher
   takes a file only if its task, attempt, digest and size are those of the job's final record. So a lost,
   late or backup attempt changes no output, and neither does half an upload.
2. *Jobs do not mix.* Each submission has a new folder, so a successor shares none with the job it replaces.
3. *The old output is untouched until the job has succeeded.* Not even the marker is written before. So a
   failed job leaves it, and a job may read the output that it replaces.
4. *Late files go away.* Closing removes the probe first, and then lists the folder. An attempt reads the
   probe after its upload. So either the listing has its file, or it removes the file itself. If it is killed
   just then, a hidden file stays until the next `overwrite` by a job on a ring.
5. *No work is lost.* A part that cannot be uploaded is stored on the ring, and so is that of a kept step. A
   publication that fails leaves the folder. Once it has renamed a file, it leaves its journal too, and
   nobody closes a folder that a journal names. Only a later job's own `_SUCCESS` closes another's folder.
   The clients' clocks say which is later; if they are wrong, the other of two rival jobs fails.
6. *No other job's bytes pass for the result.* Whoever reads a part from the store checks its digest.

Shell: sends files to remote services.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from mapreduce.records.inputs.remarks import JOURNAL
from mapreduce.records.outputs.listed_files import RUNS
from mapreduce.records.outputs.staging import (
    PROBE,
    Staging,
    close_folder,
    file_digest,
    is_task_folder,
    make_folder,
    task_token,
)
from mapreduce.records.outputs.url_outputs import UrlDirectory, UrlStorage
from mapreduce.system.warning_lines import warn


def open_folder(url: str) -> Staging:
    """Create a task folder. Raises the store's error if files cannot be written, moved and removed there."""
    staging = Staging.of(url, task_token())
    try:
        make_folder(UrlStorage(url), staging)
    except BaseException:
        close(staging)
        raise
    return staging


def is_open(staging: Staging) -> bool:
    """Whether this machine finds the folder's probe."""
    return UrlStorage(staging.output).read(f"{staging.folder}/{PROBE}") == staging.token.encode()


def close(staging: Staging) -> None:
    """Remove the folder, unless the store refuses, or a journal needs it to complete the output."""
    with suppress(Exception):  # readers skip what stays
        storage = UrlStorage(staging.output)
        found = storage.sizes()
        if RUNS in found and staging.token in storage.sizes(RUNS):
            return
        journal = storage.read(JOURNAL) if JOURNAL in found else None
        if staging.folder.encode() not in (journal or b""):
            close_folder(storage, staging.folder)


class TaskFolderOutput(UrlDirectory):
    """An output whose staging folder is a job's open task folder.

    Args:
        note_files: Before the files are published, it is called with {`attempt_path`: (name, digest)}.

    Attributes:
        is_published: This object has completed the job's output, perhaps from a killed client's journal.
    """

    def __init__(
        self, staging: Staging, note_files: Callable[[Mapping[str, tuple[str, bytes]]], None], **options: Any
    ) -> None:
        super().__init__(staging.output, always_stages=True, **options)
        self.is_published = False
        self._staging = staging
        self._note_files = note_files
        self._folder = staging.folder
        self._has_folder = True

    def staging(self) -> Staging:
        """Return the task folder."""
        return self._staging

    def finish(self, listing: bytes = b"") -> None:
        """See `RemoteOutput.finish`."""
        self._note_files({path: (name, self._digest_of(path)) for name, path in self._ready.items()})
        super().finish(listing)

    def abort(self) -> None:
        """Like `RemoteOutput.abort`, but remove no part's only copy."""
        self._has_folder = False
        if self._visible and not self._has_all_staged():
            self._is_replacing = True
        super().abort()

    def _has_all_staged(self) -> bool:
        with suppress(Exception):
            return self._storage.sizes(self._folder).keys() >= {one.name for one in self._adopted.values()}
        return False

    def _digest_of(self, path: str) -> bytes:
        return self._adopted[path].digest if path in self._adopted else file_digest(path)

    def _remove_folders(self, found: dict[str, int], published: str) -> None:
        super()._remove_folders(found, published)
        if published != self._folder:  # it has only completed another job's journal
            return
        for name in (name for name in found if is_task_folder(name) and name < self._folder):
            if self._overwrite:
                close_folder(self._storage, name)
            else:  # hidden files cost money too
                warn(f"{self._name}/{name}/ holds parts of an earlier job; remove it unless you need them")

    def _replace(self, journal: dict[str, Any]) -> None:
        super()._replace(journal)
        self.is_published = journal["folder"] == self._folder
