"""The fuzzer's part for whole sorts: dealing pairs to partitions, cutting those, and writing their lines."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any

from mapreduce.errors import BadValue
from mapreduce.interfaces.datasets.chain_outputs import Gives
from mapreduce.interfaces.datasets.chains import Chain
from mapreduce.records.outputs.formats import encoded
from mapreduce.records.shuffle.large_partitions import key_ranges
from mapreduce.records.shuffle.map_output import MapOutput
from mapreduce.records.shuffle.partitioner import borders_of, split_by_borders
from mapreduce.records.shuffle.passing import LineLayout, sorted_lines, sorted_pairs
from mapreduce.records.shuffle.run_ranges import RunRange, memory_needed
from tools.checks.core.blocks import MemoryFiles

PARTITIONS = 3


def _encoded_rows(gives: Gives, pairs: list[Any]) -> Iterable[bytes]:
    return encoded("lines", Chain(unwraps=True, gives=gives)(iter(pairs)))


_ENCODERS: dict[LineLayout, Callable[[list[Any]], Iterable[bytes]]] = {
    LineLayout.PAIR_AS_TEXT: partial(encoded, "text"),
    LineLayout.PAIR_AS_LINE: partial(encoded, "lines"),
    LineLayout.PAIR_AS_JSON: partial(encoded, "jsonl"),
    LineLayout.ROW_AS_LINE: partial(_encoded_rows, "fields"),
    LineLayout.ROW_AS_JSON: partial(_encoded_rows, "json"),
}


def dealt(pairs: Iterator[Any], keys: list[Any], files: MemoryFiles) -> list[RunRange | None]:
    """Run the map side of a sort, with borders among these keys, and with spills."""
    output = MapOutput(
        partitions=PARTITIONS,
        splitter=split_by_borders(borders_of(keys, PARTITIONS), PARTITIONS),
        grouped=False,
        combine=None,
        value_order=None,
        files=files,
        label="",
        spill_bytes=8_000,
        memory_is_short=lambda: False,
        chunk_pairs=10,
        sorts_large_runs=False,
    )
    output.add(pairs, lambda _: None)
    path, file = files.create()
    return output.finish(file, path)


def passed(runs: list[RunRange], files: MemoryFiles) -> list[Any]:
    """Return a partition's pairs, which must not depend on the memory, and its lines in each layout."""
    needed_bytes = memory_needed(runs)
    whole = list(key_ranges(runs, files, needed_bytes))
    found: list[Any] = [list(sorted_pairs(whole, files, has_keys=True))]
    cut = list(sorted_pairs(key_ranges(runs, files, needed_bytes // 2), files, has_keys=True))
    if ascii(cut) != ascii(found[0]):
        raise AssertionError("cutting a partition changes its pairs")
    for layout, encode in _ENCODERS.items():
        try:
            found.append(b"".join(sorted_lines(whole, files, layout, encode)))
        except BadValue as error:
            found.append(error)
    return found
