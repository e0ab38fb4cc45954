"""Keeps what was read from bytecode and sources on disk, so that a project's next run need not read it again.

Theory
------
An analysis is a pure function of one code object or source, and is cached under the digest of exactly that.
The digest is taken from what the caller holds, never from a file that it may have come from. So an edited
module or a replaced function has another digest, and no entry can be stale.

One file holds the entries of a project. Its name covers the interpreter and the source of the analyses, since
these decide the results too. A process looks for it only once it has `WORTH_BYTES` to analyse, so a small
script never does. Likewise it writes the file only if that lacks as much. Of two runs at once the later write
stays, and the other's new entries are computed again.

Shell: reads and writes files in the user's cache directory.
"""

from __future__ import annotations

import marshal
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from types import CodeType
from typing import Any, TypeVar

from xxhash import xxh3_128_digest, xxh3_128_hexdigest

from mapreduce.system.cache_entries import read_entry, trim_entries, write_entry
from mapreduce.system.optional_files import bytes_in, cache_directory

T = TypeVar("T")
Subject = TypeVar("Subject", CodeType, bytes)

WORTH_BYTES = 16 << 10  # of marshalled code, whose analysis takes about 10 ms
MAX_PROJECT_BYTES = 32 << 20
MAX_PROJECTS = 64
MAX_BYTES = 256 << 20
# They are read now, since an upgrade may replace them while this process runs.
_ANALYSING_SOURCES = [
    bytes_in(os.path.join(os.path.dirname(__file__), name))
    for name in ("bindings.py", "bytecode.py", "kept_analyses.py")
]
_WITHOUT_REFERENCES = 2  # in later versions of `marshal`, the bytes depend on who else holds an object


class KeptAnalyses:
    """The analyses of this process, and those of earlier runs. Several threads may use it.

    Attributes:
        uses_disk: It is false in a process whose use of files is watched, and in an installation without
            sources.
    """

    def __init__(self) -> None:
        self.uses_disk = all(_ANALYSING_SOURCES)
        self._path = ""  # until the file is read
        self._entries: dict[bytes, bytes] = {}  # the latest used is last
        self._unsaved: dict[bytes, int] = {}  # the sizes of the subjects of new entries
        self._analysed_bytes = 0

    def result(self, analyse: Callable[[Subject], T], subject: Subject) -> T:
        """Return what an analysis gives. `marshal` must know its type, which rules out named tuples."""
        content = _marshalled((analyse.__name__, subject)) if self.uses_disk else None
        if content is None:
            return analyse(subject)
        self._analysed_bytes += len(content)
        if not self._path and self._analysed_bytes >= WORTH_BYTES:
            self._load()
        key = xxh3_128_digest(content)
        entry = self._entries.pop(key, None)
        if entry is None:
            found: Any = analyse(subject)
            entry = marshal.dumps(found)
            self._unsaved[key] = len(content)
        self._entries[key] = entry
        result: T = marshal.loads(entry)
        return result

    def save(self) -> None:
        """Write the project's file, if that is worth it and possible."""
        if not self._path or sum(self._unsaved.copy().values()) < WORTH_BYTES:
            return
        self._unsaved = {}
        entries = list(self._entries.copy().items())
        size_bytes = sum(len(key) + len(entry) for key, entry in entries)
        for key, entry in entries:
            if size_bytes <= MAX_PROJECT_BYTES:
                break
            size_bytes -= len(key) + len(entry)
            self._entries.pop(key, None)
        folder = os.path.dirname(self._path)
        with suppress(OSError):
            os.makedirs(folder, mode=0o700, exist_ok=True)
        write_entry(self._path, marshal.dumps(self._entries.copy()))
        trim_entries(folder, MAX_PROJECTS, MAX_BYTES)

    def _load(self) -> None:
        import atexit

        self._path = os.path.join(cache_directory(), "analyses-1", _project_name())
        stored = read_entry(self._path)
        if stored is not None:
            earlier: dict[bytes, bytes] = marshal.loads(stored)
            self._entries = earlier | self._entries
            self._unsaved = {key: size for key, size in self._unsaved.copy().items() if key not in earlier}
        atexit.register(self.save)


def _marshalled(value: tuple[str, CodeType | bytes]) -> bytes | None:
    for version in (_WITHOUT_REFERENCES, marshal.version):  # since Python 3.14, a constant may be a slice
        with suppress(ValueError):  # `code.replace` can put any object among the constants
            return marshal.dumps(value, version)
    return None


def _project_name() -> str:
    project = str(sys.path[0]) if sys.path else ""  # the script's directory, or "" for the current one
    with suppress(OSError):
        project = os.path.abspath(project)
    identity = ascii((project, sys.version, sys.implementation.cache_tag)).encode()
    return xxh3_128_hexdigest(b"".join([identity, *_ANALYSING_SOURCES]))


analyses = KeptAnalyses()
