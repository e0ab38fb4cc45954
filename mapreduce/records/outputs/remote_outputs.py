"""An output in a storage that cannot rename a directory: below a URL, or as plain files on a ring.

Theory of operation
-------------------
One process, the *publisher*, decides what becomes visible. Other machines only add files with unique names to
its staging folder (`mapreduce.records.outputs.staging`), so a lost or repeated attempt never touches a
visible name.

=  ===================================================  ====================================================
.  step                                                 if the publisher is killed after it
=  ===================================================  ====================================================
1  write the marker `_temporary` with a random token    the old output, if any, is unchanged
2  stage all files in `_temporary.TOKEN/`               the same
3  check the marker and the sizes; write the journal    the same
4  remove `_SUCCESS`, then the surplus old files        no `_SUCCESS`; the new output is whole in the folder
5  copy or rename the staged files over the old ones    the same
6  check; write the stamp and `_SUCCESS`; recheck       the new output is complete
7  remove journal, staging folders, marker and stamp    the same
=  ===================================================  ====================================================

Why it is safe
--------------
`_SUCCESS` always stands beside exactly one job's files, and the old output is touched only when the new
one is stored. A journal without `_SUCCESS` means step 4 or 5: jobs refuse to read the directory, and the next
job with `overwrite` repeats steps 4 to 7 first. They are idempotent. `mapreduce.records.outputs.repeats`
explains the stamp, and when that job then stops.

A new output whose files are all on this machine skips steps 2 to 4 and is uploaded in step 5. That needs no
right to copy or delete; the marker then stays, and readers skip it.

Files may be in folders such as `day=1/` (`mapreduce.records.outputs.listed_files`). The steps are the same.
Step 4 first removes the `_SUCCESS` of each folder that has one, and at last the folders that it has emptied.
During steps 4 and 5 at a URL, jobs refuse to read or write a single such folder too. They would read a mix,
and completing the journal would replace what they have written.

Late requests
-------------
A request that has timed out is not cancelled. It may arrive after its retry, at any time. So a publication
removes no name that it writes later, except `_SUCCESS`, and gives each name only one content.

=========================  =================================================================================
request                    if it arrives late
=========================  =================================================================================
read, list                 Its answer is dropped.
write a staged file        The name is unique and hidden. At worst it stays until the next `overwrite`.
write marker or stamp      It is hidden, and at worst stays likewise.
write the journal          Beside `_SUCCESS` or alone, it is ignored. Otherwise its steps change no part.
remove `_SUCCESS`          The new output loses `_SUCCESS`, but no part. Other programs know no other sign
                           of a mix, so this request is needed. If it was slow enough for a timeout, or is
                           seen to arrive, the user is warned, and the marker stays for the next `overwrite`.
remove a surplus file      The new output has no file of that name.
copy, rename or upload     It writes the same bytes again, or fails because its source is gone.
write `_SUCCESS`           All parts are there: once this request is sent, `abort` removes nothing.
removals of step 7, abort  The publication writes none of these names afterwards. After a timeout, `abort`
                           removes nothing, since the repeated job would write them.
=========================  =================================================================================

A request may even arrive during a *later* publication. If it changes the marker, that one fails and can be
repeated. A changed journal does not disturb it, but cannot complete it after a kill. What cannot be excluded
is a request for a visible name that the later publication also writes: it is a second writer that never
withdraws. Neither can a late removal on a server that refuses to rename over a file (`Storage.move`).

Before a job on a ring, its client tries step 1 and aborts. That trial is an earlier publication which touches
no visible name, so its late requests can only fail the real one. The ring still has the result then.

Two publishers
--------------
The marker makes a second job fail at its start. A second job with `overwrite` cannot tell a running job from
a killed one, so it takes the marker over, and the first job fails in step 3, 4 or 6. It does so before
it looks for the `_SUCCESS` beside a journal, and a publisher reads the marker after writing `_SUCCESS`. So
either the steps are not repeated, or the publisher fails and leaves its files to the second job.

Storages have no common compare-and-swap, so a publisher that stalls after a check can change visible names
when another job has taken over, or has even finished. Two rules take `_SUCCESS` away from such a mix:

- A publisher that has changed visible names reads the marker afterwards. If that is not its own, it
  *withdraws*: it replaces any journal but its own, and the marker, with `SPOILED`, and then removes
  `_SUCCESS`. The marker tells that from a late removal.
- After writing `_SUCCESS`, a publisher checks the names and sizes, the journal and the marker, and withdraws
  if one is not as it should be.

A publisher writes its journal before it changes anything. So a late change either precedes the journal and is
replaced, or is followed by `SPOILED`. Then the publisher sees that, or its `_SUCCESS` is removed afterwards.
Readers refuse a spoiled output, and `overwrite` replaces it. The mix does carry `_SUCCESS` between the late
change and the withdrawal, and keeps it if the stalled publisher is killed just then.

Shell: sends files to remote services.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Container, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from mapreduce.errors import EnvironmentFailed, OutputError
from mapreduce.records.inputs.names import one_line, shown
from mapreduce.records.inputs.remarks import JOURNAL
from mapreduce.records.inputs.value_folders import is_value_folder
from mapreduce.records.outputs.listed_files import (
    foreign_refusal,
    has_inner_outputs,
    is_folder_part,
    names_listed,
    table_refusal,
    with_inner_outputs,
)
from mapreduce.records.outputs.publishing import SUCCESS, TEMPORARY, NumberedParts, folders_of, part_name
from mapreduce.records.outputs.repeats import announce_earlier_run, is_stamp, stamp_name
from mapreduce.records.outputs.staging import (
    FOLDER,
    StagedPart,
    Staging,
    Storage,
    close_folder,
    is_task_folder,
    make_folder,
)
from mapreduce.records.outputs.styles import is_part
from mapreduce.system.failpoints import failpoint
from mapreduce.system.warning_lines import warn
from mapreduce.system.work_directory import WorkDirectory

JOURNAL_VERSION = 1
SPOILED = b'{"version": 1, "spoiled": true}'
# Client libraries retry unseen, so only its duration shows that a request may have timed out.
SHORTEST_TIMEOUT_S = 5.0
_GIVEN_UP: set[bytes] = set()  # tokens of this process's aborted outputs, such as a ring job's trial


class RemoteOutput(NumberedParts):
    """Where a job's parts go; methods as of `mapreduce.records.outputs.publishing.OutputDirectory`.

    Args:
        storage: It gives access to the files below the output's name.
        ending: It is appended to each part's name.
        overwrite: An earlier output at the destination is replaced.
        temp_dir: Local parts are stored here until they are sent. None means the system's default.
        always_stages: Files are never uploaded directly to their final names.
        inputs: The job reads these, and stops if an interrupted run has already replaced one.
        in_folders: The job has `partition_by`.
    """

    def __init__(
        self,
        storage: Storage,
        *,
        ending: str = "",
        overwrite: bool = False,
        temp_dir: str | os.PathLike[str] | None = None,
        always_stages: bool = False,
        inputs: Sequence[str] = (),
        in_folders: bool = False,
    ) -> None:
        self._in_folders = in_folders
        self.path = storage.address
        self._storage = storage
        self._name = storage.shown
        self._ending = ending
        self._overwrite = overwrite
        self._temp_dir = temp_dir
        self._inputs = inputs
        self._stages = overwrite or always_stages
        self._token = os.urandom(8).hex()
        self._folder = f"{TEMPORARY}.{self._token}"
        self._work: WorkDirectory | None = None
        self._committed: dict[int, int] = {}
        self._adopted: dict[str, StagedPart] = {}  # by the path that the attempt would have here
        self._ready: dict[str, str] = {}  # {final name: attempt's path}
        self._visible: list[str] = []  # what `abort` removes, in reverse order
        self._has_folder = False
        self._refusal_to_stage = ""
        self._keeps_marker = False
        self._is_replacing = False
        self._may_lose_success = False
        self._journal: bytes | None = None  # what its steps follow; None for a direct upload
        self._has_changed = False  # visible names, since it last withdrew or finished

    def check(self) -> None:
        """See whether the destination is free or can be replaced. With `overwrite`, end a killed publication.

        Raises:
            OutputError: it cannot be used, or the service cannot be reached; one line, with a remedy.
        """
        with self._asking():
            # A job on a ring takes the destination only when it has ended.
            found = {name: size for name, size in self._storage.sizes().items() if not is_task_folder(name)}
            if self._overwrite:
                if self._complete_earlier_run(found):
                    announce_earlier_run(self.path, self._inputs, shown_as=self._name)
                if self._complete_table_runs(found) or JOURNAL in found:
                    found = self._storage.sizes()
                self._note_folders(found)
                # Parts without `_SUCCESS` are known as a killed job's only by the marker.
                self._keeps_marker = (
                    bool(self._old_files(found)) and SUCCESS not in found and TEMPORARY in found
                )
            elif _GIVEN_UP and found == {TEMPORARY: 16} and self._storage.read(TEMPORARY) in _GIVEN_UP:
                return  # only a token that could not be deleted
            elif problem := table_refusal(found, in_folders=self._in_folders):
                raise self._refusal(problem)
            elif SUCCESS not in found and any(map(is_temporary, found)):
                raise self._refusal(
                    "another job writes here, or was killed while writing; use --overwrite or "
                    "overwrite=True, remove its files or choose another output"
                )
            elif found:
                raise self._refusal(
                    "is not empty; use --overwrite or overwrite=True, remove its files or choose another"
                )

    def complete(self) -> bool:
        """End an interrupted publication without beginning another. Return whether there was one.

        Raises:
            OutputError: there is neither that nor a complete output, or the service cannot be reached.
        """
        with self._asking():
            found = self._storage.sizes()
            if JOURNAL in found and SUCCESS in found and any(map(is_value_folder, found)):
                for name in (TEMPORARY, JOURNAL):  # the writers of single folders yield to any journal
                    self._storage.remove([name])
            was_interrupted = self._complete_earlier_run(found) or self._complete_table_runs(found)
        if not was_interrupted and SUCCESS not in found:
            raise self._refusal(f"has no {SUCCESS}, and no publication that can be completed")
        return was_interrupted

    def prepare(self) -> None:
        """Write the marker.

        Raises:
            OutputError: it cannot be written, or another job has been faster.
        """
        self.check()
        self._work = WorkDirectory(self._temp_dir)
        try:
            with self._asking():
                self._storage.make()
                self._storage.write(TEMPORARY, self._token.encode())
                if self._overwrite:
                    self._make_folder()  # a missing right must not show after the job
        except BaseException:
            self.abort()
            raise

    def staging(self) -> Staging | None:
        """Return where other machines may put parts; None if files cannot be moved and removed there."""
        if self._refusal_to_stage:
            return None
        try:
            self._make_folder()
        except Exception as error:  # whatever the service refuses, plain uploads may still work
            self._refusal_to_stage = _reason(error)
            return None
        return Staging(self.path, self._folder, self._token)

    def why_no_staging(self) -> str:
        """Return why `staging` has given None, and what avoids that."""
        problem = f"it cannot copy and delete at {self._name} ({self._refusal_to_stage})"
        return f"{problem}; to avoid that, use keys with these rights"

    def attempt_path(self, part: int, attempt: int) -> str:
        """Return where an attempt writes its part, on this machine."""
        assert self._work is not None, "prepare() comes first"
        return os.path.join(self._work.path, f"{part_name(part)}.{attempt}")

    def adopt(self, part: int, attempt: int, staged: StagedPart) -> None:
        """Take a staged file for an attempt's part."""
        self._adopted[self.attempt_path(part, attempt)] = staged

    def fetch(self, part: int, attempt: int) -> None:
        """Bring an adopted part to its `attempt_path`, where it may be changed."""
        path = self.attempt_path(part, attempt)
        if staged := self._adopted.pop(path, None):
            with self._sending():
                self._storage.download(f"{self._folder}/{staged.name}", path)

    def publish(self, source: str, name: str) -> None:
        """Take a file that is to be sent."""
        self._ready[name] = source

    def finish(self, listing: bytes = b"") -> None:
        """Make all files visible, and at last write `_SUCCESS`.

        Raises:
            OutputError: another job has taken the destination, or somebody has put another file there.
            EnvironmentFailed: the service does not take them.
        """
        with self._sending(), self._publishing():
            if self._stages or self._adopted:
                self._publish_staged(self._stage_ready(), listing)
            else:
                self._finish_directly(listing)
        self._let_go()

    def abort(self) -> None:
        """Remove what was sent, unless it has begun to replace an output; raises no error of the service."""
        self._withdraw_if_taken_over()
        if self._work is not None and not self._is_replacing:
            # The job has a better error to tell than these.
            with suppress(Exception):
                if not self._is_taken_over():
                    # The journal goes last: nobody takes the rest for a whole output.
                    for names in (self._visible[1:], self._visible[:1]):
                        self._storage.remove(names)
                    self._prune(folders_of(self._visible))
                    self._has_changed = bool(self._visible)
                    self._withdraw_if_taken_over()
                    if not self._keeps_marker and not self._is_replacing:
                        _GIVEN_UP.add(self._token.encode())
                        self._storage.remove([TEMPORARY])
            if self._has_folder:
                with suppress(Exception):
                    self._storage.remove_folder(self._folder)
        self._let_go()

    # -- the steps -------------------------------------------------------------------------------------

    def _complete_earlier_run(self, found: dict[str, int]) -> bool:
        """End an interrupted publication. Return whether the output is now the result of one."""
        if JOURNAL in found and SUCCESS not in found:
            self._storage.write(TEMPORARY, self._token.encode())  # its publisher may be alive
            found = self._storage.sizes()
        if JOURNAL in found and SUCCESS not in found:
            self._journal = self._storage.read(JOURNAL)
            if self._journal == SPOILED:
                return False
            journal = self._parsed_journal()
            if all(map(is_temporary, found)) and not journal["old"] and journal["folder"] not in found:
                return False  # it has arrived after its publisher's `abort`
            with self._publishing():
                self._replace(journal)
            self._is_replacing = False  # this job's own publication has not begun
            return True
        stamps = list(filter(is_stamp, found))
        if not stamps or all(map(is_temporary, found)):
            return False
        with suppress(Exception):  # it may be gone all the same, so the user must be told now
            self._storage.remove(stamps)
        return True

    def _finish_directly(self, listing: bytes) -> None:
        self._check_marker()
        self._check_still_free()
        self._visible = list(self._ready)  # before: an interruption must find them
        self._has_changed = True
        self._make_folders_of(self._ready)
        self._storage.upload(self._ready)
        sizes = {name: os.path.getsize(path) for name, path in self._ready.items()}
        self._check_sizes("", sizes)
        self._check_marker()
        self._mark_complete(listing, sizes)
        with suppress(Exception):  # the marker is not worth a finished job
            if self._has_folder:
                self._storage.remove_folder(self._folder)
            self._storage.remove([TEMPORARY])

    def _stage_ready(self) -> dict[str, tuple[str, int]]:
        """Do step 2. Return the staged name and the size for each final name."""
        self._storage.make(self._folder)
        self._has_folder = True
        files = {}
        uploads = {}
        for number, (name, path) in enumerate(self._ready.items()):
            if (staged := self._adopted.get(path)) is None:
                staged = StagedPart(f"file-{number}.{self._token}", os.path.getsize(path))
                uploads[f"{self._folder}/{staged.name}"] = path
            files[name] = staged.name, staged.size_bytes
        self._storage.upload(uploads)
        return files

    def _publish_staged(self, files: dict[str, tuple[str, int]], listing: bytes) -> None:
        self._check_marker()
        self._check_sizes(self._folder, dict(files.values()))
        if not self._overwrite:
            self._check_still_free()
        old = self._old_files(self._storage.sizes()) if self._overwrite else []
        self._check_folders_unchanged(old)
        journal = {
            "version": JOURNAL_VERSION,
            "folder": self._folder,
            "files": files,
            "old": [name for name in old if name != SUCCESS],
            "listing": listing.decode(),
        }
        self._visible = [JOURNAL] if old else [JOURNAL, *files]
        self._journal = json.dumps(journal).encode()
        self._storage.write(JOURNAL, self._journal)
        if old:
            self._check_folders_unchanged(old)  # from now on, the writer of a folder sees the journal
        self._is_replacing = bool(old)
        try:
            self._replace(journal)
        except Exception:
            with suppress(OSError):
                self._check_marker(leaves_files=True)
            raise

    def _replace(self, journal: dict[str, Any]) -> None:
        """Do steps 4 to 7, or what is left of them."""
        storage = self._storage
        folder = journal["folder"]
        files = journal["files"]
        staged = storage.sizes(folder)
        waiting = {name: f"{folder}/{source}" for name, (source, _) in files.items() if source in staged}
        self._check_marker()
        self._has_changed = True
        if journal["old"] or self._is_replacing:
            started_at = time.monotonic()
            storage.remove([SUCCESS])
            self._may_lose_success |= time.monotonic() - started_at >= SHORTEST_TIMEOUT_S
        if inner_marks := [name for name in journal["old"] if name.endswith(f"/{SUCCESS}")]:
            storage.remove(inner_marks)
        storage.remove([name for name in journal["old"] if name not in files])
        self._prune(folders_of(journal["old"]) - folders_of(files))
        self._make_folders_of(waiting)
        self._check_marker()
        failpoint("publish.rename")
        storage.move(waiting)
        sizes = {name: size_bytes for name, (_, size_bytes) in files.items()}
        self._check_sizes("", sizes)
        failpoint("publish.mark")
        if journal["old"]:
            storage.write(stamp_name(self._token), b"")
        self._check_marker()
        self._mark_complete(journal["listing"].encode(), sizes)
        self._clean_up(folder, has_stamp=bool(journal["old"]))

    def _clean_up(self, folder: str, *, has_stamp: bool) -> None:
        """Do step 7. Readers skip what stays, and the next `overwrite` removes it."""
        storage = self._storage
        stamps = {stamp_name(self._token)} if has_stamp else set()
        with suppress(Exception):
            storage.remove([JOURNAL])
            found = storage.sizes()
            stamps.update(filter(is_stamp, found))
            if SUCCESS not in found and JOURNAL not in found:
                if storage.read(TEMPORARY) == self._token.encode():
                    self._may_lose_success = True
                else:  # that was another job's journal
                    storage.write(JOURNAL, SPOILED)
            self._remove_folders(found, folder)
            if not self._may_lose_success:
                storage.remove([TEMPORARY])
        if self._may_lose_success:
            warn(
                f"{self._name}: all parts are written, but a delayed request may remove {SUCCESS}; "
                "if another program needs that file, check that it is still there in a few minutes"
            )
        with suppress(Exception):
            storage.remove(sorted(stamps))

    def _mark_complete(self, listing: bytes, sizes: dict[str, int]) -> None:
        """Write `_SUCCESS`, and withdraw it if another job has changed the output."""
        self._is_replacing = True  # the request may arrive although it fails, so the parts must stay
        self._storage.write(SUCCESS, listing)
        found = self._sizes_like(sizes)
        journal = self._storage.read(JOURNAL) if JOURNAL in found else None
        self._check_marker()
        if _data_files(found, sizes) != sizes or journal == SPOILED:
            self._withdraw(is_spoiled=True)
            raise self._refusal("another job has written here meanwhile; choose another output")
        self._has_changed = False

    @contextmanager
    def _publishing(self) -> Iterator[None]:
        from mapreduce.records.inputs.retries import is_transient

        try:
            yield
        except KeyboardInterrupt:
            # A direct upload may still arrive, and only the marker shows that it is a job's.
            self._keeps_marker |= bool(self._visible) and self._journal is None
            raise
        except Exception as error:
            # Removals would time out too, and might then hit the parts of the repeated job.
            self._is_replacing |= bool(self._visible) and is_transient(error)
            self._withdraw_if_taken_over()
            raise

    def _withdraw_if_taken_over(self) -> None:
        with suppress(Exception):  # the job has a better error to tell
            if self._has_changed and self._storage.read(TEMPORARY) != self._token.encode():
                self._withdraw(is_spoiled=not self._journal or self._storage.read(JOURNAL) != self._journal)

    def _withdraw(self, *, is_spoiled: bool) -> None:
        self._is_replacing = True  # `abort` cannot tell whose the files are
        try:
            if is_spoiled:
                self._storage.write(JOURNAL, SPOILED)
            self._storage.write(TEMPORARY, SPOILED)
        finally:
            self._storage.remove([SUCCESS])
        self._has_changed = False
        if self._storage.read(JOURNAL) is None:  # the other job was in step 7
            self._storage.write(JOURNAL, SPOILED)

    def _make_folder(self) -> None:
        if not self._has_folder:
            self._has_folder = True
            make_folder(self._storage, Staging.of(self.path, self._token))

    def _make_folders_of(self, names: Iterable[str]) -> None:
        for folder in sorted(folders_of(names)):
            self._storage.make(folder)

    def _prune(self, folders: set[str]) -> None:
        if folders:
            self._storage.prune(folders)

    def _remove_folders(self, found: dict[str, int], published: str) -> None:
        """Remove the staging folders. Another job's task folder may hold the only copy of its result."""
        for name, size_bytes in found.items():
            if size_bytes != FOLDER or not is_temporary(name):
                continue
            if not is_task_folder(name):
                self._storage.remove_folder(name)
            elif name == published:
                close_folder(self._storage, name)

    # -- checks ----------------------------------------------------------------------------------------

    def _sizes_like(self, names: Iterable[str], folder: str = "") -> dict[str, int]:
        """List a folder, and also the folders of values in it if these names are in such."""
        found = self._storage.sizes(folder)
        return self._with_folders_opened(found) if any("/" in name for name in names) else found

    def _with_folders_opened(self, found: dict[str, int]) -> dict[str, int]:
        """Return a listing of the output with the files of folders such as `day=1/` instead of these."""
        folders = {name for name, size in found.items() if size == FOLDER and is_value_folder(name)}
        if not folders:
            return found
        return {name: found[name] for name in found.keys() - folders} | self._storage.files_in(folders)

    def _listed_around(self) -> set[str]:
        """Return the files here that a partitioned output around this one lists."""
        return set()

    def _complete_table_runs(self, _found: dict[str, int], /) -> bool:
        """Complete the interrupted jobs that replace some folders. Return whether there was one."""
        return False

    def _note_folders(self, _found: dict[str, int], /) -> None:
        """Note the states of the folders that this job will overwrite."""

    def _check_folders_unchanged(self, _old: list[str], /) -> None:
        """Fail if another job has changed one of them, or is about to."""

    def _check_still_free(self) -> None:
        """Fail if another job may have published here, before this one wrote its marker."""
        found = self._sizes_like(self._ready)
        if name := SUCCESS if SUCCESS in found else min(_data_files(found, self._ready), default=""):
            problem = f"another job or program has written {shown(name)} here meanwhile"
            raise self._refusal(f"{problem}; choose another output")

    def _old_files(self, found: dict[str, int]) -> list[str]:
        """Return the names of an earlier job's files, or raise `OutputError` if there are others."""
        return self._checked_names(self._with_folders_opened(found))

    def _checked_names(self, found: dict[str, int]) -> list[str]:
        names = sorted(name for name in found if not is_temporary(name))
        listed = names_listed(self._storage.read(SUCCESS) or b"") if found.get(SUCCESS, 0) > 0 else set()
        is_unmarked = bool(names) and SUCCESS not in found
        if is_unmarked:
            listed = self._listed_around()
        if is_unmarked and not listed and TEMPORARY not in found and not has_inner_outputs(names):
            raise self._refusal("no job has written this directory, so it is never overwritten")
        listed = with_inner_outputs(listed, names, self._storage.read, in_folders=self._in_folders)
        if is_unmarked and TEMPORARY in found:  # a killed job has not listed its parts
            listed.update(filter(is_folder_part, names))
        for name in names:
            if found[name] == FOLDER or not (name == SUCCESS or name in listed or is_part(name)):
                raise self._refusal(foreign_refusal(name, names, "output"))
        return names

    def _parsed_journal(self) -> dict[str, Any]:
        with suppress(ValueError, TypeError, KeyError, AttributeError):
            journal: dict[str, Any] = json.loads(self._journal or b"")
            names = [journal["folder"], *journal["old"], *journal["files"]]
            names += [source for source, _ in journal["files"].values()]
            # It must not lead out of the output.
            if journal["version"] == JOURNAL_VERSION and all(map(_stays_inside, names)):
                return journal
        remedy = "upgrade ringreduce, or choose another output"
        raise self._refusal(f"{JOURNAL} is damaged or of a later release; {remedy}")

    def _is_taken_over(self) -> bool:
        """Whether another job's marker is there. Without the right to read, it is not known."""
        with suppress(PermissionError):
            return self._storage.read(TEMPORARY) not in (None, self._token.encode())
        return False

    def _check_marker(self, *, leaves_files: bool = False) -> None:
        """Fail if another job has taken over. With `leaves_files`, `abort` then removes nothing."""
        with suppress(PermissionError):
            if self._storage.read(TEMPORARY) != self._token.encode():
                self._is_replacing |= leaves_files
                raise self._refusal("another job has taken this output over; choose another one")

    def _check_sizes(self, folder: str, expected: dict[str, int]) -> None:
        found = self._sizes_like(expected, folder)
        for name, size_bytes in expected.items():
            if found.get(name) != size_bytes:
                path = shown(f"{folder}/{name}".lstrip("/"))
                raise EnvironmentFailed(f"{self._name}/{path}: is missing or cut short; run the job again")

    def _refusal(self, problem: str) -> OutputError:
        return OutputError(f"{self._name}: {problem}")

    def _let_go(self) -> None:
        if self._work is not None:
            self._work.remove()
            self._work = None

    @contextmanager
    def _asking(self) -> Iterator[None]:
        """Before any work, whatever a service says is about the output that was given."""
        try:
            yield
        except ImportError as error:
            protocol = self.path.split(":", 1)[0]
            raise self._refusal(f"{protocol}:// needs another package: {one_line(error)}") from None
        except NotADirectoryError:
            raise self._refusal("is a file; choose a directory") from None
        except NotImplementedError as error:
            reason = one_line(error) if str(error) else "the file system is read-only"
            raise self._refusal(f"{reason}; choose another output") from None
        except Exception as error:
            if _is_ours(error):
                raise
            raise self._refusal(f"cannot be written to: {_reason(error)}") from error

    @contextmanager
    def _sending(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            if _is_ours(error):
                raise
            can_be_completed = self._is_replacing and self._journal is not None
            hint = "; the next job that overwrites it completes it first" if can_be_completed else ""
            raise EnvironmentFailed(f"{self._name}: cannot be written: {_reason(error)}{hint}") from error


def is_temporary(name: str) -> bool:
    """Tell whether a name in an output is a marker, a journal or a staging folder."""
    return name.partition(".")[0] == TEMPORARY


def _stays_inside(name: str) -> bool:
    folder, slash, last = name.rpartition("/")
    return last not in ("", "..") and (not slash or is_value_folder(folder))


def _data_files(found: dict[str, int], own: Container[str]) -> dict[str, int]:
    """Return the entries that are named like parts, or like this job's files. Tasks may write others."""
    return {
        name: size for name, size in found.items() if is_part(name) or is_folder_part(name) or name in own
    }


def _is_ours(error: Exception) -> bool:
    """Whether an error has a message for users already: a job's or a peer's."""
    return hasattr(error, "exit_code")


def _reason(error: Exception) -> str:
    """Say what a service's client library has raised, on one line."""
    text = one_line(error)
    return f"{type(error).__name__}: {text}" if text else type(error).__name__
