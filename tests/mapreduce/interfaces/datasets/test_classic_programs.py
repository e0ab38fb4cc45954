"""Well-known programs, written from their descriptions, each against plain Python."""

from __future__ import annotations

from collections import Counter
from math import log, pi
from operator import add
from pathlib import Path
from random import Random

import pytest
import ringreduce as rr

pytestmark = pytest.mark.usefixtures("inline")

EDGES = [(1, 2), (1, 3), (2, 3), (3, 1), (4, 3), (1, 2), (3, 5), (5, 1)]


def test_pi() -> None:
    random = Random(0).random
    darts = rr.items(range(20_000), per_task=5_000)
    hits = darts.map(lambda _: random() ** 2 + random() ** 2 <= 1).reduce(add)
    assert 4 * hits / 20_000 == pytest.approx(pi, abs=0.05)


def test_sort() -> None:
    Path("numbers").write_text("10 2\n0.5 -3\n2\n")
    assert rr.read("numbers").flat_map(str.split).sort(float).collect() == ["-3", "0.5", "2", "2", "10"]


@pytest.mark.slow
def test_pagerank() -> None:
    links = rr.items(EDGES, per_task=4).distinct().group_by(lambda source, _: source).keep()
    ranks = links.map(lambda page, _: (page, 1.0))
    for _ in range(3):
        shares = links.join(ranks).flat_map(
            lambda _, both: [(to, both[1] / len(both[0])) for _, to in both[0]]
        )
        ranks = shares.reduce_by_key(add).map(lambda page, total: (page, 0.15 + 0.85 * total))
    expected, degrees = dict.fromkeys(range(1, 6), 1.0), Counter(source for source, _ in set(EDGES))
    for _ in range(3):
        edges = [(source, to) for source, to in set(EDGES) if source in expected]
        totals = {page: sum(expected[a] / degrees[a] for a, b in edges if b == page) for _, page in edges}
        expected = {page: 0.15 + 0.85 * total for page, total in totals.items()}
    assert dict(ranks.collect()) == pytest.approx(expected)


@pytest.mark.slow
def test_transitive_closure() -> None:
    paths = rr.items([(n, n + 1) for n in range(4)], per_task=2).keep()
    backwards = paths.map(lambda source, to: (to, source))
    before, count = 0, paths.count()
    while count != before:
        longer = paths.join(backwards).map(lambda _, ends: (ends[1], ends[0]))
        paths = paths.union(longer).distinct().keep()
        before, count = count, paths.count()
    assert sorted(paths) == [(a, b) for a in range(5) for b in range(a + 1, 5)]


def test_tf_idf() -> None:
    Path("texts").mkdir()
    Path("texts/a").write_text("x y\nx\n")
    Path("texts/b").write_text("y z\n")
    lines = rr.read("texts", with_path=True)
    documents = lines.map(lambda path, _: path).distinct().count()
    words = lines.flat_map(lambda path, line: [(path, word) for word in line.split()])
    lengths = words.map(lambda path, _: (path, 1)).reduce_by_key(add)
    counts = words.map(lambda pair: (pair, 1)).reduce_by_key(add).map(lambda key, n: (key[0], (key[1], n)))
    tf = counts.join(lengths).map(lambda path, both: (both[0][0], (path, both[0][1] / both[1])))
    df = words.distinct().map(lambda _, word: (word, 1)).reduce_by_key(add)
    scores = tf.join(df).map(lambda word, both: ((word, both[0][0]), both[0][1] * log(documents / both[1])))
    expected = {("x", "texts/a"): 2 / 3 * log(2), ("z", "texts/b"): log(2) / 2}
    assert dict(scores.collect()) == pytest.approx(expected | {("y", "texts/a"): 0, ("y", "texts/b"): 0})
