"""Loops, several outputs and reuse: datasets over kept steps."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from random import Random
from typing import Any

import pytest
import ringreduce as rr

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def swarm(shared_ring: rr.LocalSwarm) -> rr.LocalSwarm:
    return shared_ring


@pytest.fixture(params=["here", "on peers"])
def session(request: pytest.FixtureRequest) -> Iterator[rr.Session]:
    with rr.session(request.getfixturevalue("swarm") if request.param == "on peers" else None) as entered:
        yield entered


def lines_in(directory: str) -> list[str]:
    return [line for part in sorted(Path(directory).glob("part-*")) for line in part.read_text().splitlines()]


def test_sources_are_read_where_the_session_runs(session: rr.Session) -> None:
    Path("a").write_text("1\n2\n")
    both = rr.read("a", split_bytes=9).map(int).union(rr.items([3, 4]))
    assert both.collect() == [1, 2, 3, 4]
    assert rr.items(range(50)).map(lambda n: -n).take(1) == [0]
    assert session.reports[-1]["map_tasks"] == 1


def test_kept_rows_are_computed_once_with_the_variables_of_that_time(session: rr.Session) -> None:
    factor = 2
    kept = rr.items([1, 2]).map(lambda n: (n, {n * factor})).keep()
    assert kept.collect() == [(1, {2}), (2, {4})]
    factor = 3
    assert kept.collect() == [(1, {2}), (2, {4})]
    assert kept.map(lambda n, _: n * factor).take(1) == [3]
    kept.map(lambda n, _: n).write("out")
    assert lines_in("out") == ["1", "2"]
    assert session.reports[-1]["input_bytes"] == 0


@pytest.mark.usefixtures("session")
def test_counters_reach_back_to_the_previous_keep() -> None:
    def counting(name: str) -> Any:
        return lambda n: (rr.task.counters.update([name]), n)[1]

    first = rr.items([1, 2]).map(counting("first")).keep()
    second = first.map(counting("second"))
    assert second.counters() == second.keep().counters() == Counter(second=2)
    assert first.counters() == Counter(first=2)


@pytest.mark.usefixtures("session")
def test_kept_datasets_join_and_may_be_empty() -> None:
    rows = rr.items([{"a": 1}, {"a": 2}]).keep()
    counts, nothing = rows.aggregate({"n": "count"}, "a").keep(), rows.filter(lambda _: False).keep()
    assert counts.counters() == nothing.counters() == Counter()
    assert rows.join(counts, "a").collect() == [{"a": 1, "n": 1}, {"a": 2, "n": 1}]
    assert rows.join(nothing, "a", how="anti").collect() == rows.join(rows, "a").collect() == rows.collect()
    assert nothing.collect() == nothing.map(str).collect() == []


@pytest.mark.usefixtures("session")
def test_kept_tables_stay_tables() -> None:
    pa = pytest.importorskip("pyarrow")
    rows = rr.items([{"a": 1}, {"a": 1}], per_task=2).map_tables(pa.table).keep()
    assert rows.collect() == [{"a": 1}] * 2
    assert rows.join(rows, "a").aggregate({"n": "count"}).collect() == [{"n": 4}]
    rows.write("out")
    assert lines_in("out") == ['{"a": 1}'] * 2


def test_several_outputs_are_one_job(session: rr.Session) -> None:
    def add(key: Any, counts: Iterable[int]) -> list[tuple[Any, int]]:
        return [(key, sum(counts))]

    judged = rr.items(range(5)).map(lambda n: (n % 2, n))
    sums = judged.group(add)
    odd = judged.filter(lambda is_odd, _: is_odd).map(lambda _, n: {"n": n})
    rr.write({"odd": odd, "sums": sums, "again": sums, "none": odd.filter(lambda _: False)})
    assert len(session.reports) == 1
    assert lines_in("odd") == ['{"n": 1}', '{"n": 3}']
    assert lines_in("sums") == lines_in("again") == ["0\t6", "1\t4"]
    assert lines_in("none") == []
    assert Path("none/_SUCCESS").exists()


def test_a_loop_releases_its_earlier_rounds() -> None:
    with rr.session(inline=True) as session:
        first = state = rr.items([0]).keep()
        for _ in range(10):
            (state := state.map(lambda n: n + 1).keep()).counters()
        assert (first.collect(), state.collect()) == ([0], [10])
        assert len(session.kept.part_places()) == 2
        assert len(session.reports) == 12


def test_a_named_keep_reuses_the_tasks_of_unchanged_files() -> None:
    Path("in").mkdir()

    def numbers() -> rr.Dataset[int]:
        return rr.read("in").map(int).keep("numbers")

    for count in (1, 2, 3):
        Path(f"in/{count}").write_text(f"{count}\n" * 20)
        with rr.session() as session:
            explained = numbers().explain()
            assert sum(numbers().collect()) == 10 * count * (count + 1)
        assert session.reports[0]["reuse"]["reused_tasks"] == count - 1
    assert "2 of 3 tasks" in explained


# -- the examples ------------------------------------------------------------------------------------------


@pytest.mark.usefixtures("session")
def test_near_duplicates_leave_the_first_document_of_each_chain() -> None:
    pytest.importorskip("numpy")
    from mapreduce.examples.datasets.near_duplicates import remove_near_duplicates

    words = [f"w{number}" for number in Random(1).sample(range(10**6), 3000)]
    # Each of the first six is like its neighbours, but the ends of the chain are less alike.
    texts = [words[20 * at : 20 * at + 800] for at in range(6)] + [words[2000:], ["short"], ["short"]]
    documents = [json.dumps({"id": at, "text": " ".join(text)}) for at, text in enumerate(texts)]
    Path("corpus").mkdir()
    Path("corpus/a").write_text("\n".join(reversed(documents)))
    remove_near_duplicates("corpus", "clean")
    assert lines_in("clean") == [documents[at] for at in (8, 7, 6, 0)]


def test_kmeans_finds_the_means_of_separate_clusters() -> None:
    pytest.importorskip("numpy")
    from mapreduce.examples.datasets.kmeans import kmeans

    Path("points").write_text("0,0\n1,0\n\n10,0\n10,4\n")
    with rr.session():
        assert kmeans("points", 2).tolist() == [[0.5, 0.0], [10.0, 2.0]]


def test_sessions_end_at_a_pause() -> None:
    from mapreduce.examples.datasets.sessions import write_sessions

    times = ("11:00", "10:00", "10:29")
    Path("log").write_text("".join(f'a - - [01/Jan/2026:{time}:00 +0000] "GET /" 200 1\n' for time in times))
    with rr.session():
        write_sessions("log", "out")
    assert [json.loads(line.split("\t")[1])["requests"] for line in lines_in("out")] == [2, 1]


def test_the_pagerank_loop_converges_to_the_ranks_of_the_job() -> None:
    from mapreduce.examples import pagerank as of_rounds
    from mapreduce.examples.datasets.pagerank import pagerank

    Path("edges").write_text("# a comment\na b\na b\nb c\nc a\nc d\n")
    with rr.session():
        found = dict(pagerank("edges").collect())
    assert found == pytest.approx(dict(of_rounds.job(rounds=30).run("edges", inline=True)), abs=1e-4)
