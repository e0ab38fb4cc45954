"""An output whose files are named by the rows. It is published like parts: whole, with `_SUCCESS` last.

`_SUCCESS` holds a JSON line [name] for each file, by which `overwrite` knows the directory as a job's.

Shell: writes files.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any, cast

from mapreduce.errors import BadValue, OutputError
from mapreduce.records.inputs.names import is_url
from mapreduce.records.outputs.destinations import destination_of
from mapreduce.records.outputs.part_writing import writing
from mapreduce.records.outputs.publishing import SUCCESS, TEMPORARY, Destination
from mapreduce.records.outputs.styles import Style
from mapreduce.records.values.columns import short_repr

MAX_NAME_BYTES = 255


def checked_file(row: Any) -> tuple[str, bytes]:
    """Return a row as (name in its shortest form, content); text becomes UTF-8.

    Raises:
        BadValue: it is no such pair, or the name leads out of the directory.
    """
    is_named = isinstance(row, tuple | list) and len(row) == 2 and isinstance(row[0], str | os.PathLike)
    if not (is_named and isinstance(row[1], str | bytes | bytearray | memoryview)):
        raise BadValue(f"write_files takes pairs (relative name, bytes), but a row is {short_repr(row)}")
    name = os.fsdecode(row[0])
    parts = [part for part in name.split("/") if part not in ("", ".")]
    if name.startswith("/") or ".." in parts:
        raise BadValue(f"write_files: the name {short_repr(name)} leaves the directory")
    if not parts or name.endswith("/") or "\0" in name or max(map(_length, parts)) > MAX_NAME_BYTES:
        raise BadValue(f"write_files: {short_repr(name)} cannot be the name of a file")
    if parts[0].upper() == SUCCESS or parts[0].lower().startswith(TEMPORARY):
        raise BadValue(f"write_files: the name {short_repr(name)} is reserved for the output itself")
    return "/".join(parts), row[1].encode() if isinstance(row[1], str) else bytes(row[1])


def _length(part: str) -> int:
    try:
        return len(os.fsencode(part))
    except UnicodeEncodeError:
        return MAX_NAME_BYTES + 1


class NamedFiles:
    """A directory or URL for files, checked before any work.

    Raises:
        OutputError: it cannot be used.
    """

    def __init__(self, path: str, *, overwrite: bool, inputs: Sequence[str] = ()) -> None:
        self._place = cast("Destination", destination_of(path, Style(), overwrite=overwrite, inputs=inputs))
        self._is_flat = is_url(self._place.path)
        self._place.check()

    def write(self, rows: Iterable[Any]) -> None:
        """Publish a file for each row, or nothing.

        Raises:
            BadValue, OutputError: a name is invalid, or occurs twice.
        """
        self.write_pieces((name, [content], 0o666) for name, content in map(checked_file, rows))

    def write_pieces(self, files: Iterable[tuple[str, Iterable[bytes], int]]) -> None:
        """Like `write`, for files of any size: each is its name, its content in pieces, and its mode."""
        destination = self._place
        destination.prepare()
        try:
            # Under their own names, so that the file system says which of them collide.
            staged = os.path.join(os.path.dirname(destination.attempt_path(0, 0)), "files")
            names = [self._stage(staged, *file) for file in files]
            for name in names:
                destination.publish(os.path.join(staged, name), name)
            destination.finish("".join(f"{json.dumps([name])}\n" for name in sorted(names)).encode())
        except BaseException:
            destination.abort()
            raise

    def _stage(self, staged: str, name: str, pieces: Iterable[bytes], mode: int) -> str:
        name, _ = checked_file((name, b""))  # peers may send anything
        if self._is_flat and "/" in name:
            raise OutputError(f"write_files: {short_repr(name)} has a folder, which needs a local directory")
        path = os.path.join(staged, name)
        with writing(os.path.join(self._place.path, name)):
            try:
                os.makedirs(os.path.dirname(path), exist_ok=True)
                with open(path, "xb", opener=partial(os.open, mode=mode & 0o777)) as file:
                    file.writelines(pieces)
            except (FileExistsError, NotADirectoryError):
                raise OutputError(
                    f"write_files: the name {short_repr(name)} occurs twice, or as a file and as a folder"
                ) from None
        return name
