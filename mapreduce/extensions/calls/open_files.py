"""Completes the files that calls leave open, as in a global that an initializer has set.

Theory
------
A file object is a chain, such as text, gzip, buffer, descriptor, and must be closed from the outside. Python
does so when the last reference goes. But globals are in a cycle with their functions, and the collector may
close the descriptor first. At the interpreter's exit, `gzip` may have lost its own globals. Either way the
buffered rows vanish without a word.

So before a program's globals become garbage, the inner files are *pinned*, and the collector closes only the
outermost. At the exit the globals go first, since a `ZipFile` writes when it is deleted. Then the remaining
files are closed.

Finding files means looking at every object. So it is done only if the process has a file open for writing.

Shell: closes files, and deletes the program's globals.
"""

from __future__ import annotations

import fcntl
import gc
import os
import stat
import sys
from _io import _IOBase  # the base of `io.IOBase`, whose test as an abstract class is slow
from collections.abc import Iterator, Sequence
from contextlib import suppress
from io import BufferedRandom, BufferedWriter, FileIO, TextIOWrapper
from types import ModuleType
from typing import Any

from mapreduce.packing.user_code.code import carried_module
from mapreduce.packing.user_code.whose_code import is_users_module
from mapreduce.system.optional_files import names_in

OWN_FILES = 1  # for the stack of a crash

_pinned: list[object] = []


def pin_inner_files() -> None:
    """Pin those that are open now, in place of earlier ones."""
    files = _open_files() if may_write_files() else []
    _pinned[:] = [inner for file in files for inner in _files_inside(file)]


def close_open_files() -> None:
    """End the program's globals and files. Only the standard streams stay."""
    if not may_write_files():
        return
    pin_inner_files()
    _delete_globals()
    gc.collect()
    files = _open_files()
    streams = [sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__]
    for stream in streams:  # grows
        streams += (inner for inner in _files_inside(stream) if inner not in streams)
    files = [file for file in files if file not in streams]
    files.sort(key=lambda file: type(file).__module__ == "_io")  # of a cycle, the compressor goes first
    while files:
        inner = {id(part) for file in files for part in _files_inside(file)}
        outermost = {id(file): file for file in files if id(file) not in inner} or {id(files[0]): files[0]}
        for file in outermost.values():
            _close(file)
        files = [file for file in files if id(file) not in outermost]


def written_descriptors(own_paths: Sequence[str]) -> set[int]:
    """Return the descriptors of the named regular files that are open for writing, but for some paths."""
    own = [os.stat(path) for path in own_paths if os.path.exists(path)]
    written = set()
    for descriptor in map(int, names_in("/dev/fd")):
        with suppress(OSError):  # that of the listing is closed
            status = os.fstat(descriptor)
            is_written = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE != os.O_RDONLY
            is_own = any(os.path.samestat(status, one) for one in own)
            if is_written and stat.S_ISREG(status.st_mode) and status.st_nlink and not is_own:
                written.add(descriptor)
    return written


def flush_text_files() -> set[int]:
    """Flush the plain text files, which need no more to be complete. Return their descriptors."""
    flushed = set()
    for file in _open_files():
        with suppress(OSError, ValueError):  # it is closed, or closing it will report the error
            if is_plain_text(file):
                file.flush()
                flushed.add(file.fileno())
    return flushed


def _delete_globals() -> None:
    """Functions, classes, modules and plain values stay, because a `__del__` may need them."""
    modules = [carried_module(), *(sys.modules[name] for name in list(sys.modules) if is_users_module(name))]
    for module in filter(None, modules):
        names = vars(module)
        for name in reversed(list(names)):
            is_definition = callable(names[name]) or isinstance(names[name], ModuleType)
            if gc.is_tracked(names[name]) and not is_definition and not name.startswith("__"):
                del names[name]


def _close(file: Any) -> None:
    try:
        if file.writable():  # a daemon thread may hold the lock of a file that it reads
            file.close()
    except OSError as error:
        print(f"a worker cannot complete {file!r}: {error}", file=sys.stderr)
    except Exception:  # it is closed, or was never complete
        return


def _open_files() -> list[Any]:
    return [one for one in gc.get_objects() if issubclass(type(one), _IOBase)]


def _files_inside(file: object) -> Iterator[Any]:
    for part in gc.get_referents(file):
        values = list(part.values()) if type(part) is dict else [part]
        yield from (value for value in values if issubclass(type(value), _IOBase))


def may_write_files() -> bool:
    """Whether the program may have a file open for writing."""
    return len(written_descriptors(())) > OWN_FILES or not names_in("/dev/fd")


def is_plain_text(file: Any) -> bool:
    """Whether it is a text file as `open` makes it."""
    is_buffered_text = type(file) is TextIOWrapper and type(file.buffer) in (BufferedWriter, BufferedRandom)
    return is_buffered_text and type(file.buffer.raw) is FileIO
