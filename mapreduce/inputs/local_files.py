"""Which files of this machine a path, a directory or a glob stands for.

Theory of operation
-------------------
A directory gives every file below it once.  Links are followed, but what a link leads to is left out if it is
read under its own name: so a link to the newest log, or back to a directory above, adds nothing.  Files are
told apart by device and inode.  Names that begin with "." or "_" are left out unless they are asked for, and
so are pipes, sockets and devices.  Whatever is left out is counted (`mapreduce.inputs.remarks`).

What the user names is read as often as it is named, and is an error if it cannot be read.

Shell: lists directories.
"""

from __future__ import annotations

import os
import stat
from typing import NamedTuple

from mapreduce.errors import InputError
from mapreduce.inputs.names import shown
from mapreduce.inputs.remarks import Remark, Remarks, is_bookkeeping, is_hidden

__all__ = ["LocalFile", "NoFiles", "has_magic", "local_files"]


class NoFiles(InputError):
    """A path is missing or matches nothing, as opposed to one that cannot be read."""


class LocalFile(NamedTuple):
    """A file that was found, and what is needed of its `os.stat_result`, which takes five times the memory.

    Attributes:
        path: as it was given or found.
        size_bytes: how long it is.
        mode: its type and permissions.
        place: its device and inode.
    """

    path: str
    size_bytes: int
    mode: int
    place: tuple[int, int]


def _found(path: str, status: os.stat_result) -> LocalFile:
    return LocalFile(path, status.st_size, status.st_mode, (status.st_dev, status.st_ino))


def local_files(path: str, prefix: str, hidden: bool, remarks: Remarks) -> list[LocalFile]:
    """Return the files that one path stands for, in the order of their paths.

    Args:
        path: of a file or a directory, or a glob.
        prefix: what the user wrote before it, for messages.
        hidden: whether names in directories that begin with "." or "_" are read too.
        remarks: told of what is left out.

    Raises:
        InputError: there is no such file, or it cannot be read.
    """
    try:
        found = os.stat(path)
    except ValueError:
        raise InputError(f"{shown(prefix + path)}: a path cannot contain a zero byte") from None
    except OSError as error:
        if isinstance(error, FileNotFoundError) and has_magic(path) and not os.path.lexists(path):
            return _globbed(path, prefix, hidden, remarks)
        raise _not_there(path, prefix, error) from None
    if stat.S_ISDIR(found.st_mode):
        return _directory(path, prefix, hidden, remarks)
    if not stat.S_ISREG(found.st_mode):
        raise InputError(
            f"{shown(prefix + path)}: not a regular file; redirect it to standard input and use - as "
            "the input"
        )
    return [_readable(_found(path, found), prefix, remarks)]


def has_magic(path: str) -> bool:
    """Tell whether a path may be a glob."""
    return any(character in path for character in "*?[")


def _readable(found: LocalFile, prefix: str, remarks: Remarks) -> LocalFile:
    path = found.path
    # What everybody may read needs no further look.
    if found.mode & 0o444 != 0o444 and not os.access(path, os.R_OK):
        raise InputError(f"{shown(prefix + path)}: no permission to read it")
    before = remarks.reads(found.place, path)
    if before != path and os.path.abspath(before) != os.path.abspath(path):
        remarks.add(Remark.TWICE, shown(prefix + path))
    return found


def _directory(path: str, prefix: str, hidden: bool, remarks: Remarks) -> list[LocalFile]:
    files = _Walk(path, prefix, hidden, remarks).files()
    if not files:
        raise NoFiles(
            f'{shown(prefix + path)}: the directory has no files to read (names that begin with "." or '
            '"_" need --hidden)'
        )
    return [_readable(found, prefix, remarks) for found in sorted(files)]


class _Walk:
    """One way through a directory.

    Directories and files come before links to them, so that the names of links are those left out.
    """

    def __init__(self, root: str, prefix: str, hidden: bool, remarks: Remarks) -> None:
        self._root = root
        self._prefix = prefix
        self._hidden = hidden
        self._remarks = remarks
        self._directories = [root]
        self._linked_directories: list[str] = []
        self._found: list[LocalFile] = []
        self._links: list[str] = []

    def files(self) -> list[LocalFile]:
        """Return each file below the root once, in no order."""
        seen = _above(self._root)
        while self._directories or self._linked_directories:
            is_link = not self._directories
            if is_link:
                self._linked_directories.sort(reverse=True)
            directory = (self._directories or self._linked_directories).pop()
            try:
                status = os.stat(directory)
                if is_link and (status.st_dev, status.st_ino) in seen:
                    self._remarks.add(Remark.SAME_FILE, shown(self._prefix + directory))
                    continue
                seen.add((status.st_dev, status.st_ino))
                self._list(directory)
            except OSError as error:
                text = f"the directory cannot be listed: {error.strerror}"
                raise InputError(f"{shown(self._prefix + directory)}: {text}") from None
        return self._distinct()

    def _list(self, directory: str) -> None:
        with os.scandir(directory) as entries:
            for entry in entries:
                if is_hidden(entry.name) and not self._hidden:
                    if not is_bookkeeping(entry.name):
                        self._remarks.add(Remark.HIDDEN, shown(self._prefix + entry.path))
                elif entry.is_symlink():
                    (self._linked_directories if entry.is_dir() else self._links).append(entry.path)
                elif entry.is_dir():
                    self._directories.append(entry.path)
                else:
                    self._found.append(_found(entry.path, entry.stat()))

    def _distinct(self) -> list[LocalFile]:
        for link in sorted(self._links):
            try:
                self._found.append(_found(link, os.stat(link)))
            except OSError as error:
                raise _not_there(link, self._prefix, error) from None
        files: list[LocalFile] = []
        seen: set[tuple[int, int]] = set()
        count = len(self._found) - len(self._links)
        # Of files with several names the first in order is read, whatever the file system lists first.
        for found in [*sorted(self._found[:count]), *self._found[count:]]:
            if not stat.S_ISREG(found.mode):
                self._remarks.add(Remark.SPECIAL, shown(self._prefix + found.path))
            elif found.place in seen:
                self._remarks.add(Remark.SAME_FILE, shown(self._prefix + found.path))
            else:
                seen.add(found.place)
                files.append(found)
        return files


def _above(directory: str) -> set[tuple[int, int]]:
    """Return the directories that a directory lies in: links to them lead in a circle."""
    found = set()
    here = os.path.realpath(directory)
    while here != (here := os.path.dirname(here)):
        try:
            status = os.stat(here)
        except OSError:
            break
        found.add((status.st_dev, status.st_ino))
    return found


def _globbed(pattern: str, prefix: str, hidden: bool, remarks: Remarks) -> list[LocalFile]:
    import glob

    recursive = "**" in pattern
    files: list[LocalFile] = []
    directories: list[str] = []
    seen: dict[str, str] = {}
    for path in sorted(set(glob.glob(pattern, recursive=True))):
        if recursive:
            _refuse_circle(os.path.dirname(path), prefix, seen)
        try:
            found = os.stat(path)
        except OSError as error:
            raise _not_there(path, prefix, error) from None
        if stat.S_ISREG(found.st_mode):
            files.append(_readable(_found(path, found), prefix, remarks))
        elif not stat.S_ISDIR(found.st_mode):
            remarks.add(Remark.SPECIAL, shown(prefix + path))
        elif not recursive:
            files += _directory(path, prefix, hidden, remarks)
        elif not f"/{pattern}".endswith(("/**", "/**/*")):  # those match its files themselves
            directories.append(path)
    if directories:
        files = _with_directories(files, directories, prefix, hidden, remarks)
    if not files:
        raise NoFiles(f"{shown(prefix + pattern)}: no file matches the pattern{_brackets(pattern, prefix)}")
    return files


def _with_directories(
    matched: list[LocalFile], directories: list[str], prefix: str, hidden: bool, remarks: Remarks
) -> list[LocalFile]:
    """Add the files of the directories that `**` matches; they may be nested, or hold files that match."""
    files = {file.path: file for file in matched}
    places = {file.place for file in matched}
    for directory in directories:
        for file in sorted(_Walk(directory, prefix, hidden, remarks).files()):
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
        directory: as it was reached.
        prefix: what the user wrote before it.
        known: {directory: its real path} of those that were looked at; added to.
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
    try:
        names = sorted(os.listdir(directory or "."))
    except OSError:
        return ""
    import difflib

    near = difflib.get_close_matches(wanted, names[:10_000], n=1)
    return f"; did you mean {shown(os.path.join(directory, near[0]))}?" if near else ""
