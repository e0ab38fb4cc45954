"""What a worker must know of a pool's program before it opens the pickle.

A `Revision` stands in front of the job's pickle, behind the script's setup, and is hidden in the same way
(`mapreduce.packing.user_code.inherited.preamble`). Only workers of the client's own release see one.

Shell: reads how this process was started.
"""

from __future__ import annotations

import json
import os
import pickle
import struct
import sys
from dataclasses import replace
from functools import cache
from typing import NamedTuple

from mapreduce.packing.user_code.code import Code
from mapreduce.packing.user_code.inherited.preamble import without_setup
from mapreduce.system.whole_files import read_bytes

HASH_SEED = "PYTHONHASHSEED"
_START = pickle.PROTO + b"\x05" + pickle.NONE + pickle.POP + pickle.BINBYTES
_LENGTH = struct.Struct("<I")
_FLIP_HIGH_BIT = bytes(byte ^ 0x80 for byte in range(256))


class Revision(NamedTuple):
    """One program of a pool. Variables go by their `key_of`.

    Attributes:
        hash_seed: The workers take this seed from the script.
        pool: It is equal in all programs of one pool with an initializer, and "" without an initializer.
        versions: A variable's version changes when the script changes that variable, or another that shares
            an object with it.
        outdating: The initializer has used these variables, and they have changed since the first program.
        named: It maps the script's globals that are definitions to their indexes.
    """

    hash_seed: int
    pool: str = ""
    versions: dict[str, int] = {}  # noqa: RUF012  # never changed
    outdating: list[str] = []  # noqa: RUF012  # never changed
    named: dict[str, int] = {}  # noqa: RUF012  # never changed


def key_of(owner: str, name: str) -> str:
    """Name a variable of a module, or of a class by its id in cloudpickle."""
    return f"{owner}:{name}"


def with_revision(code: Code, revision: Revision) -> Code:
    """Return the code with a revision in it."""
    pickled = without_setup(code.job)
    hidden = json.dumps(revision).encode("ascii").translate(_FLIP_HIGH_BIT)
    setup = code.job.removesuffix(pickled)
    return replace(
        code, job=b"".join([setup, _START, _LENGTH.pack(len(hidden)), hidden, pickle.POP, pickled])
    )


def revision_in(code: Code) -> Revision | None:
    """Return the revision of a program that has one."""
    pickled = without_setup(code.job)
    if not pickled.startswith(_START):
        return None
    (size_bytes,) = _LENGTH.unpack_from(pickled, len(_START))
    start = len(_START) + _LENGTH.size
    return Revision(*json.loads(pickled[start : start + size_bytes].translate(_FLIP_HIGH_BIT)))


@cache
def own_hash_seed() -> int | None:
    """Return the seed of this process's hashes; None if Python has drawn it, and so cannot tell it."""
    if not sys.flags.hash_randomization:
        return 0
    if sys.flags.ignore_environment:
        return None
    try:  # programs often assign the variable, which has no effect on themselves
        at_start = os.fsdecode(read_bytes("/proc/self/environ")).split("\0")
        seed = dict(entry.partition("=")[::2] for entry in at_start).get(HASH_SEED, "")
    except OSError:
        seed = os.environ.get(HASH_SEED, "")
    if not seed.isdecimal():  # unset, or "random"
        return None
    if int(seed) == 0:  # hashes are random, so this cannot be the seed in use
        return None
    return int(seed)
