"""The fuzzer's checks of `aggregate` and `top`: pairs, combined states and results must be equal."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
from datetime import date, datetime
from decimal import Decimal
from functools import partial
from random import Random
from typing import Any

from mapreduce.errors import JobError
from mapreduce.records import compiled
from mapreduce.records.shuffle.groups import Groups
from mapreduce.records.values.keeping import keep
from mapreduce.records.values.kinds import ATOMS
from mapreduce.steps.operations import FUNCTIONS, Aggregate, Top
from mapreduce.steps.plain_summaries import AggregateForm, summary_form

MAX_ROWS = 40
_EDGES: list[list[Any]] = [
    [0, 0.0, -0.0, False, 1, 1.0, True],
    [2**63 - 1, -(2**63), 2**62, 2**53 + 1, 1, -1],
    [2**64, -(2**64), 2**60 + 1, 0.5],
    [math.inf, -math.inf, math.nan, 1.7e308, -1.7e308, 1e280, 5e-324],
    [Decimal("0.10"), Decimal("0.1"), Decimal("1e40"), 3],
    [date(2020, 1, 1), datetime(2020, 1, 1)],
]


def hard_floats(rng: Random) -> list[float]:
    """Return floats whose sums cancel, fall halfway between two floats, or need many terms."""
    scale = rng.choice((0, 0, -1000, 800))
    shifts = rng.choice(((0, -52, -53, -54, -106, -107, -160), range(-3, 3), range(-1900, 100)))
    digits = (1.0, 1.0, 3.0, 1 - 2**-53, rng.random())
    return [
        math.ldexp(rng.choice((1, -1)) * rng.choice(digits), scale + rng.choice(shifts))
        for _ in range(rng.randint(1, MAX_ROWS))
    ]


def _column(values: list[Any], rng: Random) -> list[Any]:
    kind = type(rng.choice(values))
    alike = [value for value in values if type(value) is kind]
    edges = rng.choice(_EDGES)
    integers = [rng.randint(-(2**58), 2**58) for _ in range(3)]
    choices: list[list[Any]] = [alike, alike, values[:5], edges, rng.sample(edges, 2), integers]
    return [None, *rng.choice([*choices, [*integers, 0.5], hard_floats(rng), hard_floats(rng)])]


def _rows(pairs: list[Any], rng: Random) -> list[dict[str, Any]]:
    values = ["", *(value for pair in pairs[:MAX_ROWS] if isinstance(pair, tuple) for value in pair)]
    columns = {"k": _column(values, rng)[:4], "v": _column(values, rng), "other": _column(values, rng)}
    return [
        {name: rng.choice(column) for name, column in columns.items() if rng.random() < 0.9}
        for _ in range(rng.randrange(MAX_ROWS))
    ]


def _grouped(pairs: Iterable[Any]) -> list[Any]:
    groups: dict[str, Any] = {}
    for key, value in pairs:
        groups.setdefault(ascii(key), (key, []))[1].append(value)
    return list(groups.values())


def summarised(operation: Aggregate | Top, tasks: list[list[Any]], *, is_typed: bool = False) -> list[Any]:
    """Return all that map tasks and a reduce task make of rows. The output, or an error, comes last."""
    found: list[Any] = []
    announcements: list[Any] = []
    shuffled: list[Any] = []

    def pure(rows: Iterator[Any]) -> Iterator[Any]:
        for row in rows:
            yield from form.map("", None, [keep(row)])

    try:
        for rows in tasks:
            form = summary_form(operation, 1, is_typed=is_typed)
            pairs = list(form.pairs(iter(rows), pure))
            combined = form.combined(_grouped(pairs))
            announcements += form.announcements()
            shuffled += [pair for some in combined for pair in some]
            found += [pairs, combined, form.announcements()]
        form = summary_form(operation, 1, is_typed=is_typed)
        found.append([cells for _, cells in form.reduced(iter(_grouped(announcements + shuffled)))])
    except (JobError, ArithmeticError, ValueError) as error:
        found.append(error)
    return found


def summarising(pairs: list[Any]) -> Any:
    """Run each function of `aggregate`, and `top`, in three map tasks and a reduce task."""
    rng = Random(ascii(pairs[:3]))
    found = []
    for function in (*FUNCTIONS, "top", "top"):
        key = rng.choice(((), ("k",), ("k",), ("v", "k")))
        operation: Aggregate | Top = Aggregate(key=key, results=(("n", "count", None), ("r", function, "v")))
        if function == "top":
            operation = Top(key=key, n=rng.choice((1, 2, 7, 2**70)), column="v", smallest=rng.random() < 0.5)
        rows = _rows(pairs, rng)
        found.append(summarised(operation, [rows[:2], rows[2:9], rows[9:]], is_typed=rng.random() < 0.2))
    return found


def _states(rng: Random) -> list[Any]:
    """Return the pairs of a count and a sum."""
    terms = [None, *hard_floats(rng), *rng.choice([[], *_EDGES[:3]])]
    keys = rng.choice((3, 70))
    return [((rng.randrange(keys),), (1, rng.choice(terms))) for _ in range(200)]


def totalling(pairs: list[Any]) -> Any:
    """Combine states that the table may have added as they came. The pairs only seed them."""
    form = AggregateForm(Aggregate(key=("k",), results=(("n", "count", None), ("r", "sum", "v"))), 1, False)
    groups = Groups(adds=form.codes)
    groups.add_pairs(iter(_states(Random(ascii(pairs[:3])))))
    return form.combined(zip(*groups.take(), strict=True))


def direct_calls(pairs: list[Any]) -> list[Callable[[], Any]]:
    """Return calls of the core alone, also with states that no task makes."""
    core: Any = compiled.core
    rng = Random(len(pairs))
    rows = _rows(pairs, rng)
    cells = [row.get("v") for row in rows]
    types = tuple({type(cell) for row in rows for cell in row.values()})
    seen, key, field = {"k", "v", "other"}, (("k", types),), ("v", types)
    sums = [((2, 1000, number),) for number in hard_floats(rng)]
    groups = [
        (("k",), values)
        for values in (sums, list(zip(cells)), [{"v": cell} for cell in cells if cell], pairs)
    ]
    of_rows = [
        partial(core.aggregate_pair, id, seen, key, b"ccs<", (None, field, field, field)),
        partial(core.top_pair, id, seen, key, field),
    ]
    of_groups = [
        *(
            partial(core.aggregate_group, id, bytes([code]), is_final)
            for code in b"csa<"
            for is_final in (True, False)
        ),
        *(partial(core.top_group, id, 3, "v", False, names) for names in (None, ("v", "k"))),
    ]
    states = _states(rng) + [((0,), (1, cell)) for cell in cells] + pairs

    def totals() -> Any:
        table = core.Table(b"cs")
        table.add_pairs(iter(states), ATOMS, slice)
        return table.counts(), table.take()

    return [
        totals,
        *(partial(shortcut, row) for shortcut in of_rows for row in [*rows[:5], *pairs[:1]]),
        *(partial(shortcut, group) for shortcut in of_groups for group in [*groups, *pairs[:1]]),
    ]
