"""Replacing an output directory by a newer one, in one step.

The new output is made whole in a hidden directory beside the old one; then the two are swapped, which
Linux and macOS do in one system call.  So whoever looks, after a crash at any moment too, finds the old
output or the new one, and nothing in between.  What is then the old one is removed.  That holds after a
power cut too: the new output is synced before the exchange, and the exchange before the removal.

A file system that cannot exchange names gets two renames.  A crash between them leaves both outputs, whole,
in hidden directories, and the next job that replaces this output puts the old one back first.

The hidden directory of a folder such as `out/day=1` is beside `out`, since DuckDB's globs match hidden names.

No request can arrive late: a system call has ended when it returns or its process has died. Files are removed
only below a hidden name. After the exchange the job is applied, and an interrupted one says so. So does its
repeat (see "local stamps").

Only a directory that a job wrote is replaced: it holds `_SUCCESS`, parts, and the files that `_SUCCESS`
lists (`mapreduce.records.outputs.listed_files`), and nothing else but the files of the Finder of macOS.

Shell: exchanges, locks and removes directories.
"""

from __future__ import annotations

import errno
import fcntl
import os
import re
import shutil
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext, suppress

from mapreduce.errors import EnvironmentFailed, OutputError
from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.remarks import is_of_finder
from mapreduce.records.inputs.value_folders import is_value_folder, outputs_around
from mapreduce.records.outputs.changed_folders import (
    States,
    at_start,
    check_unchanged,
    states_of,
    warn_of_dropped,
)
from mapreduce.records.outputs.directory_locks import LOCK, HiddenDirectory, hidden_prefix, sweep
from mapreduce.records.outputs.listed_files import (
    RUNS,
    foreign_refusal,
    has_inner_outputs,
    listed_around,
    names_listed,
    with_inner_outputs,
)
from mapreduce.records.outputs.part_writing import writing
from mapreduce.records.outputs.publishing import (
    SUCCESS,
    TEMPORARY,
    OutputDirectory,
    folders_of,
    refuse_unfinished,
)
from mapreduce.records.outputs.repeats import announce_earlier_run
from mapreduce.records.outputs.styles import is_part
from mapreduce.records.outputs.table_locks import table_lock
from mapreduce.system.output_syncs import sync_output
from mapreduce.system.warning_lines import warn
from mapreduce.system.whole_files import discard, read_bytes

_OLD = "old"
# What a system says that cannot exchange two names.
_NO_EXCHANGE = (errno.ENOSYS, errno.EINVAL, errno.ENOTSUP, errno.EOPNOTSUPP)


class ReplacedDirectory(OutputDirectory):
    """An output directory that may be there already. Files go to a hidden one until all are there.

    Args:
        ending: It is appended to each part's name.
        inputs: The job reads these, and stops if an interrupted run has already replaced one.
    """

    def __init__(
        self,
        path: str | os.PathLike[str],
        *,
        ending: str = "",
        inputs: Sequence[str] = (),
        in_folders: bool = False,
    ) -> None:
        super().__init__(path, ending=ending, in_folders=in_folders)
        self._start: States | None = None
        # A link stays, and leads to the new output.  Whole, as user code may change the current directory.
        self._place = os.path.realpath(self.path)
        parent, name = os.path.split(self._place)
        self._stamp = os.path.join(parent, f"{hidden_prefix(name)}stamp")
        self._inputs = inputs
        self._hidden: HiddenDirectory | None = None
        self._keeps_old = False

    def check(self) -> None:
        """See whether the directory can be made, or replaced. Announce an interrupted replacement.

        Raises:
            OutputError: no; one line, with a remedy.
        """
        self._complete_table_runs()
        self._check_replaceable()
        if self._start is None:
            # `prepare` will put back what a crash has left aside.
            old = self._place if os.path.lexists(self._place) else _aside(self._place)
            self._start = at_start(self._place, lambda: folder_states(old))
        if take_stamp(self._stamp, self._place):
            _sweep(*os.path.split(self._place))
            announce_earlier_run(self.path, self._inputs, shown_as=shown(self.path))

    def _complete_table_runs(self) -> None:
        if os.path.isdir(os.path.join(self._place, RUNS)):
            from mapreduce.records.outputs.local_tables import LocalTable

            LocalTable(self._place).complete_all()

    def _check_replaceable(self) -> None:
        if not os.path.isdir(self._place) or all(map(is_of_finder, os.listdir(self._place))):
            super().check()
            return
        check_written_by_job(self._place, in_folders=self._in_folders)
        parent = os.path.dirname(self._place)
        if self._place in (parent, os.path.realpath(".")):
            raise OutputError(f"{shown(self.path)}: is the current directory; replace it from another one")
        if not os.access(parent, os.W_OK | os.X_OK) or not os.access(self._place, os.W_OK | os.X_OK):
            raise OutputError(f"{shown(self.path)}: no permission to replace it; choose another directory")

    def prepare(self) -> None:
        """Make a directory for the new output beside the old one.

        Raises:
            OutputError: it cannot be made, or the old one cannot be replaced.
        """
        put_back(self._place)
        self.check()
        parent, name = os.path.split(self._place)
        self._made = self._missing(parent)
        try:
            os.makedirs(parent, exist_ok=True)
            _sweep(parent, name)
            self._hidden = HiddenDirectory(parent, name)
        except OSError as error:
            raise OutputError(f"{shown(self.path)}: cannot be created: {error.strerror}") from None
        self._directory = self._hidden.path
        self._leave_outer_output(self._hidden)
        self._made.append(self._directory)
        self._make()

    def _leave_outer_output(self, hidden: HiddenDirectory) -> None:
        """Move the hidden directory out of a partitioned output, whose group and ACLs it has inherited."""
        marked = [one for one in outputs_around(self._place) if os.path.isfile(os.path.join(one, SUCCESS))]
        if not marked:
            return
        parent, name = os.path.split(marked[-1])
        outside = os.path.join(parent, hidden_prefix(name) + os.urandom(4).hex())
        with suppress(OSError):  # it stays inside if the output is a mount point, or its parent read-only
            _sweep(parent, name, leaves_old=True)
            hidden.move(outside)
            self._directory = outside

    def finish(self, listing: bytes = b"") -> None:
        """Replace the old output with the new one.

        Raises:
            OutputError: somebody has put another file there meanwhile, or has changed a folder.
            EnvironmentFailed: the disk is full, or fails.
        """
        self._mark(listing)  # first, since a sweep removes only the files that it lists
        with writing(self.path):
            self._sync([*self._renamed, SUCCESS])
        start = self._start or {}
        is_of_table = self._in_folders or start or any(outputs_around(self._place))
        with table_lock(self._place) if is_of_table else nullcontext():
            self._check_replaceable()
            check_unchanged(shown(self.path), start, folder_states(self._place))
            with stamped(self._stamp, self._directory):
                self._replace()
                warn_of_dropped(shown(self.path), start, self._folders)
                self._let_go()

    def _replace(self) -> None:
        try:
            move_into_place(self._directory, self._place)
        except OSError as error:
            reason = error.strerror or error
            raise EnvironmentFailed(f"{shown(self.path)}: cannot be replaced: {reason}") from error
        with writing(self.path):
            try:
                sync_output([self._place, self._directory])
            except OSError:
                self._keeps_old = True  # the disk may have no other version; the next job removes it
                raise

    def abort(self) -> None:
        """Remove what was made for the new output; the old one stays."""
        if self._hidden is None:
            return
        if self._hidden.is_at(self._place):
            warn(f"{shown(self.path)}: has already been replaced, so do not repeat this job")
        else:
            with suppress(OSError):
                put_back(self._place)
            if os.path.exists(os.path.join(self._directory, SUCCESS)):  # else any stamp is another job's
                discard(self._stamp)
            super().abort()
        self._let_go()

    def _remove_made(self) -> None:
        self._let_go()  # its lock file may lie in one of them
        super()._remove_made()

    def _let_go(self) -> None:
        if not self._keeps_old:
            _remove(self._directory)
        if self._hidden is not None:
            self._hidden.release()
        self._hidden = None


class WaitingRoom:
    """A hidden directory from which files can be renamed into an output that need not exist yet.

    Args:
        place: It is the output's path, with links resolved.

    Raises:
        OSError: none can be made on the output's file system.
    """

    def __init__(self, place: str) -> None:
        parent, name = os.path.split(place)
        while not os.path.isdir(parent):
            parent = os.path.dirname(parent)
        if os.path.ismount(place):
            raise OSError(errno.EXDEV, os.strerror(errno.EXDEV), place)
        _sweep(parent, name, leaves_old=True)
        self._hidden = HiddenDirectory(parent, name)
        self.path = os.path.join(self._hidden.path, TEMPORARY)
        try:
            os.mkdir(self.path)
        except BaseException:
            self.remove()
            raise

    def remove(self) -> None:
        """Remove it with its files."""
        _remove(self._hidden.path)
        self._hidden.release()


def folder_states(table: str, folder: str = "") -> States:
    """Return the states of a table's folders such as `day=1`, or of those within one."""
    versions = []
    waiting = [folder]
    while waiting:
        within = waiting.pop()
        with (
            suppress(FileNotFoundError, NotADirectoryError),
            os.scandir(os.path.join(table, within)) as entries,
        ):
            for entry in entries:
                name = os.path.join(within, entry.name)
                if is_value_folder(entry.name) and entry.is_dir(follow_symlinks=False):
                    waiting.append(name)
                elif within:
                    status = entry.stat(follow_symlinks=False)
                    versions.append((name, f"{status.st_ino} {status.st_size} {status.st_mtime_ns}"))
    return states_of(versions)


def check_written_by_job(path: str, *, in_folders: bool = False) -> None:
    """Raise `OutputError` if a directory holds anything but a whole output."""
    with os.scandir(path) as entries:
        found = {entry.name: entry.is_file(follow_symlinks=False) for entry in entries if entry.name != RUNS}
    refuse_unfinished(shown(path), found)
    is_marked = found.get(SUCCESS)
    listed = names_listed(_success_of(path) or b"") if is_marked else listed_around(path, _success_of)
    _open_folders(path, found, listed)
    files = [name for name, is_file in found.items() if is_file]
    if not (is_marked or listed or has_inner_outputs(files)):
        problem = "no job has written this directory, so it is never overwritten"
        raise OutputError(f"{shown(path)}: {problem}")
    listed = with_inner_outputs(
        listed, files, lambda name: read_bytes(os.path.join(path, name)), in_folders=in_folders
    )
    for name, is_file in sorted(found.items()):
        if not is_file or not (name == SUCCESS or name in listed or is_part(name) or is_of_finder(name)):
            raise OutputError(f"{shown(path)}: {foreign_refusal(name, found, 'directory')}")


def _open_folders(path: str, found: dict[str, bool], listed: set[str]) -> None:
    """In {name: whether it is a file}, replace the folders that may be a job's with their entries."""
    folders = folders_of(listed)
    is_partitioned = any(map(is_value_folder, folders)) or not (listed or any(map(is_part, found)))
    waiting = list(found)
    while waiting:
        name = waiting.pop()
        inner = os.path.join(path, name)
        may_be_ours = name in folders or (is_partitioned and is_value_folder(name))
        if may_be_ours and os.path.isdir(inner) and not os.path.islink(inner):
            del found[name]
            with os.scandir(inner) as entries:
                inside = {f"{name}/{one.name}": one.is_file(follow_symlinks=False) for one in entries}
            found |= inside
            waiting += inside


def _success_of(directory: str) -> bytes | None:
    marker = os.path.join(directory, SUCCESS)
    return read_bytes(marker) if os.path.isfile(marker) else None


def _sweep(parent: str, name: str, *, leaves_old: bool = False) -> None:
    """Remove what killed jobs have left of outputs with this name. Before `put_back`, leave the old one."""
    leftover = re.compile(re.escape(hidden_prefix(name)) + f"([0-9a-f]{{8}}|{_OLD})")
    for entry in os.listdir(parent):
        directory = entry.removesuffix(LOCK)
        if leftover.fullmatch(directory) and not (leaves_old and directory.endswith(_OLD)):
            sweep(os.path.join(parent, directory), _remove)


def _remove(path: str) -> None:
    """Remove an output's files and the directory, if nothing else is in it."""
    marker = os.path.join(path, SUCCESS)
    with suppress(OSError):
        if os.path.exists(marker):  # an interrupted job may have moved it here, and not synced that
            sync_output([path])
        for temporary in (TEMPORARY, RUNS):
            shutil.rmtree(os.path.join(path, temporary), ignore_errors=True)
        # `_SUCCESS` goes last: it says which files are ours.
        listed = names_listed(read_bytes(marker)) if os.path.exists(marker) else set()
        folders = folders_of(listed)
        for directory, _, names in os.walk(path, topdown=False):  # it follows no link
            inside = directory[len(path) + 1 :]
            is_of_value = is_value_folder(inside)  # a killed job has not listed it, or a later one wrote it
            for last in names:
                name = os.path.join(inside, last)
                is_inner = is_of_value and (is_part(last) or last == SUCCESS)
                if is_inner or name in listed or is_part(name) or is_of_finder(name):
                    os.unlink(os.path.join(path, name))
            if is_of_value or inside in folders:
                os.rmdir(directory)
        with suppress(FileNotFoundError):
            os.unlink(marker)
        os.rmdir(path)


# --- one step -----------------------------------------------------------------------------------------


def move_into_place(new: str, place: str) -> None:
    """Give a directory its final name. What had that name is then at `new`. The caller syncs both."""
    if os.path.isdir(place):
        with suppress(OSError):  # some file systems have no modes
            shutil.copymode(place, new)
        _exchange(new, place)
    else:
        os.rename(new, place)


def end_exchange(place: str) -> None:
    """Put back or remove what an interrupted exchange has left aside."""
    put_back(place)
    _remove(_aside(place))


def _exchange(new: str, place: str) -> None:
    """Swap two directories."""
    number = _exchanged_by_system(new, place)
    if number not in _NO_EXCHANGE:
        if number:
            raise OSError(number, os.strerror(number), place)
        return
    aside = _aside(place)
    os.rename(place, aside)
    os.rename(new, place)
    os.rename(aside, new)


def _exchanged_by_system(one: str, other: str) -> int:
    """Exchange two names in one system call; returns its error number, 0 if all went well."""
    import ctypes

    library = ctypes.CDLL(None, use_errno=True)
    first = os.fsencode(one)
    second = os.fsencode(other)
    try:
        if sys.platform == "darwin":
            failed = library.renamex_np(first, second, 2)  # RENAME_SWAP
        else:
            at_cwd = -100  # AT_FDCWD
            exchange = 2  # RENAME_EXCHANGE
            failed = library.renameat2(at_cwd, first, at_cwd, second, exchange)
    except AttributeError:
        return errno.ENOSYS
    return ctypes.get_errno() if failed else 0


def _aside(place: str) -> str:
    parent, name = os.path.split(place)
    return os.path.join(parent, hidden_prefix(name) + _OLD)


def put_back(place: str) -> None:
    """Bring back an output that a crash between two renames has left aside."""
    if not os.path.lexists(place):
        with suppress(FileNotFoundError):
            os.rename(_aside(place), place)


# -- local stamps ---------------------------------------------------------------------------------------
#
# The stamp of a local output: proof that an interrupted job has replaced it.
#
# The publisher writes this file beside the output before the exchange, and removes it after the old output,
# which can take long. It identifies the new `_SUCCESS`, so it counts only once the exchange has happened. Its
# lock shows that the publisher is still at work. `mapreduce.records.outputs.repeats` says what a repeat does.


@contextmanager
def stamped(stamp: str, new_directory: str) -> Iterator[None]:
    """Keep a stamp for this complete directory until the block has succeeded."""
    with ExitStack() as stack:
        with suppress(OSError):  # a stamp is not worth a finished job
            file = stack.enter_context(open(stamp, "w+b", buffering=0))
            file.write(_identity(new_directory))
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        _sync(stamp)
        yield
        discard(stamp)
        _sync(stamp)  # or it would come back after a power cut, and stop the next job


def take_stamp(stamp: str, output: str) -> bool:
    """Remove the stamp of an interrupted publisher. Return whether the output is that publisher's."""
    with suppress(OSError), open(stamp, "r+b") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        except OSError:
            pass  # this file system has no locks
        identity = file.read()
        os.unlink(stamp)  # fails if its publisher has finished meanwhile
        return identity == _identity(output)
    return False


def _sync(stamp: str) -> None:
    with suppress(OSError):
        sync_output([stamp])


def _identity(directory: str) -> bytes:
    status = os.stat(os.path.join(directory, SUCCESS))
    return b"%d %d" % (status.st_ino, status.st_mtime_ns)
