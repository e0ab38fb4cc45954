"""Replaces several folders of a table, in a storage that can replace only one at a time.

Theory of operation
-------------------
=  ===================================================  ====================================================
.  step                                                 if the publisher is killed after it
=  ===================================================  ====================================================
1  stage all files under hidden names                   the table is unchanged
2  complete the interrupted runs of the same folders    they are complete
3  check each folder, and note its state                the same
4  store the `Run`, under a name of its own             the run counts as applied; a later job completes it
5  replace each folder as an output of its own          the same
6  remove the staged and the old files                  the same
7  remove the `Run`                                     it has finished, and a repeat is a new run
=  ===================================================  ====================================================

Why it is safe
--------------
1. *A folder with `_SUCCESS` holds all of one job.* Step 5 is the exchange of `replacing`, or the publication
   of `remote_outputs`. Different folders may be of different runs meanwhile.
2. *A refusal changes nothing.* All checks precede step 5, and a refused `Run` is removed.
3. *No job writes back a half-applied table.* One that reads the table or overwrites it completes all
   interrupted runs before it starts.
4. *Completing undoes no later write.* It replaces only the folders that still have their noted state. The
   `Run` is in the table, so it ends when the table is removed or overwritten.
5. *No job is applied twice.* That needs a run which has read the table. Whoever completes it leaves its `Run`
   as proof. The next job that reads the table and has rows for one of its folders removes the proof, and
   stops in step 2. So jobs for other folders neither stop nor use up the proof. It also ends when a job that
   does not read the table replaces all those folders.
6. *Jobs for different folders lose nothing.* The only name that both write is the empty `_SUCCESS`. A job
   waits for a living publisher instead of completing its run.
7. *A job that has read the table undoes no other write.* It notes all states before it lists its input, and
   compares those of its folders in step 3. Without a lock, two jobs can pass that step together. So after
   step 4 each looks for the other's `Run`, and then compares again. At least one sees the other, and yields.

A job that does not read the table replaces whatever its folders hold.

Shell: writes to stderr.
"""

from __future__ import annotations

import json
from abc import abstractmethod
from collections.abc import Collection, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import NamedTuple

from mapreduce.errors import OutputError
from mapreduce.records.inputs.value_folders import is_value_folder
from mapreduce.records.outputs.changed_folders import States, check_as_read, note_replaced, some_folders
from mapreduce.records.outputs.folder_tables import Table
from mapreduce.records.outputs.listed_files import RUNS, is_folder_part
from mapreduce.system.failpoints import failpoint
from mapreduce.system.warning_lines import warn

VERSION = 1


class Run(NamedTuple):
    """What it takes to complete a publication. It is stored only while that lasts.

    Attributes:
        token: It names the run in the table's folder `RUNS`, and its staging folder.
        old: Each folder to be replaced had this state, or "" if it had no parts.
        files: At a URL, each new part has this staged name and size.
    """

    token: str
    reads_table: bool
    old: dict[str, str]
    files: dict[str, tuple[str, int]]

    def packed(self) -> bytes:
        """Return it as it is stored."""
        return json.dumps({"version": VERSION, **self._asdict()}).encode()


class TableOfRuns(Table):
    """The base of tables in a directory and at a URL."""

    _reads_table: bool
    _as_read: States  # `check` sets it if the job reads the table

    def complete_all(self) -> bool:
        """Complete every interrupted run. Return whether there was one."""
        return bool(self._complete(self._runs()))

    def _publish_folders(self, folders: Collection[str]) -> None:
        """Do steps 2 to 7."""
        earlier = self._complete(run for run in self._runs() if not run.old.keys().isdisjoint(folders))
        proofs = [run for run in earlier if run.reads_table]
        if proofs and self._reads_table:
            for proof in proofs:
                self._forget(proof)
            raise self._already_applied({folder for proof in proofs for folder in proof.old})
        self._check_levels(folders)
        if not folders:
            if not any(map(is_value_folder, self.names())):
                self._mark_table()
            return
        run = self._checked_run(folders)
        with self._giving_up(run):
            if self._reads_table:
                check_as_read(self._name, self._as_read, run.old)
        failpoint("publish.rename")
        self._store(run)
        with self._giving_up(run):
            self._check_alone(run, earlier)
        self._apply(run, is_own=True)
        note_replaced(folders)
        failpoint("publish.mark")
        for proof in proofs:
            if proof.old.keys() <= run.old.keys():
                self._forget(proof)
        self._forget(run)

    def _check_alone(self, run: Run, completed: Iterable[Run]) -> None:
        """Refuse a stored run if another job has come between steps 2 and 4."""
        known = {one.token for one in (run, *completed)}
        for other in self._runs():
            shared = run.old.keys() & other.old.keys()
            if shared and other.token not in known and (run.reads_table or other.reads_table):
                raise self._refusal(
                    f"another job is replacing {some_folders(shared)}, so this one has written nothing; "
                    "run it again"
                )
        if run.reads_table:
            check_as_read(self._name, run.old, {folder: self._state(folder) for folder in run.old})

    @contextmanager
    def _giving_up(self, run: Run) -> Iterator[None]:
        """Withdraw a run that the block refuses."""
        try:
            yield
        except OutputError:
            self._drop_run(run)
            raise

    def _drop_run(self, run: Run) -> None:
        """See to it that no job completes a run, whether it is stored or not."""
        self._forget(run)

    def _complete(self, runs: Iterable[Run]) -> list[Run]:
        """Complete those of the runs that their publishers do not finish, and return them."""
        interrupted = []
        for run in runs:
            with self._taking_over(run) as is_interrupted:
                if not is_interrupted:
                    continue
                interrupted.append(run)
                if self._apply(run, is_own=False):
                    warn(
                        f"{self._name}: an earlier run was interrupted while publishing "
                        f"{some_folders(run.old)}, and its output is now complete"
                    )
                if not run.reads_table:
                    self._forget(run)
        return interrupted

    def _parsed(self, token: str, stored: bytes) -> Run:
        with suppress(ValueError, TypeError, KeyError, AttributeError):
            fields = json.loads(stored)
            version = fields.pop("version")
            run = Run(**fields)
            files = (is_folder_part(name) and "/" not in source for name, (source, _) in run.files.items())
            stays_inside = all(map(is_value_folder, run.old.keys())) and all(files)
            if version == VERSION and run.token == token and stays_inside:
                return run
        raise self._refusal(
            f"an interrupted run cannot be completed, as its record is missing, damaged or of a later "
            f"release; check which folders it has replaced, and remove the file {RUNS}/{token}"
        )

    def _warn_of_interruption(self) -> None:
        warn(f"{self._name}: some folders may already be replaced; repeat this job to complete the others")

    @abstractmethod
    def _runs(self) -> list[Run]:
        """Return the stored runs."""

    @abstractmethod
    def _taking_over(self, run: Run) -> AbstractContextManager[bool]:
        """Wait while a run's publisher is at work. Yield whether the run is still stored."""

    @abstractmethod
    def _checked_run(self, folders: Collection[str]) -> Run:
        """Do step 3."""

    @abstractmethod
    def _state(self, folder: str) -> str:
        """Return a folder's present state, or "" if it has no parts."""

    @abstractmethod
    def _store(self, run: Run) -> None:
        """Do step 4."""

    @abstractmethod
    def _apply(self, run: Run, *, is_own: bool) -> bool:
        """Do steps 5 and 6. Return whether anything was left of them."""

    @abstractmethod
    def _mark_table(self) -> None:
        """Give the table a `_SUCCESS`, unless it has one, or is a folder of another table."""

    @abstractmethod
    def _forget(self, run: Run) -> None:
        """Do step 7."""
