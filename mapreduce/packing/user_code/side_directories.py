"""A directory that is a job's side file travels as a tar file, which may leave files to travel apart.

Links are replaced by what they lead to: a model cache consists of links to files outside its snapshot.

Shell: reads and writes files.
"""

from __future__ import annotations

import os
import shutil
import stat
import tarfile
from typing import IO

from mapreduce.errors import InputError
from mapreduce.records.inputs.names import shown
from mapreduce.system.changes.contents import read_range
from mapreduce.system.exclusions import Exclusions, warn_of_excluded

COPY_BYTES = 1 << 20


def pack_directory(name: str, directory: str, target: str, *, most_apart: int = 0) -> list[str]:
    """Write the side file of this name to a tar file, without the files that `exclude` matches.

    Returns:
        The relative paths of the `most_apart` largest plain files, which are left out too.

    Raises:
        InputError: something in it cannot be read.
    """
    exclusions = Exclusions()
    excluded = []
    plain: list[tarfile.TarInfo] = []

    def if_sent(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        path = os.path.join(directory, entry.name)
        if entry.name != "." and exclusions.covers(path):
            excluded.append(path)
            return None
        entry.mtime = 0  # it is not restored, and equal content should give an equal archive
        if entry.isreg() and not entry.mode & stat.S_IXUSR:
            plain.append(entry)
            return None
        return entry if entry.isdir() or entry.isreg() else None

    try:
        with tarfile.TarFile(target, "w", dereference=True, copybufsize=COPY_BYTES) as archive:
            archive.add(directory, ".", filter=if_sent)
            plain.sort(key=lambda entry: entry.size, reverse=True)
            for entry in plain[most_apart:]:
                archive.addfile(entry, _Member(os.path.join(directory, entry.name)))
    except OSError as error:
        raise InputError(
            f"side file {name}: {shown(str(error.filename or target))}: {error.strerror}"
        ) from None
    warn_of_excluded(excluded)
    return sorted(os.path.normpath(entry.name) for entry in plain[:most_apart])


class _Member:
    """Reads a file for `tarfile`, so that this process keeps its locks on it."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._position = 0

    def read(self, length: int = COPY_BYTES, /) -> bytes:
        data = read_range(self._path, self._position, length)
        self._position += len(data)
        return data


def unpack_directory(packed: IO[bytes], directory: str) -> None:
    """Make a directory of what `pack_directory` wrote.

    Raises:
        OSError, ValueError, tarfile.TarError: it cannot be written, or is no such archive.
    """
    with tarfile.open(fileobj=packed, mode="r|", bufsize=COPY_BYTES) as archive:
        for entry in archive:
            path = inside(directory, entry.name)
            if entry.isdir():
                os.makedirs(path, exist_ok=True)
            elif entry.isreg() and (content := archive.extractfile(entry)) is not None:
                with open(path, "wb") as file:
                    shutil.copyfileobj(content, file, COPY_BYTES)
                os.chmod(path, 0o600 | entry.mode & 0o100)


def inside(directory: str, relative: str) -> str:
    """Return a path in a directory; raises `ValueError` for one that would leave it."""
    if os.path.isabs(relative) or os.pardir in relative.split("/"):
        raise ValueError(f"{relative!r} is not in its directory")
    return os.path.normpath(os.path.join(directory, relative))
