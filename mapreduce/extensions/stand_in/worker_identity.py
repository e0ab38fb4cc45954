"""Serves scripts that tell their workers apart, or compare the workers' hashes with their own.

Shell: looks at the modules of this process.
"""

from __future__ import annotations

from functools import partial
from weakref import ref

from mapreduce.extensions.calls.intake import Calls
from mapreduce.packing.user_code.revised.revisions import own_hash_seed
from mapreduce.packing.user_code.state.bytecode import uses_of
from mapreduce.packing.user_code.state.reach import Reach


def count_workers_if_told_apart(calls: Calls, asked: int, found: Reach) -> None:
    """Make `asked` the total of processes if the code asks which it is, or the initializer counts them."""
    if asked == 1 or "current_process" in found.names:
        calls.resize(asked, counts_processes=True)
    else:
        calls.packer.shared.on_initializers_change = partial(_count_workers, ref(calls), asked)


def _count_workers(reference: ref[Calls], asked: int) -> None:
    if (calls := reference()) is not None:
        calls.resize(asked, counts_processes=True)


def needs_unknown_hashes(found: Reach) -> bool:
    """Whether the code calls `hash`, though no worker can get this process's seed. `__hash__` is harmless."""
    if own_hash_seed() is not None:
        return False
    functions = (
        one for one in found.functions if one.__name__ != "__hash__" and "hash" not in one.__globals__
    )
    return any(("hash",) in uses_of(function.__code__).paths for function in functions)
