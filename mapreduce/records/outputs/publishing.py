"""Where a job's output goes, and how it becomes visible: whole, or not at all.

Theory of operation
-------------------
An attempt writes its part under a name of its own in `_temporary/`.  Committing it is one rename, to
`part-00000` and so on; the same attempt may be committed again, another attempt of a committed part
changes nothing.  When all parts are there `_temporary` goes, and the empty file `_SUCCESS` comes last: who
sees it sees all parts.  A job that fails removes what it made, the directory too if that was its own.
`_temporary` is also the lock: it is made by `mkdir`, so of two jobs with one output directory the second
is refused.

Parts have no ending, in any format: they are found by scripts that expect `part-00000`.  `Pairs` tells the
formats apart by their first bytes.  Only compressed parts have one, as other programs need it to read them.

There are other destinations than a new directory, with the same methods (`destinations`).

*Durability.*  The parts are on the disk before `_temporary` goes, and `_SUCCESS` before `finish` returns
(`mapreduce.system.output_syncs`). An output in a run's temporary directory is not synced: only we read it.

Shell: writes parts.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from typing import Protocol

from mapreduce.errors import OutputError
from mapreduce.records.inputs.local_files import absolute
from mapreduce.records.inputs.names import is_url, shown
from mapreduce.records.inputs.remarks import is_of_finder
from mapreduce.records.inputs.value_folders import is_value_folder
from mapreduce.records.outputs.listed_files import is_folder_part, table_refusal
from mapreduce.records.outputs.part_writing import writing
from mapreduce.records.outputs.staging import PROBE, StagedPart, Staging
from mapreduce.system.failpoints import failpoint
from mapreduce.system.output_syncs import sync_output, write_synced
from mapreduce.system.whole_files import discard, write_bytes
from mapreduce.system.work_directory import is_in_work_directory

TEMPORARY = "_temporary"
SUCCESS = "_SUCCESS"


def part_name(part: int) -> str:
    """Return a part's file name; up to 100,000 parts sort as their numbers do."""
    return f"part-{part:05d}"


def folders_of(names: Iterable[str]) -> set[str]:
    """Return all folders that contain these relative names."""
    return {name[:at] for name in names if "/" in name for at, one in enumerate(name) if one == "/"}


def refuse_unfinished(shown_as: str, present: Collection[str]) -> None:
    """Raise `OutputError` if a directory with these entries has the folder of a job's attempts."""
    if TEMPORARY not in present:
        return
    remedy = "remove the directory or choose another one"
    if SUCCESS in present or any(map(is_value_folder, present)):  # these may be the work of other jobs
        remedy = f"if no job runs, remove only {TEMPORARY} and the folders of the killed job"
    raise OutputError(f"{shown_as}: another job writes here, or was killed while writing; {remedy}")


class Output(Protocol):
    """What takes a job's parts; see `OutputDirectory`."""

    path: str

    def check(self) -> None:
        """See whether it can be used."""

    def prepare(self) -> None:
        """Make it."""

    def attempt_path(self, part: int, attempt: int) -> str:
        """Return where an attempt writes its part."""

    def staging(self) -> Staging | None:
        """Return where other machines may put parts; None if they must come here."""

    def why_no_staging(self) -> str:
        """Return why `staging` has given None, and what avoids that."""
        return ""

    def adopt(self, part: int, attempt: int, staged: StagedPart) -> None:
        """Take a staged file in place of the one at `attempt_path`."""

    def commit(self, part: int, attempt: int) -> bool:
        """Take an attempt's part."""

    def finish(self) -> None:
        """Say that all is there."""

    def abort(self) -> None:
        """Remove all of it."""


class Destination(Output, Protocol):
    """Where files of any names can go."""

    def fetch(self, part: int, attempt: int) -> None:
        """Make sure that an adopted part is at its `attempt_path`."""

    def publish(self, source: str, name: str) -> None:
        """Take a file that is beside those of the attempts."""

    def finish(self, listing: bytes = b"") -> None:
        """Say that all is there, with a list of the files."""


class OutputWrapper:
    """The base of outputs that work on parts before these go to a destination."""

    def __init__(self, place: Destination) -> None:
        self.path = place.path
        self._place = place
        self._committed: dict[int, int] = {}

    def check(self) -> None:
        self._place.check()

    def prepare(self) -> None:
        self._place.prepare()

    def attempt_path(self, part: int, attempt: int) -> str:
        return self._place.attempt_path(part, attempt)

    def abort(self) -> None:
        self._place.abort()

    def why_no_staging(self) -> str:
        return self._place.why_no_staging()


class NumberedParts(Destination):
    """The base of destinations that publish each part under its number."""

    _ending: str
    _committed: dict[int, int]

    def commit(self, part: int, attempt: int) -> bool:
        """Publish an attempt's part; the first attempt that is committed stays.

        Returns:
            True if this attempt is the part's, now or since an earlier call.

        Raises:
            EnvironmentFailed: the rename failed.
        """
        if part not in self._committed:
            self.publish(self.attempt_path(part, attempt), part_name(part) + self._ending)
            self._committed[part] = attempt
        return self._committed[part] == attempt


class OutputDirectory(NumberedParts):
    """The directory that a job's parts go to.

    Use: `check` before any work, `prepare`, then `attempt_path` and `commit` for each part, at last `finish`
    or `abort`.

    Args:
        path: It need not exist yet.
        ending: It is appended to each part's name.
        in_folders: The job has `partition_by`.
    """

    def __init__(self, path: str | os.PathLike[str], *, ending: str = "", in_folders: bool = False) -> None:
        self._in_folders = in_folders
        self.path = self._directory = os.fspath(path)  # a subclass writes elsewhere first
        self._ending = ending
        self._committed: dict[int, int] = {}
        self._renamed: set[str] = set()  # files that have their final name, or may have
        self._folders: set[str] = set()
        self._made: list[str] = []  # directories, outermost first
        self._prepared = False

    def check(self) -> None:
        """See whether the directory can be used; changes nothing.

        Raises:
            OutputError: it is a file, is not empty, or cannot be written to; one line, with a remedy.
        """
        name = shown(self.path)
        if not self.path:
            raise OutputError("the output directory has an empty name")
        if is_url(self.path):
            raise OutputError(f"{name}: is a URL, not a local directory")
        try:
            present = os.listdir(self.path)
        except FileNotFoundError:
            self._check_parent()
            return
        except NotADirectoryError:
            raise OutputError(f"{name}: is a file, or a path below one; choose a directory") from None
        except PermissionError:
            raise OutputError(f"{name}: no permission to use the directory; choose another one") from None
        except (OSError, ValueError) as error:
            raise OutputError(f"{name}: cannot be used: {error}") from None
        refuse_unfinished(name, present)
        if problem := table_refusal(present, in_folders=self._in_folders):
            raise OutputError(f"{name}: {problem}")
        if not all(map(is_of_finder, present)):
            raise OutputError(
                f"{name}: the output directory is not empty; use --overwrite or overwrite=True, "
                "remove it or choose another one"
            )
        if not os.access(self.path, os.W_OK | os.X_OK):
            raise OutputError(f"{name}: no permission to write to the directory; choose another one")

    def prepare(self) -> None:
        """Make the directory, its missing parents and the folder for attempts.

        Raises:
            OutputError: it cannot be made, or has been filled or taken since it was checked.
        """
        self.check()
        self._make()

    def _missing(self, directory: str) -> list[str]:
        """Return those of a directory and its parents that do not exist, outermost first."""
        return sorted(one for one in folders_of([f"{absolute(directory)}/"]) if not os.path.isdir(f"{one}/"))

    def _make(self) -> None:
        try:
            for directory in self._missing(self._directory):
                self._made.append(directory)  # before: an interruption behind the mkdir must find it
                try:
                    os.mkdir(directory)
                except FileExistsError:  # made by somebody else meanwhile: then it is theirs
                    self._made.pop()
            self._prepared = True
            try:
                os.mkdir(os.path.join(self._directory, TEMPORARY))
            except OSError:
                self._prepared = False
                raise
        except OSError as error:
            self._remove_made()
            problem = f"cannot be created: {error.strerror}"
            if isinstance(error, FileExistsError):
                problem = "another job writes here; choose another directory"
            raise OutputError(f"{shown(self.path)}: {problem}") from None
        except BaseException:
            self.abort()
            self._remove_made()
            raise

    def attempt_path(self, part: int, attempt: int) -> str:
        """Return where an attempt writes its part."""
        return os.path.join(self._directory, TEMPORARY, f"{part_name(part)}.{attempt}")

    def staging(self) -> Staging:
        """Return where machines that share this directory may put parts."""
        token = os.urandom(8).hex()
        probe = os.path.join(self._directory, TEMPORARY, PROBE)
        with writing(probe), open(probe, "w") as file:
            file.write(token)
        return Staging(absolute(self._directory), TEMPORARY, token)

    def adopt(self, part: int, attempt: int, staged: StagedPart) -> None:
        """Make a staged file an attempt's part.

        Raises:
            EnvironmentFailed: it is missing or cut short.
        """
        path = self.attempt_path(part, attempt)
        with writing(path):
            os.rename(os.path.join(self._directory, TEMPORARY, staged.name), path)
            with open(path, "rb") as file:  # a network file system revalidates a file when it is opened
                if file.seek(0, os.SEEK_END) != staged.size_bytes:
                    raise OSError("the file is cut short")

    def fetch(self, part: int, attempt: int) -> None:
        """Do nothing: an adopted part is at its `attempt_path`."""

    def publish(self, source: str, name: str) -> None:
        """Make a file that is beside the attempts' visible as `name`.

        Raises:
            EnvironmentFailed: the rename failed.
        """
        target = os.path.join(self._directory, name)
        with writing(target):
            self._renamed.add(name)  # before: an interruption behind the rename must find it
            if is_folder_part(name):
                self._make_value_folders(name)
            elif "/" in name:
                self._folders |= folders_of([name])
                os.makedirs(os.path.dirname(target), exist_ok=True)
            failpoint("publish.rename")
            os.rename(source, target)
            failpoint("publish.renamed")

    def _make_value_folders(self, name: str) -> None:
        """Make the folders of a part. If one exists under another spelling, its rows would get that value."""
        for folder in sorted(folders_of([name]) - self._folders):
            try:
                os.mkdir(os.path.join(self._directory, folder))
            except FileExistsError:
                raise OutputError(
                    f"{shown(self.path)}: this disk takes {shown(folder)} for another folder, which differs "
                    "only in case or in the form of accents; make such values equal, or choose another disk"
                ) from None
            self._folders.add(folder)

    def finish(self, listing: bytes = b"") -> None:
        """Remove what attempts have left and say that all parts are there.

        Args:
            listing: It becomes the content of `_SUCCESS`.

        Raises:
            EnvironmentFailed: the disk is full, or fails.
        """
        if is_in_work_directory(self._directory):
            self._mark(listing)
            return
        with writing(self.path):
            self._sync(self._renamed)  # while `_temporary` still tells readers that parts may be missing
            if listing:  # without all of it, a later job would not know the files as ours
                self._mark(listing, write_synced)
            else:
                self._mark(listing)
                self._sync([SUCCESS])

    def _mark(self, listing: bytes, write: Callable[[str, bytes], None] = write_bytes) -> None:
        """Put `_SUCCESS` in the place of the attempts' folder."""
        marker = os.path.join(self._directory, SUCCESS)
        with writing(marker):
            # An attempt that its engine has given up may still add a file.
            shutil.rmtree(os.path.join(self._directory, TEMPORARY), ignore_errors=True)
            with suppress(FileNotFoundError):
                shutil.rmtree(os.path.join(self._directory, TEMPORARY))
            failpoint("publish.mark")
            write(marker, listing)

    def _sync(self, names: Iterable[str]) -> None:
        sync_output(os.path.join(self._directory, name) for name in names)

    def abort(self) -> None:
        """Remove everything that was made here; does nothing before `prepare`, never raises OSError."""
        if not self._prepared:
            return
        # The marker goes first: without it nobody takes what is left for a whole output.
        for name in (SUCCESS, *sorted(self._renamed)):
            discard(os.path.join(self._directory, name))
        for folder in sorted(folders_of(self._renamed), reverse=True):
            with suppress(OSError):
                os.rmdir(os.path.join(self._directory, folder))
        shutil.rmtree(os.path.join(self._directory, TEMPORARY), ignore_errors=True)
        self._remove_made()
        self._committed.clear()
        self._renamed.clear()
        self._folders.clear()
        self._prepared = False

    def _remove_made(self) -> None:
        for directory in reversed(self._made):
            with suppress(OSError):  # somebody else has put something in it
                os.rmdir(directory)
        self._made.clear()

    def _check_parent(self) -> None:
        """The directory is to be made: find out whether it can be."""
        name = shown(self.path)
        parent = absolute(self.path)
        if os.path.islink(parent):
            raise OutputError(f"{name}: broken symbolic link; remove it or choose another directory")
        while not os.path.lexists(parent):
            parent = os.path.dirname(parent)
        if not os.path.isdir(parent):
            raise OutputError(f"{name}: {shown(parent)} is not a directory")
        if not os.access(parent, os.W_OK | os.X_OK):
            raise OutputError(
                f"{name}: no permission to create it in {shown(parent)}; choose another directory"
            )
