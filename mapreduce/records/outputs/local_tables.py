"""A table in a local directory; `mapreduce.records.outputs.table_runs` has the steps and their argument.

The new folders and the `Run` wait in a hidden directory beside the table, where no glob finds them. Its lock
shows that the publisher lives. An empty file in the table's folder `RUNS` makes the run count as stored.
Without that file, a dead job's hidden directory is removed.

Steps 1, 4, 5 and 7 are synced before the next begins, so a power cut leaves what a kill would.

Shell: exchanges, locks and removes directories.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from typing import BinaryIO

from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.recent_listings import forget_listings
from mapreduce.records.inputs.remarks import is_of_finder
from mapreduce.records.inputs.value_folders import is_value_folder
from mapreduce.records.outputs import replacing
from mapreduce.records.outputs.changed_folders import at_start
from mapreduce.records.outputs.directory_locks import HiddenDirectory, hidden_prefix, holding, sweep
from mapreduce.records.outputs.folder_tables import innermost
from mapreduce.records.outputs.listed_files import RUNS
from mapreduce.records.outputs.part_writing import writing
from mapreduce.records.outputs.publishing import SUCCESS, OutputDirectory, folders_of
from mapreduce.records.outputs.table_locks import outermost, table_lock
from mapreduce.records.outputs.table_runs import Run, TableOfRuns
from mapreduce.system.failpoints import failpoint
from mapreduce.system.output_syncs import sync_output
from mapreduce.system.warning_lines import warn
from mapreduce.system.whole_files import read_bytes, write_bytes

_RUN = "run"
_NEW = "new"


class LocalTable(OutputDirectory, TableOfRuns):
    """Takes files such as `day=1/part-00000`, and replaces their folders."""

    def __init__(self, path: str, *, reads_table: bool = False) -> None:
        super().__init__(path)
        self._name = shown(path)
        self._reads_table = reads_table
        self._place = os.path.realpath(path)
        self._beside = os.path.dirname(outermost(self._place))
        self._label = f"{os.path.relpath(self._place, self._beside).replace('/', '.')}.folders"
        self._prefix = hidden_prefix(self._label)
        self._token = ""
        self._staging: HiddenDirectory | None = None

    def names(self, folder: str = "") -> list[str]:
        """See `Table.names`."""
        try:
            return os.listdir(os.path.join(self._place, folder))
        except (FileNotFoundError, NotADirectoryError):
            return []

    def open(self, name: str) -> BinaryIO:
        """See `Table.open`."""
        return open(os.path.join(self._place, name), "rb")

    def check(self) -> None:
        """Raise `OutputError` unless this is a table, or can become one. Make it fit to be read."""
        forget_listings()  # the job may read this table
        replacing.put_back(self._place)
        if not (self.path and os.path.isdir(self._place)):
            super().check()
        elif not os.access(self._place, os.R_OK | os.W_OK | os.X_OK):
            raise self._refusal("no permission to write to the directory; choose another one")
        if self._reads_table:
            self.complete_all()
            with writing(self.path):
                self._as_read = at_start(self._place, lambda: replacing.folder_states(self._place))

    def complete_all(self) -> bool:
        """See `TableOfRuns.complete_all`."""
        if not self.names(RUNS):
            return False
        forget_listings()
        with writing(self.path), table_lock(self._place):
            return super().complete_all()

    def prepare(self) -> None:
        """Make the hidden directory, or raise `OutputError`."""
        self.check()
        names = self.names()
        self._check_top(names)
        self._sweep(self._place, names)
        self._made = self._missing(self._place)
        try:
            os.makedirs(self._place, exist_ok=True)
            # It is made inside, to inherit the table's group and ACLs.
            self._staging = HiddenDirectory(self._place, self._label)
        except OSError as error:
            raise self._refusal(f"cannot be created: {error.strerror}") from None
        self._token = self._staging.path.rpartition("-")[2]
        with suppress(OSError):  # it stays inside if the table is a mount point, or its parent read-only
            self._sweep(self._beside, os.listdir(self._beside))
            self._staging.move(os.path.join(self._beside, self._prefix + self._token))
        self._directory = os.path.join(self._hidden(self._token), _NEW)
        self._make()

    def finish(self, listing: bytes = b"") -> None:  # noqa: ARG002
        """Replace the folders that have got files."""
        folders = innermost(self._renamed)
        with writing(self.path):
            markers = [os.path.join(folder, SUCCESS) for folder in folders]
            for marker in markers:
                write_bytes(os.path.join(self._directory, marker), b"")
            self._sync([*self._renamed, *markers])
            os.makedirs(self._place, exist_ok=True)
            with table_lock(self._place):
                self._publish_folders(folders)
        self._let_go()

    def abort(self) -> None:
        """Remove the new files, unless the run is stored."""
        if self._staging is None:
            return
        if self._is_stored(self._token):
            self._warn_of_interruption()
        self._let_go()
        self._remove_made()

    def _let_go(self) -> None:
        if not self._is_stored(self._token):
            shutil.rmtree(self._hidden(self._token), ignore_errors=True)
        if self._staging is not None:
            self._staging.release()
        self._staging = None

    def _hidden(self, token: str) -> str:
        inside = os.path.join(self._place, self._prefix + token)
        return inside if os.path.isdir(inside) else os.path.join(self._beside, self._prefix + token)

    def _is_stored(self, token: str) -> bool:
        return os.path.exists(os.path.join(self._place, RUNS, token))

    def _sweep(self, parent: str, names: list[str]) -> None:
        for name in names:
            if name.startswith(self._prefix):
                sweep(os.path.join(parent, name), self._remove_unless_stored)

    def _remove_unless_stored(self, hidden: str) -> None:
        if not self._is_stored(hidden.rpartition("-")[2]):
            shutil.rmtree(hidden)

    # -- the steps -------------------------------------------------------------------------------------

    def _runs(self) -> list[Run]:
        runs = []
        for token in sorted(filter(re.compile("[0-9a-f]+").fullmatch, self.names(RUNS))):
            stored = b""
            with suppress(FileNotFoundError):
                stored = read_bytes(os.path.join(self._hidden(token), _RUN))
            if self._is_stored(token):
                runs.append(self._parsed(token, stored))
        return runs

    @contextmanager
    def _taking_over(self, run: Run) -> Iterator[bool]:
        with ExitStack() as stack:
            with suppress(OSError):  # it has finished, or the file system has no locks
                stack.enter_context(holding(self._hidden(run.token)))
            yield self._is_stored(run.token)

    def _checked_run(self, folders: Collection[str]) -> Run:
        names_in = cache(lambda folder: set(self.names(folder)))
        for folder in sorted({*folders, *folders_of(folders)}):
            place = os.path.join(self._place, folder)
            replacing.put_back(place)
            if os.path.lexists(place):
                self._check_exchangeable(folder, names_in(os.path.dirname(folder)))
        for folder in folders:
            self._check_written_by_job(folder)
        return Run(self._token, self._reads_table, {one: self._state(one) for one in folders}, {})

    def _check_exchangeable(self, folder: str, beside: Collection[str]) -> None:
        place = os.path.join(self._place, folder)
        if os.path.basename(folder) not in beside:
            raise self._refusal(
                f"this disk takes {shown(folder)} for another folder, which differs only in case or in the "
                "form of accents; make such values equal, or choose another disk"
            )
        if os.path.islink(place) or os.path.ismount(place) or not os.path.isdir(place):
            raise self._refusal(f"{shown(folder)} is a file, a link or a mount point; move it elsewhere")
        if not os.access(place, os.R_OK | os.W_OK | os.X_OK):
            raise self._refusal(f"no permission to replace {shown(folder)}")

    def _state(self, folder: str) -> str:
        return replacing.folder_states(self._place, folder).get(folder, "")

    def _store(self, run: Run) -> None:
        record = os.path.join(self._hidden(run.token), _RUN)
        write_bytes(record, run.packed())
        sync_output([record])
        os.makedirs(os.path.join(self._place, RUNS), exist_ok=True)
        write_bytes(os.path.join(self._place, RUNS, run.token), b"")
        sync_output([os.path.join(self._place, RUNS, run.token)])

    def _apply(self, run: Run, *, is_own: bool) -> bool:
        staging = os.path.join(self._hidden(run.token), _NEW)
        if not is_own and not os.path.isdir(staging):
            return False
        for folder, state in run.old.items():
            failpoint("publish.rename")
            new = os.path.join(staging, folder)
            place = os.path.join(self._place, folder)
            replacing.end_exchange(place)
            if is_own or (os.path.isdir(new) and self._state(folder) == state):
                self._check_written_by_job(folder)  # a user may have added a file since an interruption
                os.makedirs(os.path.dirname(place), exist_ok=True)
                replacing.move_into_place(new, place)
            elif os.path.isdir(new) and replacing.folder_states(staging, folder).get(folder, "") != state:
                warn(  # an exchange would have left the old files in `new`
                    f"{self._name}: {shown(folder)} has been written or copied since a run was interrupted, "
                    "so it stays as it is; check whether it lacks that run's rows"
                )
        sync_output(os.path.join(root, folder) for root in (self._place, staging) for folder in run.old)
        self._mark_table()
        os.rename(staging, f"{staging}.done")  # or a half-removed folder could be published
        shutil.rmtree(f"{staging}.done", ignore_errors=True)
        return True

    def _check_written_by_job(self, folder: str) -> None:
        if not all(map(is_of_finder, self.names(folder))):
            replacing.check_written_by_job(os.path.join(self._place, folder))

    def _mark_table(self) -> None:
        marker = os.path.join(self._place, SUCCESS)
        if not (os.path.exists(marker) or is_value_folder(os.path.basename(self._place))):
            write_bytes(marker, b"")
            sync_output([marker])

    def _forget(self, run: Run) -> None:
        with suppress(FileNotFoundError):
            os.unlink(os.path.join(self._place, RUNS, run.token))
        with suppress(OSError):  # it holds other runs
            os.rmdir(os.path.join(self._place, RUNS))
        with suppress(OSError):  # an error would invite a repeat of a finished job
            sync_output([os.path.join(self._place, RUNS, run.token)])
        shutil.rmtree(self._hidden(run.token), ignore_errors=True)
