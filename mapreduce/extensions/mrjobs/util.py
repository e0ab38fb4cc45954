"""Small functions that jobs and their tests import.

Shell: looks at files and sets up logging, as its callers ask.
"""

from __future__ import annotations

import logging
import os
import random
import shlex
import shutil
from collections.abc import Iterable, Iterator, Mapping
from typing import IO, Any

__all__ = [
    "cmd_line",
    "expand_path",
    "file_ext",
    "log_to_null",
    "log_to_stream",
    "random_identifier",
    "safeeval",
    "shlex_split",
    "to_lines",
    "unarchive",
    "unique",
    "which",
]

shlex_split = shlex.split


def cmd_line(args: Iterable[object]) -> str:
    """Quote arguments as a shell command."""
    return shlex.join(map(str, args))


def expand_path(path: str | None) -> str | None:
    """Expand `~` and environment variables."""
    return None if path is None else os.path.expanduser(os.path.expandvars(path))


def file_ext(filename: str) -> str:
    """Return all extensions of a name: ".tar.gz" of "a.tar.gz"."""
    stem = filename.lstrip(".")
    return stem[stem.index(".") :] if "." in stem else ""


def log_to_null(name: str | None = None) -> None:
    """Silence a logger."""
    logging.getLogger(name).addHandler(logging.NullHandler())


def log_to_stream(
    name: str | None = None,
    stream: IO[str] | None = None,
    format: str | None = None,  # mrjob's name for this argument
    level: int | None = None,
    debug: bool = False,
) -> None:
    """Let a logger write to a stream, standard error by default."""
    handler = logging.StreamHandler(stream)
    handler.setFormatter(logging.Formatter(format or "%(message)s"))
    logger = logging.getLogger(name)
    logger.setLevel(level or (logging.DEBUG if debug else logging.INFO))
    logger.addHandler(handler)


def random_identifier() -> str:
    """Return 16 random hexadecimal digits."""
    return f"{random.getrandbits(64):016x}"


def safeeval(
    expr: str | bytes,
    globals: Mapping[str, Any] | None = None,
    locals: Mapping[str, Any] | None = None,
) -> Any:
    """Evaluate an expression with almost no built-in names."""
    names = {"__builtins__": {}, "set": set, "range": range, "frozenset": frozenset, **(globals or {})}
    return eval(expr, names, locals)  # as mrjob does: its data comes from the job itself


def to_lines(chunks: Iterable[bytes]) -> Iterable[bytes]:
    """Cut a stream of bytes into lines with their newlines; an empty chunk ends a file."""
    return chunks if hasattr(chunks, "readline") else _lines(chunks)


def _lines(chunks: Iterable[bytes]) -> Iterator[bytes]:
    rest = b""
    for chunk in chunks:
        if not chunk and rest:
            yield rest
            rest = b""
        *lines, rest = (rest + chunk).split(b"\n")
        for line in lines:
            yield line + b"\n"
    if rest:
        yield rest


def unarchive(archive_path: str, dest: str) -> None:
    """Unpack a tar or zip archive into a directory, which is created if it is missing."""
    from mapreduce.extensions.streaming.directories import unpack

    unpack(archive_path, dest)


def which(cmd: str, path: str | None = None) -> str | None:
    """Return the path of a program in the directories of `path`, by default of the PATH."""
    return shutil.which(cmd, path=path)


def unique(items: Iterable[Any]) -> Iterator[Any]:
    """Yield items, each only the first time."""
    return iter(dict.fromkeys(items))


def text_of(data: bytes) -> str:
    """Decode bytes as UTF-8, falling back to Latin-1."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data.decode("latin-1")
