"""A differential fuzzer: each part of the record path runs with and without the compiled core.

Results, their types, and error messages must be equal.  Two more checks call the core alone: it must not
leak, and a failed allocation must raise MemoryError.
"""

from __future__ import annotations

import gc
import importlib
import io
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from copy import deepcopy
from functools import partial
from itertools import repeat
from random import Random
from typing import Any
from unittest.mock import patch

from mapreduce.errors import JobError
from mapreduce.plan import Split
from mapreduce.records import compiled
from mapreduce.records.outputs.formats import encoded
from mapreduce.records.readers.lines import LineBatch
from mapreduce.records.shuffle.groups import Groups, Pile, Rows
from mapreduce.records.shuffle.partitioner import split_by_hash
from mapreduce.records.shuffle.run_format import read_blocks
from mapreduce.records.shuffle.run_ranges import write_rows
from mapreduce.records.values import key_bytes
from mapreduce.records.values.columns import pack_column, unpack_column
from mapreduce.records.values.keeping import kept_lists
from mapreduce.records.values.keys import in_key_order
from mapreduce.records.values.kinds import ATOMS
from mapreduce.records.values.memory_sizes import large_bytes, next_chunk
from tools.checks.core import blocks, groups, named_rows, row_blocks, sorts, stages, strings, summaries
from tools.checks.core.data import Data

Check = Callable[[list[Any]], Any]


def reused(pairs: list[Any]) -> Iterator[Any]:
    """Yield copies of pairs, and empty every container in each before the next, as a mapper may."""
    for pair in map(deepcopy, pairs):
        yield pair
        _empty(pair)


def _empty(value: Any) -> None:
    if isinstance(value, (tuple, list, dict)):
        for item in value.values() if isinstance(value, dict) else value:
            _empty(item)
    if hasattr(value, "clear"):
        value.clear()


def _grouped(pairs: list[Any]) -> Groups:
    groups = Groups()
    groups.add_pairs(reused(pairs[:3]))
    groups.add_pairs(reused(pairs[3:]))
    return groups


def _piled(pairs: list[Any]) -> tuple[list[Any], list[Any]]:
    pile = Pile()
    pile.add_pairs(reused(pairs))
    return pile.take()


def shuffling(pairs: list[Any]) -> Any:
    """Group, partition, write runs, read them, and sort."""
    file, gathered = io.BytesIO(), Groups()
    for part in split_by_hash(3).cut(*_grouped(pairs).take(), True):
        run = write_rows(file, "", "", Rows(*part, is_single=False), False)
        for block in read_blocks(file, run.offset, run.length):
            gathered.add_block(*block)
    return file.getvalue(), gathered.take_in_key_order()


def _runs(pairs: list[Any]) -> list[Rows]:
    """Return grouped pairs, piled ones, some with one value, and some with one key."""
    keys, values = _piled(pairs)
    return [
        Rows(*_grouped(pairs).take(), False),
        Rows(keys, values, True),
        Rows(keys[:2], values[:1] * len(keys[:2]), True),
        Rows(keys[:1] * len(keys[:3]), values[:3], True),
    ]


def gathering(pairs: list[Any]) -> Any:
    """Read runs of every form back, in ranges of keys."""
    return blocks.gathered(_runs(pairs))


def passing(pairs: list[Any]) -> Any:
    """Read such runs back as sorted pairs and lines."""
    files = blocks.MemoryFiles()
    return sorts.passed(files.written(_runs(pairs)), files)


def dealing(pairs: list[Any]) -> Any:
    """Deal pairs to the partitions of a total order, and read each back."""
    files = blocks.MemoryFiles()
    keys, values = _piled(pairs)
    runs = sorts.dealt(reused(list(zip(keys, values, strict=True))), keys, files)
    return [run and sorts.passed([run], files) for run in runs]


def combining(pairs: list[Any]) -> Any:
    """What a combiner gets."""
    groups = _grouped(pairs)
    sizes = len(groups), groups.pairs
    *taken, columns = groups.take_to_combine()
    return sizes, taken, list(map(list, columns))


def sorting(pairs: list[Any]) -> Any:
    """Sort keys with repetitions."""
    return in_key_order(_piled(pairs)[0], list(range(len(pairs))), distinct=False)


def sorting_many(pairs: list[Any]) -> Any:
    """Sort so many keys that the core moves them in place."""
    keys = Random(0).choices(_piled(pairs)[0], k=20_000)
    return in_key_order(keys, list(range(len(keys))), distinct=False)[1]


def gathering_many(pairs: list[Any]) -> Any:
    """The same for keys that are still encoded."""
    keys = Random(0).choices(_piled(pairs)[0], k=20_000)
    return blocks.gathered([Rows(keys, list(range(len(keys))), True)])


def packing(pairs: list[Any]) -> Any:
    """Pack both columns."""
    return [(packed, unpack_column(*packed)) for packed in map(pack_column, _piled(pairs))]


def comparing(pairs: list[Any]) -> Any:
    """Encode the keys as the verbs of a dataset do."""
    encoders = (key_bytes.equality_bytes, key_bytes.order_bytes, partial(key_bytes.order_bytes, reverse=True))
    return [outcome(encode, key) for key in _piled(pairs)[0] for encode in encoders]


def keeping(pairs: list[Any]) -> Any:
    """Keep what a reducer yields."""
    return kept_lists([reused(pairs), ()])


def weighing(pairs: list[Any]) -> Any:
    """Weigh pairs and cut them into chunks; every second value is made large."""
    items = [(pair, "x" * 900) if number % 2 else pair for number, pair in enumerate(pairs)]
    rest, found = iter(items), []
    while some := list(chunk := next_chunk(rest, 5, 2_000)):
        found.append((len(some), chunk.count, chunk.large_bytes))
    return found, large_bytes(items), large_bytes(items, 3_000)


def writing(pairs: list[Any]) -> Any:
    """Write each output format."""
    valid = list(zip(*_piled(pairs), strict=True))
    return [outcome(list, encoded(name, valid)) for name in ("text", "jsonl", "msgpack", "lines")]


def reading(pairs: list[Any]) -> Any:
    """Cut bytes into lines; the pairs only seed them."""
    rng = Random(ascii(pairs))
    pieces = rng.sample((b"a" * 40, b"\r\n", b"\r", b"\0", b"\xc3\xa9", b"\xef\xbb\xbf", b"\xff", b"\x0c"), 2)
    data = b"".join(rng.choices((b"a", b"\n", *pieces), k=rng.randrange(30)))
    stop, errors = rng.randint(0, len(data)), rng.choice(("strict", "replace"))
    return LineBatch(Split(path="", name="input"), 0, data, stop, "utf-8", errors).records


CHECKS: tuple[Check, ...] = (
    shuffling,
    gathering,
    passing,
    dealing,
    stages.looping,
    stages.adding,
    combining,
    sorting,
    packing,
    comparing,
    keeping,
    weighing,
    writing,
    reading,
    *named_rows.CHECKS,
    summaries.summarising,
    summaries.totalling,
    row_blocks.storing,
)


def outcome(function: Callable[[Any], Any], argument: Any) -> str:
    """Return a result or an error as text, in which 1, 1.0 and True differ."""
    try:
        return ascii(function(argument))
    except JobError as error:
        return ascii(error)


def compare(check: Check, pairs: list[Any]) -> None:
    """Raise AssertionError unless both implementations agree."""
    with_core = outcome(check, pairs)
    with patch.object(compiled, "core", None):
        pure = outcome(check, pairs)
    if with_core != pure:
        same = next((at for at, (a, b) in enumerate(zip(with_core, pure, strict=False)) if a != b), 0)
        shown = slice(max(0, same - 100), same + 100)
        raise AssertionError(
            f"{check.__name__} differs\ncompiled: {with_core[shown]}\npure:     {pure[shown]}"
        )


def _direct_calls(pairs: list[Any]) -> list[Callable[[], Any]]:
    """Return a call of each function of the core, with unchecked data and callbacks that are built in."""
    core: Any = compiled.core
    keys = [pair[0] if pair else pair for pair in pairs]
    text = repr(keys).replace(",", "\n").encode()

    def table() -> Any:
        made = core.Table(len(pairs) % 2 == 1)
        made.add_pairs(iter([("a", 0.5), (b"a", (text, 300)), (b"b", ())] * 2), ATOMS, slice)
        made.add_pairs(iter(pairs), ATOMS, slice)
        for counts in (None, keys, [1] * len(keys)):
            made.add_block(keys, counts, pairs)
        return made

    return [
        lambda: (table().keys(), table().counts()),
        lambda: [list(core.RowStage(verb, iter(keys), id, None, slice, (True,))) for verb in "mfkgpr"],
        lambda: list(core.RowStage("r", iter(pairs), id)),
        lambda: list(core.RowStage("g", iter(pairs), None, None, slice, (True, False))),
        lambda: [core.next_lines(iter(pairs), layout, 500) for layout in range(4)],
        lambda: table().take(),
        lambda: table().take_to_combine(repeat),
        lambda: core.pile(iter(pairs), ATOMS, slice, [], []),
        lambda: core.kept_lists([pairs], ATOMS, slice),
        lambda: (core.are_plain_pairs(pairs), core.sort(keys[:], pairs[:])),
        lambda: (core.partitions(keys, 1000, hash), core.divided([1] * len(keys), keys, 2)),
        lambda: (core.pack_column(keys), core.pack_column(pairs)),
        lambda: (
            list(map(core.key_bytes, keys, repeat(True))),
            core.encode_lines(pairs),
            core.kept(pairs, ATOMS),
        ),
        lambda: (core.encode_text(pairs), core.encode_jsonl(pairs), core.encode_msgpack(pairs)),
        lambda: (core.lines(text, len(text)), core.lines(text, len(text) + 1)),
    ]


def check_memory(seed: int) -> None:
    """Raise AssertionError if the core leaks.  Where CPython has its test module, allocations fail, too."""
    try:
        hooks = importlib.import_module("_testcapi")
    except ImportError:
        hooks = None
    rng = Random(seed)
    counts = []
    for _ in range(6):
        # New objects each time, so that a leaked reference is leaked memory.
        calls = strings.direct_calls(Random(seed)) + groups.direct_calls(Random(seed))
        calls += blocks.direct_calls(Random(seed))
        calls += named_rows.direct_calls(Data(Random(seed)).pairs())
        calls += row_blocks.direct_calls(Data(Random(seed)).pairs())
        calls += summaries.direct_calls(Data(Random(seed)).pairs())
        for call in _direct_calls(Data(Random(seed)).pairs()) + calls:
            call()
            if hooks is not None:
                failing = int(2 ** rng.uniform(0, 9))
                with suppress(MemoryError):
                    try:
                        hooks.set_nomemory(failing, failing + 1)
                        call()
                    except SystemError as error:
                        hooks.remove_mem_hooks()
                        # CPython 3.11 may lose the MemoryError within a function of Python, as `built` is.
                        if not str(error).startswith("<function "):
                            raise
                    finally:
                        hooks.remove_mem_hooks()
        # The cache of attributes keeps names that were made at run time, such as those of `reprlib`.
        (getattr(sys, "_clear_internal_caches", None) or sys._clear_type_cache)()
        gc.collect()
        counts.append(sys.getallocatedblocks())
    # The list of counts itself grows by one block a round.
    if all(counts[at + 1] - counts[at] > 1 for at in range(len(counts) - 1)):
        raise AssertionError(f"allocated blocks grow with every round: {counts}")


def run_case(seed: int) -> None:
    """Run all comparisons on the pairs of one seed."""
    pairs = Data(Random(seed)).pairs()
    for check in CHECKS:
        compare(check, pairs)
    strings.compare(seed)
    groups.compare(seed)
    if seed % 20 == 0:  # slow in pure Python
        compare(sorting_many, pairs)
        compare(gathering_many, pairs)
