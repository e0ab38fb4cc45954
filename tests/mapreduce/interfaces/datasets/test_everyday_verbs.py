"""Totals and the verbs of pairs give what plain Python gives."""

import math
import random
from collections import Counter
from datetime import UTC, datetime
from decimal import Decimal
from fractions import Fraction
from zoneinfo import ZoneInfo

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import ringreduce as rr

from tests.seeds import seeds

# Many of them are equal, though their types differ.
KEYS = [0, 0.0, False, 1, 1.0, True, None, "1", b"1", "", (1, "a"), (1.0, "a"), frozenset({1}), 2**70]


@pytest.fixture
def inline():
    with rr.session(inline=True):
        yield


def some_numbers(chance):
    draws = [
        lambda: chance.randrange(-9, 9),
        lambda: chance.uniform(-1e9, 1e9),
        lambda: None,
    ]
    kinds = chance.sample(draws, chance.randint(1, 3))
    return [chance.choice(kinds)() for _ in range(chance.choice([0, 1, 5, 60]))]


def plain_totals(numbers):
    values = [number for number in numbers if number is not None]
    if not values:
        return 0, None, None, None
    total = sum(map(Fraction, values))
    return float(total), min(values), max(values), pytest.approx(float(total / len(values)), rel=1e-15)


def totals(dataset, *column):
    return dataset.sum(*column), dataset.min(*column), dataset.max(*column), dataset.mean(*column)


def some_pairs(chance):
    return [(chance.choice(KEYS), number) for number in range(chance.choice([0, 3, 80]))]


def check_totals(chance):
    numbers = some_numbers(chance)
    per_task = chance.choice([7, 100])
    assert totals(rr.items(numbers, per_task=per_task)) == plain_totals(numbers)
    rows = [{"n": number, "other": "a"} for number in numbers]
    assert totals(rr.items(rows, per_task=per_task), "n") == plain_totals(numbers)


def check_pairs(chance):
    pairs = some_pairs(chance)
    dataset = rr.items(pairs, per_task=7)
    groups = {}
    for key, value in pairs:
        groups.setdefault(key, []).append(value)
    found = dataset.group_by_key(partitions=chance.choice([None, 3])).collect()
    assert sorted(map(repr, found)) == sorted(
        map(repr, groups.items())
    )  # so each key is the first of its kind
    assert dataset.map_values(str).collect() == [(key, str(value)) for key, value in pairs]
    counts = dataset.map(lambda key, _: key).count_by_value()
    assert type(counts) is Counter
    assert sorted(map(repr, counts.items())) == sorted(map(repr, Counter(key for key, _ in pairs).items()))


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(15))
def test_totals_leave_out_none_and_equal_those_of_plain_python(seed, inline):
    check_totals(random.Random(seed))


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(5))
def test_equal_keys_are_one_key_as_in_a_dict(seed, inline):
    check_pairs(random.Random(seed))


@pytest.mark.slow
def test_a_ring_gives_the_same(shared_ring):
    with rr.session(on=shared_ring):
        for seed in (0, 5):
            check_totals(random.Random(seed))
            check_pairs(random.Random(seed))


def test_a_total_keeps_the_type_of_its_values(inline):
    assert repr(rr.items([2**70, 1]).sum()) == repr(2**70 + 1)
    assert repr(rr.items([0.0]).sum()) == "0.0"
    assert rr.items([(1, "b"), (2, "a")]).max() == (2, "a")
    assert rr.items(["b", None, "a"]).min() == "a"
    assert rr.items([math.nan, 1.0]).max() == 1.0


def test_the_totals_of_a_csv_column_are_those_of_its_numbers(inline, tmp_path):
    (tmp_path / "a.csv").write_text("n,name\n9,a\n,b\n10,c\n")
    assert totals(rr.read_csv(tmp_path / "a.csv"), "n") == (19, 9, 10, 9.5)


@pytest.mark.parametrize("seed", range(4))
def test_a_key_chooses_the_first_best_row_as_in_plain_python(seed, inline):
    chance = random.Random(seed)
    pairs = [(at, chance.choice([None, math.nan, 1, 1.0, 2.5, 7, 7.0])) for at in range(20 * seed)]
    known = [pair for pair in pairs if pair[1] is not None and not math.isnan(pair[1])]
    dataset = rr.items(pairs, per_task=7)
    rows = rr.items([{"at": at, "n": n} for at, n in pairs], per_task=7)
    for name, best in (("min", min), ("max", max)):
        wanted = best(known, key=lambda pair: pair[1], default=None)
        assert repr(getattr(dataset, name)(key=lambda at, n: n)) == repr(wanted)
        if pairs:
            assert getattr(rows, name)(key="n")["at"] == wanted[0]


def test_the_best_row_is_as_it_was_given_although_its_function_reuses_it(inline):
    def reusing(count):
        row = {}
        for row["n"] in (count, 0):
            yield row

    assert rr.items([3, 5]).flat_map(reusing).max(key=lambda row: row["n"]) == {"n": 5}


def test_the_instants_of_a_repeated_hour_are_counted_and_compared_apart(inline):
    early = datetime(2026, 10, 25, 2, 40, tzinfo=ZoneInfo("Europe/Oslo"))
    late = early.replace(minute=10, fold=1)
    assert rr.items([early, late]).max(key=lambda time: time).fold == 1
    counts = rr.items([early, early.replace(fold=1), early]).count_by_value()
    assert {time.astimezone(UTC).hour: count for time, count in counts.items()} == {0: 2, 1: 1}


def test_the_values_of_a_column_are_counted_with_its_gaps(inline, tmp_path):
    (tmp_path / "a.csv").write_text("n,name\n9,a\n,b\n9,c\n")
    (tmp_path / "a.jsonl").write_text('{"n": 9}\n{"name": "b"}\n{"n": 9.0}\n')
    assert rr.read_csv("a.csv").count_by_value("n") == {9: 2, None: 1}
    assert rr.read_json("a.jsonl").count_by_value("n") == {9: 2, None: 1}


@pytest.mark.parametrize("cents", [[110, None, 220], [100, 0, 0], [0], [None]])
def test_the_mean_of_decimals_is_that_of_plain_python(cents, inline):
    prices = [None if one is None else Decimal(one).scaleb(-2) for one in cents]
    known = [price for price in prices if price is not None]
    pq.write_table(pa.table({"price": pa.array(prices, pa.decimal128(9, 2))}), "a.parquet")
    wanted = repr(sum(known) / len(known) if known else None)
    assert repr(rr.items(prices, per_task=2).mean()) == wanted
    assert repr(rr.read_parquet("a.parquet").mean("price")) == wanted


def test_map_values_passes_a_tuple_whole_and_builds_a_class(inline):
    class Longer:
        def __call__(self, value):
            return len(value) + 1

    assert rr.items([("a", (1, 2))]).map_values(Longer).collect() == [("a", 3)]


def test_a_function_of_values_with_state_gets_its_file_whole(tmp_path):
    seen = set()

    def is_new(value):
        was_seen = value in seen
        seen.add(value)
        return not was_seen

    (tmp_path / "a").write_text("a b\n" * 3000)
    pairs = rr.read(tmp_path / "a").map(str.split)
    assert "in 1 task (whole files" in pairs.map_values(is_new).explain()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("program", "message"),
    [
        (lambda rows: rows.sum(), "name one of the columns of a row such as"),
        (lambda rows: rows.max("m"), "no column 'm'"),
        (lambda rows: rows.mean(len), "expected the name of a column"),
        (lambda rows: rows.max(len), "for the row with the best value, pass key="),
        (lambda rows: rows.min("n", key=len), "not both"),
        (lambda rows: rows.count_by_value("m"), "no column 'm'"),
        (lambda rows: rows.count_by_value(len), "expected the name of a column"),
        (lambda rows: rows.count_by_value(), "cannot be a key of a Counter"),
        (lambda rows: rows.group_by_key().collect(), "group_by_key takes pairs"),
        (lambda rows: rows.group_by_key(partitions=0), "group_by_key: partitions=0"),
        (lambda rows: rows.map_values(str).collect(), "map_values takes pairs"),
        (lambda rows: rows.map_values(divmod), "must take one argument"),
    ],
)
def test_a_mistake_is_named(program, message, inline):
    with pytest.raises(rr.JobDefinitionError, match=message):
        program(rr.items([{"n": 1, "o": 2}]))


@pytest.mark.slow
def test_group_by_key_stores_no_key_beside_each_value():
    traces = []
    with rr.session(inline=True, on_trace=traces.append):
        groups = rr.items([("k" * 100, n) for n in range(500)]).group_by_key().collect()
    assert groups == [("k" * 100, list(range(500)))]
    (trace,) = traces
    assert sum(one.bytes_out for one in trace.attempts) < 500 * 120  # the shuffle's own keys


@pytest.mark.parametrize("step", [1, -1])
def test_group_by_key_gives_the_first_of_equal_keys_and_values_of_any_kind(step):
    keys = ["", "a\0b", "\0\0", "é\ud800", b"a", 0, -0.0, 1, True, -7, -7.0, 2**53, -(2**53), 2**70 + 1, (1,)]
    values = [None, (1, 2), [1, 2], (), {"a": (1,)}, "x", {1}, 0.5]
    pairs = [(key, value) for key in keys for value in values][::step]
    groups = {}
    for key, value in pairs:
        groups.setdefault(key, []).append(value)
    with rr.session(inline=True):
        found = rr.items(pairs, per_task=7).group_by_key().collect()
    assert sorted(map(repr, found)) == sorted(map(repr, groups.items()))
