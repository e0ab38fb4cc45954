"""What calls have in common travels once, and each call gets what a plain pickle would give it."""

from __future__ import annotations

import pickle
import random
from collections import OrderedDict, defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from threading import Lock
from types import MethodType, SimpleNamespace
from typing import Any, NamedTuple

import pytest

from mapreduce.extensions.calls import call_mapper
from mapreduce.extensions.calls.bulk import VAIN_SEARCHES
from mapreduce.extensions.calls.call_writer import Beginnings, CallWriter, Pickled
from mapreduce.extensions.calls.large_values import LargeValues
from mapreduce.extensions.calls.pickle_pieces import LARGE_BYTES, unpickler_of
from mapreduce.extensions.calls.pickling import Table, run_chunk
from tests.seeds import seeds


@dataclass
class Job:
    table: Any
    own: Any

    def run(self) -> None: ...


@dataclass(frozen=True, slots=True)
class FrozenJob:
    own: Any
    table: Any


class Row(NamedTuple):
    own: Any
    table: Any


class Forgetful:
    """Its pickle lacks its cache."""

    def __init__(self, cache: object) -> None:
        self.cache = cache

    def __getstate__(self) -> dict[str, object]:
        return {"cache": None}


class Parent:
    """It can be unpickled only if the pickle begins with it, and not with its child."""

    def __init__(self, size: int) -> None:
        self.child = SimpleNamespace(parent=self, numbers=list(range(size)))

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state, count=len(getattr(state["child"], "numbers", ())))


def work(*_: object, **__: object) -> None: ...


HOLDERS: dict[str, Callable[[Any, Any], Any]] = {
    "tuple": lambda own, table: (own, table),
    "list": lambda own, table: [table, own],
    "dict": lambda own, table: {"own": own, "table": table},
    "ordered": lambda own, table: OrderedDict(own=own, table=table),
    "dataclass": lambda own, table: Job(table, own),
    "frozen": FrozenJob,
    "namedtuple": Row,
    "namespace": lambda own, table: SimpleNamespace(own=own, table=table),
    "partial": lambda own, table: partial(work, own, table=table),
    "method": lambda own, table: Job(table, own).run,
    "nested": lambda own, table: (own, {"jobs": [Job((table, 1), None)]}),
    "rows": lambda own, table: [(own, number, table) for number in range(70)],
}


class Script:
    """Submits calls in each of the ways of a pool, and opens them as a worker does."""

    def __init__(self, large: LargeValues) -> None:
        self.sent: list[Pickled] = []
        self._writer = CallWriter(large, moves_bulk=True)
        self._table: Table = {}

    def submit(self, *values: object, beginnings: Beginnings | None = None, **keywords: object) -> None:
        self._table = dict(self._table)
        self.sent.append(self._writer.pickled(values, keywords, self._table, beginnings))

    def run(self, way: str, items: Sequence[Any]) -> list[list[object]]:
        """Return the values that each call should get."""
        series = Beginnings()
        if way == "chunks":
            chunks = [items[start : start + 3] for start in range(0, len(items), 3)]
            for chunk in chunks:
                self.submit(run_chunk, work, chunk, False, beginnings=series)
            return [[work, chunk, False] for chunk in chunks]
        count = 0
        while count < len(items):
            if way == "keyword":
                self.submit(work, item=items[count])
            else:
                self.submit(work, items[count], beginnings=None if way == "submit" else series)
            count += 1
            if way == "groups":
                followers = self._writer.group(items[count:], series)
                self.sent += followers
                count += len(followers)
        return [[item] for item in items]

    def opened(self, call: Pickled) -> list[Any]:
        """Return the function and its arguments."""
        call_mapper._definitions[:] = [value for _, value in self._table.values()]
        paths = {value.digest: value.path for value in call.large}
        load = unpickler_of(call.pieces, paths.__getitem__).load
        count, names = load()
        return [load() for _ in range(1 + count + len(names))]

    @property
    def distinct_bytes(self) -> int:
        files = {value.digest: value.size_bytes for call in self.sent for value in call.large}
        pieces = {piece for call in self.sent for piece in call.pieces}
        return sum(files.values()) + sum(map(len, pieces))


WAYS = ("submit", "keyword", "series", "groups", "chunks")


@pytest.fixture
def script() -> Iterator[Script]:
    with closing(LargeValues(None)) as large:
        yield Script(large)
    call_mapper._definitions.clear()


def structure(value: Any, numbers: dict[int, tuple[int, object]]) -> object:
    """Describe a value, and which of its mutable parts are one object."""
    if isinstance(value, int | float | str | bytes | type | Path) or value is None or value is work:
        return value
    if isinstance(value, tuple):
        return type(value), [structure(member, numbers) for member in value]
    if isinstance(value, MethodType):
        return value.__name__, structure(value.__self__, numbers)
    if id(value) in numbers:
        return "the same as", numbers[id(value)][0]
    numbers[id(value)] = len(numbers), value
    if isinstance(value, dict):
        members = list(value.items())
    elif isinstance(value, list | bytearray):
        members = list(value) if isinstance(value, list) else [bytes(value)]
    elif isinstance(value, partial):
        members = [value.func, value.args, *value.keywords.items()]
    else:
        members = [value.own, value.table] if isinstance(value, FrozenJob) else list(vars(value).items())
    return type(value), [structure(member, numbers) for member in members]


def records(count: int) -> list[dict[str, object]]:
    """Its pickle refers back to its keys, so its bytes depend on what was pickled before."""
    return [{"name": f"n{number}", "weight": number / 7} for number in range(count)]


def generated_items(chance: random.Random) -> tuple[list[Any], list[Any]]:
    """Return items, and the mutable objects that they draw from."""
    table = records(150)
    parent = Parent(400)
    pool: list[Any] = [table, table[3], [table[5], 1], list(range(300)), parent, parent.child, []]
    pool += [bytearray(chance.choice((10, 3000, LARGE_BYTES))), defaultdict(list, a=table[:140])]
    constants = ["x" * 3000, 1, "a", None, Path("p"), Forgetful([Lock(), *range(300)])]

    def value(depth: int) -> Any:
        if not depth or chance.random() < 0.3:
            return chance.choice([*pool, *constants, [str(n) for n in range(chance.choice((2, 200)))]])
        holder = HOLDERS[chance.choice(sorted(HOLDERS.keys() - {"rows"}))]
        made = holder(value(depth - 1), value(depth - 1))
        if chance.random() < 0.1:
            pool.append(made)
        if chance.random() < 0.1:
            table.append({"holder": made})  # a cycle, if it holds the table
        return made

    small = [(number,) for number in range(chance.choice((0, VAIN_SEARCHES * 3)))]
    return small + [value(3) for _ in range(8)], [table, pool[3]]


@pytest.mark.parametrize("seed", seeds(65))
@pytest.mark.slow
def test_generated_calls_get_what_plain_pickle_gives(seed: int, script: Script) -> None:
    chance = random.Random(seed)
    items, mutable = generated_items(chance)
    for way in chance.sample(WAYS, 3):
        script.sent.clear()
        expected = [pickle.loads(pickle.dumps(values)) for values in script.run(way, items)]
        chance.choice(mutable).append(way)  # the calls so far must not see it, and the next ones must
        got = [script.opened(call)[1:] for call in script.sent]
        assert structure(got, {}) == structure(expected, {})


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("holder", HOLDERS)
def test_a_common_table_is_one_piece_in_any_holder(script: Script, way: str, holder: str) -> None:
    table = records(1000)
    owns = [[f"word{n}" for n in range(length)] for length in range(9)]
    expected = script.run(way, [HOLDERS[holder](own, table) for own in owns])
    assert script.distinct_bytes < 1.5 * len(pickle.dumps(table))
    assert structure(script.opened(script.sent[-1])[1:], {}) == structure(expected[-1], {})


@pytest.mark.parametrize("way", WAYS)
def test_a_common_table_goes_before_what_is_big_in_each_item(script: Script, way: str) -> None:
    table = records(3000)
    items = [([str(n) for n in range(200 + length)], table) for length in range(12)]
    script.run(way, items)
    assert script.distinct_bytes < 1.2 * len(pickle.dumps(items))


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
def test_each_table_travels_once_if_the_same_documents_meet_several(script: Script, way: str) -> None:
    documents = [[str(n) for n in range(200 + length)] for length in range(12)]
    tables = [records(17_000 + number) for number in range(2)]
    for table in tables:
        script.run(way, [(document, table) for document in documents])
    assert script.distinct_bytes < 1.2 * len(pickle.dumps(tables))


@pytest.mark.parametrize("way", WAYS)
def test_tables_that_take_turns_travel_once_or_twice(script: Script, way: str) -> None:
    tables = [records(1000 + number) for number in range(3)]
    script.run(way, [([str(n)] * n, table) for n in range(20) for table in tables])
    assert script.distinct_bytes < 2.2 * len(pickle.dumps(tables))


@pytest.mark.parametrize("way", WAYS)
def test_bulk_is_found_after_many_small_calls(script: Script, way: str) -> None:
    table = records(1000)
    script.run(way, [(n,) for n in range(VAIN_SEARCHES * 3)] + [(table, n) for n in range(9)])
    assert script.distinct_bytes < 1.5 * len(pickle.dumps(table))


@pytest.mark.parametrize("way", WAYS)
def test_bulk_is_found_after_many_big_calls_with_nothing_in_common(script: Script, way: str) -> None:
    table = bytes(100_000)
    unrelated = [bytes([n]) * (3000 + n) for n in range(VAIN_SEARCHES * 4)]
    script.run(way, unrelated + [(table, n) for n in range(90)])
    assert script.distinct_bytes < 4 * LARGE_BYTES + sum(map(len, unrelated))


def test_a_closure_and_a_data_frame_share_their_bulk(script: Script) -> None:
    pandas = pytest.importorskip("pandas")
    frame = pandas.DataFrame({"name": [f"n{n}" for n in range(5000)], "weight": range(5000)})
    for number in range(9):
        script.submit(lambda number=number: frame.weight[number], (Path(str(number)), frame))
    assert script.distinct_bytes < 1.5 * len(pickle.dumps(frame))
    assert [script.opened(call)[0]() for call in script.sent] == list(range(9))


def test_a_series_pickles_a_common_object_only_twice(script: Script) -> None:
    pickled = []

    class Model:
        def __reduce__(self) -> tuple[Any, ...]:
            pickled.append(self)
            return bytes, (bytes(5000),)

    model = Model()
    script.run("chunks", [(model, number) for number in range(60)])
    assert len(pickled) == 2


def test_an_object_whose_cycle_must_be_entered_elsewhere_keeps_its_place(script: Script) -> None:
    parent = Parent(1000)
    for _ in range(2):
        script.submit(work, parent.child.numbers, (parent, [parent.child] * 500))
    assert [script.opened(call)[2][0].count for call in script.sent] == [1000, 1000]


def test_an_error_in_the_bulk_names_its_argument(script: Script) -> None:
    with pytest.raises(TypeError, match="cannot pickle") as caught:
        script.submit(work, 1, (2, [*range(1000), Lock()]))
    assert "argument 2" in caught.value.__notes__[-1]
