"""A shuffle that grows from a few items is reduced on several peers, and its one part does not show it."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from datetime import date
from decimal import Decimal
from functools import partial
from itertools import count
from pathlib import Path
from random import Random
from typing import Any

import pytest
import ringreduce as rr

from mapreduce import plan
from mapreduce.interfaces.datasets.slicing.key_ranges import TINY_BYTES
from p2p import LocalSwarm

Rows = rr.Dataset[Any]
KEYS = (None, 1, 1.0, 2, -7, "a", "b", "", b"a", (1, "a"), (1, None), date(2020, 1, 1))
VALUES = (None, 1, 2.5, "text", b"bytes", [1, (2, 3)], {"a": {"b": None}}, Decimal("1.10"), date(2020, 1, 1))
_numbers = count()


def drawn(seed: int) -> Iterator[tuple[Any, Any]]:
    draw = Random(seed)
    for _ in range(draw.choice((0, 1, 50, 200))):
        rr.task.counters["rows"] += 1
        yield draw.choice(KEYS), draw.choice(VALUES)


def reused(seed: int) -> Iterator[dict[str, Any]]:
    row: dict[str, Any] = {"seed": seed}
    for row["n"] in range(50):
        yield row


def in_order(key: Any, values: Iterator[Any]) -> Iterator[Any]:
    yield key, list(values)
    yield "no pair"


def numbered(key: Any, _: Iterator[Any]) -> list[Any]:
    return [(key, next(_numbers))]


def on_peers(peers: int, **options: Any) -> rr.Session:
    """The embedded engine joins no ranges, so its parts show them."""
    session = rr.session(inline=True, **options)
    vars(session.engine)["peers_for_ranges"] = lambda: peers
    return session


def written(rows: Rows, **options: Any) -> list[bytes]:
    rows.write("out", overwrite=True, **options)
    return [path.read_bytes() for path in sorted(Path("out").glob("part-*"))]


SHUFFLES: dict[str, Callable[[Rows], Rows]] = {
    "sort": lambda seeds: seeds.flat_map(drawn).sort(lambda key, _: key),
    "descending": lambda seeds: seeds.flat_map(drawn).sort(lambda key, _: key, reverse=True),
    "reused rows": lambda seeds: seeds.flat_map(reused).sort("n"),
    "group_by": lambda seeds: seeds.flat_map(drawn).group_by(lambda key, _: key),
    "group": lambda seeds: seeds.flat_map(drawn).group(in_order),
    "sorted values": lambda seeds: seeds.flat_map(drawn).group(in_order, sort_values=repr),
}


@pytest.mark.slow
@pytest.mark.parametrize("shuffle", SHUFFLES)
@pytest.mark.parametrize(
    ("out_format", "options"), [("lines", {}), ("jsonl", {"on_bad_record": "skip:1"}), ("text", {})]
)
def test_the_ranges_in_order_are_the_one_part(monkeypatch, shuffle, out_format, options):
    rows = SHUFFLES[shuffle](rr.items(range(12)))
    with on_peers(2, **options) as session:
        (expected,) = written(rows, out_format=out_format)
        counters = session.reports[-1]["counters"]
    monkeypatch.setattr(plan, "BYTES_PER_PARTITION", 2_000)
    with on_peers(3, **options) as session:
        ranges = written(rows, out_format=out_format)
        assert session.reports[-1]["counters"] == counters
    assert sum(map(bool, ranges)) > 1
    assert b"".join(ranges) == expected


def test_functions_run_once_for_each_item(monkeypatch):
    def download(day: int) -> range:
        os.close(os.open(f"day-{day}", os.O_CREAT | os.O_EXCL))
        return range(1_000)

    monkeypatch.setattr(plan, "BYTES_PER_PARTITION", 20_000)
    with on_peers(3):
        assert len(written(rr.items(range(4)).flat_map(download).sort())) > 1


SEEDS = rr.items(range(6))
SHARED = os.urandom(TINY_BYTES // 4)
UNCHANGED: dict[str, Callable[[], object]] = {
    "chosen partitions": lambda: written(SEEDS.flat_map(reused).sort("n", partitions=1)),
    "no flat_map": lambda: written(SEEDS.map(abs).sort()),
    "two items": lambda: written(rr.items([1, 2]).flat_map(reused).sort("n")),
    "many tasks": lambda: written(rr.items(range(33)).flat_map(range).sort()),
    "large items": lambda: written(rr.items([SHARED] * 6).flat_map(lambda data: list(data[:9])).sort()),
    "combiner": lambda: written(SEEDS.flat_map(range).distinct()),
    "reducer with state": lambda: written(SEEDS.flat_map(drawn).group(numbered)),
    "function of its task": lambda: written(SEEDS.flat_map(lambda _: [rr.task.task_id]).sort()),
    "batches": lambda: written(SEEDS.flat_map(range).map_batches(list).sort()),
    "function behind it": lambda: written(SEEDS.flat_map(range).sort().map(abs)),
    "compression": lambda: written(SEEDS.flat_map(range).sort(), compress="gzip"),
    "header": lambda: written(SEEDS.flat_map(reused).sort("n"), out_format="csv-header"),
    "parquet": lambda: written(SEEDS.flat_map(reused).sort("n"), out_format="parquet"),
    "collect": lambda: SEEDS.flat_map(range).sort().collect(),
}


@pytest.mark.parametrize("case", UNCHANGED)
def test_there_are_no_ranges_where_they_could_show_or_would_not_pay(case):
    with on_peers(8) as session:
        UNCHANGED[case]()
        names = [step["name"] for report in session.reports for step in report["steps"]]
    assert not any(name.endswith("-rows") for name in names)


def download(size_bytes: int, day: int) -> Iterator[tuple[int, str]]:
    draw = Random(day)
    return ((draw.randrange(50), f"{day} {n} " + "x" * size_bytes) for n in range(9_000_000 // size_bytes))


@pytest.mark.slow
def test_peers_reduce_ranges_and_deliver_one_part_even_with_huge_keys():
    by_user = rr.items(range(4)).flat_map(partial(download, 50_000)).sort(lambda user, _: user)
    by_long_keys = rr.items(range(4)).flat_map(partial(download, 100_000)).sort()
    by_huge_keys = rr.items(range(4)).flat_map(partial(download, 1_000_000)).sort()
    with LocalSwarm(peers=3, slots=1) as swarm:
        for rows in (by_user, by_long_keys, by_huge_keys):
            with on_peers(0):
                expected = written(rows)
            with rr.session(on=swarm) as session:
                is_equal = written(rows) == expected
                assert is_equal
                assert session.reports[-1]["reduce_tasks"] >= 3


def test_partitions_of_the_session_rule_out_ranges():
    with on_peers(8, partitions=2) as session:
        assert len(written(SEEDS.flat_map(range).sort())) == 2
        assert not any(step["name"].endswith("-rows") for step in session.reports[-1]["steps"])
