"""Puts a `ScriptSetup` in front of a job's pickle, so that it goes wherever the job goes.

The preamble consists of pickle instructions that push the setup as bytes and pop it. So the whole is still
the job's pickle, and the setup can be read without unpickling.

Each byte of text has its high bit set. The names in a job's pickle decide which modules travel, and neither
an argument nor the name of a logger may send one.

Shell: reads the setup of this process.
"""

from __future__ import annotations

import json
import pickle
import struct
from typing import TYPE_CHECKING, Any

from mapreduce.packing.user_code.inherited.logging_setup import LoggingSetup
from mapreduce.packing.user_code.inherited.script_setup import ScriptSetup, present_setup
from mapreduce.packing.user_code.inherited.warning_filters import Filter

if TYPE_CHECKING:  # a job without a script starts faster without the modules of `share`
    from mapreduce.system.sharing.paths import SharedPaths


FORMAT = 1
_SHARED_FIELDS = 8
_START = pickle.PROTO + b"\x05" + pickle.BININT1 + bytes([FORMAT]) + pickle.POP
_BYTES_HEADER = struct.Struct("<cI")
_SETUP_AT = len(_START) + _BYTES_HEADER.size
_FLIP_HIGH_BIT = bytes(byte ^ 0x80 for byte in range(256))


def with_setup(pickled_job: bytes, *, is_job_file: bool = False) -> bytes:
    """Return a job's pickle behind the setup of this process, if it has one to pass on.

    A command has none. But its workers must learn of read-only and outside paths, which only they can mount,
    and a job file's tasks work in the shared folder.
    """
    from mapreduce.system.sharing.lazy_share import current_share

    setup, ticket = present_setup(), current_share()
    needs_paths = ticket is not None and bool(is_job_file or ticket.shared.readonly or ticket.shared.is_wide)
    if setup is None and not needs_paths:
        return pickled_job
    fields: list[object] = list(setup or [None] * len(ScriptSetup._fields))
    if ticket:
        shared = ticket.shared
        fields += [shared.root, shared.paths, shared.umask, shared.patterns, shared.same_path]
        fields += [shared.project_name, shared.aliases, shared.home, ticket.directory]
        fields += [shared.readonly, shared.holes] if shared.readonly else []
    hidden = json.dumps(fields).encode("ascii").translate(_FLIP_HIGH_BIT)
    return _START + _BYTES_HEADER.pack(pickle.BINBYTES, len(hidden)) + hidden + pickle.POP + pickled_job


def setup_in(pickled_job: bytes) -> ScriptSetup | None:
    """Return the setup in front of a job; None if a command has packed it."""
    if not pickled_job.startswith(_START):
        return None
    argv, filters, logging, *_ = _fields_in(pickled_job)
    if argv is None:
        return None
    return ScriptSetup(argv, [Filter(*fields) for fields in filters], LoggingSetup(*logging))


def shared_in(pickled_job: bytes) -> SharedPaths | None:
    """Return what the job's session shares, if anything."""
    fields = _fields_in(pickled_job)[len(ScriptSetup._fields) :]
    if not fields:
        return None
    from mapreduce.system.sharing.paths import SharedPaths

    match fields:
        case [root, paths, umask, patterns, same_path, project_name, aliases, home, *rest]:
            pairs = tuple(map(tuple, aliases))
            of_readonly = map(tuple, rest[1:3])  # they follow the directory
            return SharedPaths(
                root, tuple(paths), umask, tuple(patterns), same_path, project_name, pairs, home, *of_readonly
            )
        case _:
            return None


def directory_in(pickled_job: bytes) -> str:
    """Return the client's directory in which a job with `share` runs; "" for the project."""
    fields = _fields_in(pickled_job)[len(ScriptSetup._fields) + _SHARED_FIELDS :]
    return str(fields[0]) if fields else ""


def _fields_in(pickled_job: bytes) -> list[Any]:
    if not pickled_job.startswith(_START):
        return []
    hidden = pickled_job[_SETUP_AT : _end_of_setup(pickled_job)]
    return list(json.loads(hidden.translate(_FLIP_HIGH_BIT)))


def _end_of_setup(pickled_job: bytes) -> int:
    size_bytes: int = _BYTES_HEADER.unpack_from(pickled_job, len(_START))[1]
    return _SETUP_AT + size_bytes


def without_setup(pickled_job: bytes) -> bytes:
    """Undo `with_setup`. Nothing is unpickled, and any other bytes are returned as they are."""
    if not pickled_job.startswith(_START) or len(pickled_job) < _SETUP_AT:
        return pickled_job
    return pickled_job[_end_of_setup(pickled_job) + len(pickle.POP) :] or pickled_job
