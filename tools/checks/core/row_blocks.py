"""The fuzzer's checks of blocks of dicts: as a mapper's rows are stored, and as a join shuffles them."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from io import BytesIO
from random import Random
from typing import Any

from mapreduce.records import compiled
from mapreduce.records.shuffle.run_format import RunWriter
from mapreduce.records.values.columns import pack_marked
from mapreduce.records.values.keeping import kept_pairs
from mapreduce.records.values.kinds import ATOMS


def _rows(pairs: list[Any]) -> list[Any]:
    return [(None, {"k": at**9, "v": pair}) for at, pair in enumerate(pairs[:40])]


def storing(pairs: list[Any]) -> bytes:
    """Write rows that hold the pairs to a part."""
    file = BytesIO()
    writer = RunWriter(file, "part")
    writer.write_mapped(iter(_rows(pairs)), lambda rest: iter(kept_pairs(rest)))
    writer.finish()
    return file.getvalue()


def direct_calls(pairs: list[Any]) -> list[Callable[[], Any]]:
    """Return calls of the core alone, also on blocks that are damaged or cut off."""
    core: Any = compiled.core
    rows = _rows(pairs)
    items, count, _ = core.next_rows(iter(rows), 15, ATOMS)
    block = bytes([0x90 + count]) + items  # a short array of msgpack
    rng = Random(block)
    at = rng.randrange(len(block))
    blocks = block, block[:at], block[:at] + rng.randbytes(1) + block[at + 1 :]
    keys = (pack_marked("k"),), (pack_marked("k"), pack_marked("v"))
    return [
        lambda: core.next_rows(iter(rows + pairs), 50, ATOMS),
        *(partial(core.join_columns, one, key, 1) for one in blocks for key in keys),
    ]
