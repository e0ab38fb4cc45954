"""Which files of this machine a path, a directory or a glob stands for.

Theory of operation
-------------------
A directory gives every file below it once.  Links are followed, but what a link leads to is left out if it is
read under its own name: so a link to the newest log, or back to a directory above, adds nothing.  Files are
told apart by device and inode.  Names that begin with "." or "_" are left out unless they are asked for, and
so are pipes, sockets and devices.  Whatever is left out is counted (`mapreduce.records.inputs.remarks`).

What the user names is read as often as it is named, and is an error if it cannot be read.

Shell: lists directories.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

from mapreduce.errors import InputError
from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.remarks import (
    INCOMPLETE,
    NO_FILES,
    Hidden,
    Remark,
    Remarks,
    is_empty_output,
    is_hidden,
    is_unasked_metadata,
    unfinished,
)
from mapreduce.records.inputs.value_folders import outputs_around
from mapreduce.system.optional_files import names_in

_own_outputs: list[str] = []


class NoFiles(InputError):
    """A path is missing or matches nothing, as opposed to one that cannot be read."""


class LocalFile(NamedTuple):
    """A file that was found, and what is needed of its `os.stat_result`, which takes five times the memory.

    Attributes:
        path: It is spelt as it was given or found.
        mode: It holds the file's type and permissions, as `st_mode` does.
        place: It is (device, inode), which identifies the file under any name.
    """

    path: str
    size_bytes: int
    mode: int
    place: tuple[int, int]


def _found(path: str, status: os.stat_result) -> LocalFile:
    return LocalFile(path, status.st_size, status.st_mode, (status.st_dev, status.st_ino))


def _followed(path: str, prefix: str) -> LocalFile:
    try:
        return _found(path, os.stat(path))
    except OSError as error:
        raise _not_there(path, prefix, error) from None


def local_files(path: str, prefix: str, hidden: Hidden, remarks: Remarks) -> list[LocalFile]:
    """Return the files that one path stands for, in the order of their paths.

    Args:
        path: It names a file or a directory, or is a glob.
        prefix: The user wrote this before the path, such as "file://". Messages repeat it.
        hidden: In directories, these hidden names are read too.
        remarks: It counts what is left out.

    Raises:
        InputError: there is no such file, or it cannot be read.
    """
    try:
        found = os.stat(path)
    except ValueError:
        raise InputError(f"{shown(prefix + path)}: a path cannot contain a zero byte") from None
    except OSError as error:
        if isinstance(error, FileNotFoundError) and has_magic(path) and not os.path.lexists(path):
            return _finished(_globbed(path, prefix, hidden, remarks), prefix)
        raise _not_there(path, prefix, error) from None
    if stat.S_ISDIR(found.st_mode):
        if files := _walked(path, prefix, hidden, remarks):
            return _finished([_readable(file, prefix, remarks) for file in files], prefix)
        if _holds_empty_output(path):
            return []
        raise NoFiles(f"{shown(prefix + path)}: {NO_FILES}")
    if not stat.S_ISREG(found.st_mode):
        remedy = "redirect it to standard input and use - as the input"
        raise InputError(f"{shown(prefix + path)}: not a regular file; {remedy}")
    return [_readable(_found(path, found), prefix, remarks)]


def absolute(path: str) -> str:
    """Return an absolute path of the same file. `os.path.abspath` drops `link/..`, and so names another."""
    head, up, tail = f"{path}/".rpartition("/../")
    return os.path.abspath(os.path.join(os.path.realpath(head + up), f"./{tail}") if up else path)


def with_home(path: str) -> str:
    """Expand a leading `~` or `~user`, unless the current directory has an entry of that name."""
    if not path.startswith("~") or os.path.lexists(path.partition("/")[0]):
        return path
    return os.path.expanduser(path)


def has_magic(path: str) -> bool:
    """Tell whether a path may be a glob."""
    return any(character in path for character in "*?[")


def _holds_empty_output(directory: str) -> bool:
    try:
        with os.scandir(directory) as entries:
            return is_empty_output({entry.name: entry.stat().st_size for entry in entries})
    except OSError:
        return False


@contextmanager
def own_output(path: str) -> Iterator[None]:
    """Within the block, a directory may be unfinished: this process goes on writing it, inside its inputs."""
    _own_outputs.append(real := os.path.realpath(path))
    try:
        yield
    finally:
        _own_outputs.remove(real)


def _finished(files: list[LocalFile], prefix: str) -> list[LocalFile]:
    """Return the files, or raise `InputError` if one is in a directory that is still to be written."""
    folders = {file.path[: file.path.rfind("/") + 1] or "./" for file in files}
    around = {folder[: at + 1] for folder in folders for at, sign in enumerate(folder) if sign == "/"}
    for folder in sorted(around):
        if os.path.exists(folder + INCOMPLETE) and not os.path.exists(f"{folder}_SUCCESS"):
            marks = [folder + name for name in (INCOMPLETE, "_temporary") if os.path.exists(folder + name)]
            raise InputError(
                f"{shown(prefix + folder)}: is incomplete, and may mix old and new files: a command is "
                "writing it, or was stopped; wait, or repeat that command. To read it as it is, remove "
                + " and ".join(map(shown, marks))
            )
    outputs = {f"{outer}/" for folder in folders for outer in outputs_around(folder[:-1])}
    for folder in sorted(folders | outputs):
        if (
            os.path.exists(f"{folder}_temporary")
            and not os.path.exists(f"{folder}_SUCCESS")
            and os.path.realpath(folder) not in _own_outputs
        ):
            raise unfinished(prefix + folder)
    return files


def _readable(found: LocalFile, prefix: str, remarks: Remarks) -> LocalFile:
    path = found.path
    # What everybody may read needs no further look.
    if found.mode & 0o444 != 0o444 and not os.access(path, os.R_OK):
        raise InputError(f"{shown(prefix + path)}: no permission to read it")
    before = remarks.reads(found.place, path)
    if before != path and os.path.abspath(before) != os.path.abspath(path):
        remarks.add(Remark.TWICE, shown(prefix + path))
    return found


def _walked(root: str, prefix: str, hidden: Hidden, remarks: Remarks) -> list[LocalFile]:
    """Return each file below a directory once, in order.

    Directories and files come before links to them, so that the names of links are those left out.
    """
    found: list[LocalFile] = []
    links: list[str] = []
    linked_directories: list[str] = []
    directories = [root]
    seen = _above(root)
    while directories or linked_directories:
        if is_link := not directories:
            linked_directories.sort(reverse=True)
        directory = (directories or linked_directories).pop()
        try:
            place = _found(directory, os.stat(directory)).place
            if is_link and place in seen:
                remarks.add(Remark.SAME_FILE, shown(prefix + directory))
                continue
            seen.add(place)
            with os.scandir(directory) as entries:
                for entry in entries:
                    if is_hidden(entry.name) and remarks.leaves_out(
                        [entry.name], hidden, prefix + entry.path
                    ):
                        continue
                    if entry.is_symlink():
                        (linked_directories if entry.is_dir() else links).append(entry.path)
                    elif entry.is_dir():
                        directories.append(entry.path)
                    else:
                        found.append(_found(entry.path, entry.stat()))
        except OSError as error:
            text = f"the directory cannot be listed: {error.strerror}"
            raise InputError(f"{shown(prefix + directory)}: {text}") from None
    files: dict[tuple[int, int], LocalFile] = {}
    # Of files with several names the first in order is read, whatever the file system lists first.
    for file in [*sorted(found), *(_followed(link, prefix) for link in sorted(links))]:
        if not stat.S_ISREG(file.mode):
            remarks.add(Remark.SPECIAL, shown(prefix + file.path))
        elif files.setdefault(file.place, file) is not file:
            remarks.add(Remark.SAME_FILE, shown(prefix + file.path))
    return sorted(files.values())


def _above(directory: str) -> set[tuple[int, int]]:
    """Return the ancestors of a directory: links to them lead in a circle."""
    found = set()
    here = os.path.realpath(directory)
    with suppress(OSError):
        while here != (here := os.path.dirname(here)):
            found.add(_found(here, os.stat(here)).place)
    return found


def _globbed(pattern: str, prefix: str, hidden: Hidden, remarks: Remarks) -> list[LocalFile]:
    import glob

    recursive = "**" in pattern
    files: list[LocalFile] = []
    directories: list[str] = []
    seen: dict[str, str] = {}
    outputs: set[str] = set()
    for path in sorted(set(glob.glob(pattern, recursive=True))):
        if hidden is not True and is_unasked_metadata(path, pattern):
            outputs.add(os.path.dirname(path) or ".")
            continue
        if recursive:
            _refuse_circle(os.path.dirname(path), prefix, seen)
        found = _followed(path, prefix)
        if stat.S_ISREG(found.mode):
            files.append(_readable(found, prefix, remarks))
        elif not stat.S_ISDIR(found.mode):
            remarks.add(Remark.SPECIAL, shown(prefix + path))
        elif not recursive:
            outputs.add(path)
            files += [_readable(file, prefix, remarks) for file in _walked(path, prefix, hidden, remarks)]
        elif not f"/{pattern}".endswith(("/**", "/**/*")):  # those match its files themselves
            directories.append(path)
    if directories:
        files = _with_directories(files, directories, prefix, hidden, remarks)
    if not files and not any(map(_holds_empty_output, outputs)):
        hint = _brackets(pattern, prefix) or remarks.hint
        raise NoFiles(f"{shown(prefix + pattern)}: no file matches the pattern{hint}")
    return files


def _with_directories(
    matched: list[LocalFile], directories: list[str], prefix: str, hidden: Hidden, remarks: Remarks
) -> list[LocalFile]:
    """Add the files of the directories that `**` matches; they may be nested, or hold files that match."""
    files = {file.path: file for file in matched}
    places = {file.place for file in matched}
    for directory in directories:
        for file in _walked(directory, prefix, hidden, remarks):
            if file.place not in places:
                places.add(file.place)
                files[file.path] = _readable(file, prefix, remarks)
            elif file.path not in files:
                remarks.add(Remark.SAME_FILE, shown(prefix + file.path))
    return sorted(files.values())


def _brackets(pattern: str, prefix: str) -> str:
    """Tell a user who named a file with brackets how to write it; "" if there is none."""
    import glob

    parts = pattern.split("/")
    for index, part in enumerate(parts):
        literal = part.replace("[", "[[]")
        if literal != part and any(glob.iglob("/".join([*parts[:index], literal]))):
            parts[index] = literal
    meant = "/".join(parts)
    if meant == pattern or not any(glob.iglob(meant, recursive="**" in meant)):
        return ""
    return f", because [ ] is a character set; for brackets in a name, write '{shown(prefix + meant)}'"


def _refuse_circle(directory: str, prefix: str, known: dict[str, str]) -> None:
    """Refuse a directory that a link inside it leads to: `**` would go round until the path is too long.

    Args:
        directory: Its links are not resolved.
        prefix: The user wrote this before the path.
        known: It maps each directory that was already checked to its real path. This call adds to it.
    """
    waiting = []
    while directory and directory not in known:
        waiting.append(directory)
        directory = os.path.dirname(directory) if os.path.dirname(directory) != directory else ""
    for below in reversed(waiting):
        known[below] = os.path.realpath(below)
        if os.path.islink(below) and f"{os.path.abspath(below)}/".startswith(f"{known[below]}/"):
            raise InputError(
                f"{shown(prefix + below)}: the directory contains itself, through a link; remove the link"
            )


def _not_there(path: str, prefix: str, error: OSError) -> InputError:
    name = shown(prefix + path)
    if isinstance(error, PermissionError):
        return InputError(f"{name}: no permission to read it")
    if os.path.islink(path):
        return InputError(f"{name}: broken symbolic link")
    if not isinstance(error, (FileNotFoundError, NotADirectoryError)):
        return InputError(f"{name}: {error.strerror}")
    return NoFiles(f"{name}: no such file or directory{_suggestion(path)}")


def _suggestion(path: str) -> str:
    """Name the file that may have been meant: the nearest name in the same directory."""
    directory, wanted = os.path.split(path.rstrip("/"))
    import difflib

    near = difflib.get_close_matches(wanted, names_in(directory or ".")[:10_000], n=1)
    return f"; did you mean {shown(os.path.join(directory, near[0]))}?" if near else ""
