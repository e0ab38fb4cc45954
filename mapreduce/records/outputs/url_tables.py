"""A table below a URL; `mapreduce.records.outputs.table_runs` has the steps and their argument.

Tasks stage their files in the table's `_temporary.TOKEN/`, as for any output. The table gets no marker, since
several jobs may write it. Step 5 moves each folder's files into a staging folder of its own, and publishes
them as `mapreduce.records.outputs.remote_outputs` says. Step 6 removes the probe first, so a `Run` without a
probe is complete. A `Run` that arrives late therefore changes nothing, and at worst stops one job needlessly.

A store has no locks. The publisher names each folder in the file `progress`, and counts as dead once that has
not changed for `PATIENCE_S`. If it lives after all, the rules for two publishers hold for each folder.

A job that overwrites the whole table writes its journal, and then looks for runs and changed folders. This
one stores its `Run`, and then looks for that journal. So at least one of them sees the other, and yields.
The cleanup of that job removes all staging folders, so a job that has begun before it may fail.

Shell: sends files to remote services.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import cache, partial
from typing import BinaryIO

from mapreduce.errors import OutputError
from mapreduce.records.inputs.remarks import JOURNAL
from mapreduce.records.inputs.streams import open_stored
from mapreduce.records.inputs.value_folders import is_value_folder
from mapreduce.records.outputs.changed_folders import at_start
from mapreduce.records.outputs.folder_tables import innermost
from mapreduce.records.outputs.listed_files import RUNS, listed_around
from mapreduce.records.outputs.publishing import SUCCESS, TEMPORARY
from mapreduce.records.outputs.remote_outputs import RemoteOutput, is_temporary
from mapreduce.records.outputs.staging import PROBE, Staging, close_folder
from mapreduce.records.outputs.table_runs import Run, TableOfRuns
from mapreduce.records.outputs.url_outputs import UrlDirectory, UrlStorage
from mapreduce.system.warning_lines import warn
from mapreduce.system.work_directory import WorkDirectory

PATIENCE_S = 15.0
ABANDONED_AFTER_S = 7 * 24 * 3600.0
_POLL_S = 0.25
_PROGRESS = "progress"
_STOPPED = b"stopped"

_Files = Mapping[str, tuple[str, int]]


class UrlTable(UrlDirectory, TableOfRuns):
    """Takes files such as `day=1/part-00000`, and replaces their folders.

    Args:
        task_folder: A ring's tasks have staged the parts there. It outlives a failed publication.

    Attributes:
        is_published: `check` has completed the publication of that folder, which a killed client had begun.
    """

    def __init__(
        self,
        path: str,
        *,
        reads_table: bool = False,
        temp_dir: str | os.PathLike[str] | None = None,
        task_folder: Staging | None = None,
    ) -> None:
        super().__init__(path, temp_dir=temp_dir)
        self.is_published = False
        self._reads_table = reads_table
        self._token = task_folder.token if task_folder else f"{int(time.time()):012x}{os.urandom(6).hex()}"
        self._folder = f"{TEMPORARY}.{self._token}"
        self._has_folder = self._keeps_folder = task_folder is not None
        self._files: dict[str, tuple[str, int]] = {}
        self._is_stored = False
        self._sizes = cache(self._storage.sizes)  # the top of an old table takes several requests

    def names(self, folder: str = "") -> list[str]:
        """See `Table.names`."""
        with self._sending():
            return list(self._sizes(folder))

    def open(self, name: str) -> BinaryIO:
        """See `Table.open`."""
        return open_stored(f"{self.path}/{name}", f"{self._name}/{name}")

    def check(self) -> None:
        """Raise `OutputError` if the whole table is half replaced. Make it fit to be read."""
        self._check_outputs_around()
        with self._asking():
            if self._storage.read(JOURNAL) is not None and self._storage.read(SUCCESS) is None:
                raise self._half_replaced(self._name)
            runs = self._runs() if self._reads_table or self._keeps_folder else []
            for run in self._complete(one for one in runs if self._reads_table or one.token == self._token):
                if run.token == self._token:
                    self._forget(run)
                    self.is_published = True
            if self._reads_table:
                self._as_read = at_start(self.path, self._storage.folder_states)

    def prepare(self) -> None:
        """Make the staging folder, or raise `OutputError`."""
        self.check()
        self._work = WorkDirectory(self._temp_dir)
        try:
            with self._asking():
                self._make_folder()
        except BaseException:
            self.abort()
            raise

    def finish(self, listing: bytes = b"") -> None:  # noqa: ARG002
        """Replace the folders that have got files."""
        with self._sending():
            self._files = self._stage_ready()
            self._check_sizes(self._folder, dict(self._files.values()))
            with suppress(Exception):  # readers skip what stays
                self._sweep()
            self._publish_folders(innermost(self._files))
            if not self._files:
                close_folder(self._storage, self._folder)
        self._let_go()

    def abort(self) -> None:
        """Remove the staged files, unless the run may be stored."""
        if self._work is None:
            return
        with suppress(Exception):  # the job has a better error to tell
            if self._is_stored:
                self._warn_of_interruption()
                if self._is_open(self._token):
                    self._storage.write(f"{self._folder}/{_PROGRESS}", _STOPPED)
            elif not self._keeps_folder:
                close_folder(self._storage, self._folder)
        self._let_go()

    def _sweep(self) -> None:
        """Remove what jobs have staged that were killed long ago. A job that still runs would fail."""
        for found in filter(None, map(re.compile(rf"{TEMPORARY}\.([0-9a-f]{{24}})").fullmatch, self.names())):
            is_old = int(found[1][:12], 16) < time.time() - ABANDONED_AFTER_S
            if is_old and found[1] != self._token and self._storage.read(f"{RUNS}/{found[1]}") is None:
                close_folder(self._storage, found[0])

    def _is_open(self, token: str) -> bool:
        return self._storage.read(f"{TEMPORARY}.{token}/{PROBE}") is not None

    # -- the steps -------------------------------------------------------------------------------------

    def _runs(self) -> list[Run]:
        stored = {token: self._storage.read(f"{RUNS}/{token}") for token in sorted(self._storage.sizes(RUNS))}
        return [self._parsed(token, packed) for token, packed in stored.items() if packed]

    @contextmanager
    def _taking_over(self, run: Run) -> Iterator[bool]:
        look = partial(self._storage.read, f"{TEMPORARY}.{run.token}/{_PROGRESS}")
        progress = look()
        while progress != _STOPPED and self._is_open(run.token):
            if not _changes(look, progress):
                break
            progress = look()
        yield self._storage.read(f"{RUNS}/{run.token}") is not None

    def _checked_run(self, folders: Collection[str]) -> Run:
        success_of = cache(lambda output: UrlStorage(output).read(SUCCESS))
        old = {}
        for folder in folders:
            listed = partial(listed_around, f"{self.path}/{folder}", success_of)
            has_files = _Folder(self._storage, folder, self._token, listed).check_replaceable()
            old[folder] = self._state(folder) if has_files else ""
        return Run(self._token, self._reads_table, old, self._files)

    def _state(self, folder: str) -> str:
        return self._storage.folder_states(folder).get(folder, "")

    def _store(self, run: Run) -> None:
        storage = self._storage
        storage.make(RUNS)
        self._is_stored = True  # the request may arrive although it fails
        storage.write(f"{RUNS}/{run.token}", run.packed())
        if storage.read(JOURNAL) is not None:
            self._forget(run)
            self._is_stored = False
            raise self._half_replaced(self._name)

    def _drop_run(self, run: Run) -> None:
        if self._is_stored:
            self._forget(run)
        self._is_stored = False
        if run.reads_table:  # its result is stale, and must never be published
            self._keeps_folder = False

    def _already_applied(self, folders: Collection[str]) -> OutputError:
        self._keeps_folder = False  # this result must never be published
        return super()._already_applied(folders)

    def _apply(self, run: Run, *, is_own: bool) -> bool:
        staging = f"{TEMPORARY}.{run.token}"
        if not is_own and not self._is_open(run.token):
            self._storage.remove_folder(staging)
            return False
        files: dict[str, dict[str, tuple[str, int]]] = {folder: {} for folder in run.old}
        for name, staged in run.files.items():
            folder, _, last = name.rpartition("/")
            files[folder][last] = staged
        for folder, state in run.old.items():
            self._storage.write(f"{staging}/{_PROGRESS}", os.fsencode(folder))
            output = _Folder(self._storage, folder, run.token)
            if is_own or not output.end_publication() or self._state(folder) == state:
                output.take(files[folder], staging, may_be_there=not is_own)
            else:
                output.tidy()
        self._mark_table()
        close_folder(self._storage, staging)
        return True

    def _mark_table(self) -> None:
        if SUCCESS not in self.names() and not is_value_folder(self.path.rpartition("/")[2]):
            self._storage.write(SUCCESS, b"")

    def _forget(self, run: Run) -> None:
        self._storage.remove([f"{RUNS}/{run.token}"])
        self._storage.prune([RUNS])


class _Folder(RemoteOutput):
    """One folder of a run. A failure leaves it as a kill does, for the job that completes the run."""

    def __init__(self, table: UrlStorage, name: str, run: str, listed: Callable[[], set[str]] = set) -> None:
        super().__init__(table.below(name), overwrite=True)
        self._table = table
        self._within = name
        self._folder = f"{TEMPORARY}.{run[-16:]}"
        self._listed = listed

    def check_replaceable(self) -> bool:
        """Raise `OutputError` unless jobs have written all of its files. Return whether it has any."""
        found = self._storage.sizes()
        if self._complete_earlier_run(found):
            warn(f"{self._name}: an earlier run was interrupted while publishing it")
            found = self._storage.sizes()
        return bool(self._old_files(found))

    def end_publication(self) -> bool:
        """Complete its own journal, if it has one. Return False if two publishers have spoiled it."""
        found = self._storage.sizes()
        return self._complete_earlier_run(found) or SUCCESS in found or JOURNAL not in found

    def take(self, files: _Files, staging: str, *, may_be_there: bool) -> None:
        """Publish files from the table's staging folder."""
        sources = [source for source, _ in files.values()]
        self._storage.make(self._folder)
        self._storage.write(TEMPORARY, self._token.encode())
        self._table.move({f"{self._within}/{self._folder}/{one}": f"{staging}/{one}" for one in sources})
        if may_be_there and not self._storage.sizes(self._folder):
            # They have been renamed into place, on a server whose times are too coarse to show that.
            self._check_sizes("", {name: size_bytes for name, (_, size_bytes) in files.items()})
            self.tidy()
            return
        with self._publishing():
            self._publish_staged(dict(files), b"")

    def tidy(self) -> None:
        """Remove what an interrupted cleanup has left."""
        found = self._storage.sizes()
        if SUCCESS in found and any(map(is_temporary, found)):
            self._clean_up(self._folder, has_stamp=False)

    def _listed_around(self) -> set[str]:
        return self._listed()


def _changes(look: Callable[[], bytes | None], seen: bytes | None) -> bool:
    """Wait until a file has another content. Return False if it has not after `PATIENCE_S`."""
    for _ in range(int(PATIENCE_S / _POLL_S)):
        time.sleep(_POLL_S)
        if look() != seen:
            return True
    return False
