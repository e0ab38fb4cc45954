"""Lets a peer's workers compile each of the user's modules once, however many jobs bring it.

A job's files are stored in a directory that ends with the job, and Python's `__pycache__` would end with it.
So the code is cached in a folder of the peer instead, under a digest of the source and of the compiler. Each
import reads the source, so no entry can be stale.

The entries are spread over `SHARDS` folders, so that a write has only few files to count against the bounds.

Shell: changes the import system, and reads and writes files.
"""

from __future__ import annotations

import _imp
import marshal
import os
import posix
import sys
from collections.abc import Callable
from contextlib import suppress
from importlib import machinery
from types import CodeType

from xxhash import xxh3_128

from mapreduce.system.cache_entries import read_entry, trim_entries, write_entry

SHARDS = 64
MAX_SHARD_FILES = 256
MAX_SHARD_BYTES = 4 << 20
_COMPILER = ascii(
    (sys.version, sys.implementation.cache_tag, sys.flags.optimize, os.environ.get("PYTHONNODEBUGRANGES"))
).encode()


class _Job:
    """The directory of the present job's files, and the folder of the entries; "" if none are cached."""

    directory = ""
    folder = ""


def keep_bytecode(directory: str, folder: str) -> None:
    """Keep the code of the modules below a directory in a folder, until the next call. "" keeps none."""
    _Job.directory, _Job.folder = directory, folder
    if folder and _finder_of not in sys.path_hooks:
        sys.path_hooks.insert(0, _finder_of)


def finder_with(directory: str, source_loader: Callable[[str, str], object]) -> machinery.FileFinder:
    """Return Python's finder for a directory, with another loader for sources."""
    return machinery.FileFinder(
        directory,
        (machinery.ExtensionFileLoader, machinery.EXTENSION_SUFFIXES),
        (source_loader, machinery.SOURCE_SUFFIXES),  # type: ignore[arg-type]
        (machinery.SourcelessFileLoader, machinery.BYTECODE_SUFFIXES),
    )


class KeptCodeLoader(machinery.SourceFileLoader):
    """Loads a source with the code that an earlier job has compiled."""

    def get_code(self, fullname: str) -> CodeType | None:
        """Return the module's code."""
        folder = _Job.folder
        if not folder:
            return super().get_code(fullname)
        file = self.get_filename(fullname)
        source = self.get_data(file)
        digest = xxh3_128(_COMPILER + source)
        shard = os.path.join(folder, str(digest.intdigest() % SHARDS))
        entry = os.path.join(shard, digest.hexdigest())
        if (kept := read_entry(entry)) is not None:
            earlier: CodeType = marshal.loads(kept)
            # Python does the same when a `__pycache__` has moved.
            _imp._fix_co_filename(earlier, file)  # type: ignore[attr-defined]
            return earlier
        code = self.source_to_code(source, file)
        if not sys.dont_write_bytecode:
            for path in (folder, shard):
                with suppress(OSError):
                    posix.mkdir(path, 0o700)
            write_entry(entry, marshal.dumps(code))
            trim_entries(shard, MAX_SHARD_FILES, MAX_SHARD_BYTES)
        return code


def _finder_of(directory: str) -> machinery.FileFinder:
    is_of_job = os.path.join(directory, "").startswith(os.path.join(_Job.directory, ""))
    if not (_Job.folder and is_of_job and os.path.isdir(directory)):
        raise ImportError("not a folder of the job")
    return finder_with(directory, KeptCodeLoader)
