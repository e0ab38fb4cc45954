"""The compiled core and pure Python give the same results, and the core really takes plain data."""

from __future__ import annotations

import gc
import subprocess
import sys
from collections.abc import Iterator
from itertools import repeat
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from mapreduce.records import compiled
from mapreduce.records.shuffle.groups import Groups, Pile
from mapreduce.records.values.keeping import keep_under
from mapreduce.records.values.kinds import ATOMS
from tools.checks.core import fuzzing
from tools.checks.core.data import Word

core: Any = compiled.core
pytestmark = pytest.mark.skipif(core is None, reason=compiled.status)

SCALARS = st.none() | st.booleans() | st.integers() | st.floats() | st.text() | st.binary()
KEYS = st.recursive(SCALARS, lambda inner: st.lists(inner, max_size=3).map(tuple), max_leaves=4)
VALUES = st.recursive(
    SCALARS | st.dates(),
    lambda inner: st.lists(inner) | st.tuples(inner, inner) | st.dictionaries(st.text(), inner),
    max_leaves=5,
)


@pytest.fixture(params=["compiled", "pure"])
def _either(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "pure":
        monkeypatch.setattr(compiled, "core", None)


@pytest.mark.slow
@settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(st.tuples(KEYS, VALUES), max_size=8))
def test_any_pairs_give_the_same_results(pairs: list[Any]) -> None:
    for check in fuzzing.CHECKS:
        fuzzing.compare(check, pairs * 4)


@pytest.mark.slow
def test_the_first_cases_of_the_fuzzer_give_the_same_results() -> None:
    for seed in range(150):
        fuzzing.run_case(seed)


def test_the_fuzzer_notices_a_difference(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(core, "sort", lambda keys, rows: True)
    with pytest.raises(AssertionError, match="sorting differs"):
        fuzzing.compare(fuzzing.sorting, [("b", 1), ("a", 1)])


@pytest.mark.slow
@pytest.mark.parametrize("check", [fuzzing.shuffling, fuzzing.sorting, fuzzing.packing])
def test_columns_longer_than_16_bits_give_the_same_results(check: fuzzing.Check) -> None:
    fuzzing.compare(check, [(f"key {number * 7919 % 30_011}", number) for number in range(66_000)])


def test_plain_data_is_not_declined() -> None:
    keys = [None, True, -1, 0.5, "é€", ("a", (1,))]
    pairs = [(key, [key, {"name": key}]) for key in keys]
    assert core.Table().add_pairs(iter(pairs), ATOMS, None) == ()
    assert core.Table().add_block(keys, None, pairs)
    assert core.partitions(keys, 2, len)
    assert core.sort(keys, pairs)
    assert core.lines("é\r\n\nb".encode(), 6) == ["é", "", "b"]
    for function in (core.pack_column, core.encode_text, core.encode_jsonl, core.encode_msgpack):
        assert function(pairs)


@pytest.mark.parametrize(
    "counts", [[1], [1, 1], [2, 2], [-1, 4], [0, 3], [1 << 70, 1], ["1", 2], (1, 2), None]
)
def test_counts_that_do_not_fit_their_block_are_declined(counts: Any) -> None:
    table = core.Table()
    assert not table.add_block(["a", "b"], counts, [1, 2, 3])
    assert len(table) == 0


def test_a_repeated_value_is_counted_and_not_stored() -> None:
    table = core.Table()
    table.add_pairs(repeat(("a", 1), 100_000), ATOMS, keep_under)
    assert repr(table.take_to_combine(repeat)) == "(['a'], [1], [0], [repeat(1, 100000)])"


@pytest.mark.slow
@pytest.mark.usefixtures("_either")
@pytest.mark.parametrize("collection", [Groups, Pile])
def test_pairs_before_an_exception_stay_as_they_were_yielded(collection: Any) -> None:
    def mapper() -> Iterator[Any]:
        shared: list[int] = []
        for number in range(40):
            shared[:] = [number]
            yield str(number), ("tag", {"numbers": shared})
        raise KeyError("of the mapper")

    collected = collection()
    with pytest.raises(KeyError, match="of the mapper"):
        collected.add_pairs(mapper())
    gc.collect()
    values = [("tag", {"numbers": [number]}) for number in range(40)]
    assert collected.take()[1] == (values if collection is Pile else [[value] for value in values])


@pytest.mark.usefixtures("_either")
def test_a_subclass_in_a_tuple_arrives_as_its_base_type_after_plain_tuples_too() -> None:
    groups = Groups()
    groups.add_pairs(iter([("k", ("a",)), ("k", ("b",)), ("k", (Word("c"),))]))
    assert [type(item) for (item,) in groups.take()[1][0]] == [str, str, str]


@pytest.mark.parametrize("prefix", [b"", b"x" * 10, b"x" * 70])
def test_many_equal_keys_keep_their_order(prefix: bytes) -> None:
    keys = [prefix + bytes([number * number % 7]) for number in range(70_000)]
    rows = list(range(len(keys)))
    expected = sorted(rows, key=keys.__getitem__)
    assert core.sort(keys, rows)
    assert rows == expected


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="huge pages are used on Linux only")
def test_huge_pages_respect_the_memory_limit_and_are_returned() -> None:
    script = """
import resource
from mapreduce.records.compiled import core

core.use_huge_pages()
core.use_huge_pages()
resource.setrlimit(resource.RLIMIT_DATA, (64 << 20, 64 << 20))
try:
    [bytes(400) for _ in range(1 << 20)]
except MemoryError:
    pass
else:
    raise SystemExit("no limit")
bytearray(32 << 20)
"""
    subprocess.run([sys.executable, "-c", script], check=True)
