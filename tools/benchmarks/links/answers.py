"""The right answer of each job, computed in plain Python, and the sizes from which its least follows.

This module reads files.
"""

from __future__ import annotations

import csv
import io
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain, islice
from math import fsum
from operator import itemgetter
from pathlib import Path

from xxhash import xxh3_64_intdigest, xxh3_128

from p2p.transfers.chunk_codec import compress
from tools.benchmarks.links.files import lines_of
from tools.benchmarks.links.least import Volumes
from tools.benchmarks.links.script import DAMPING, KEY_LENGTH, ROUNDS, scored

CHUNK_BYTES = 1 << 20  # the largest that a link compresses
JOIN_HEADER = b"customer,note,name\n"


@dataclass(frozen=True, slots=True, kw_only=True)
class Expected:
    """The digest of a job's output; `is_ordered`: the order of its lines counts."""

    digest: str
    is_ordered: bool
    volumes: Volumes


@dataclass(frozen=True, slots=True, kw_only=True)
class _Solution:
    lines: list[str]
    is_ordered: bool = False
    shuffles_input: bool = False
    postings: Sequence[str] = ()
    indegrees: Sequence[int] = ()


def expect(question: str, inputs: Sequence[Path]) -> Expected:
    """Answer a question of `SOLVERS`."""
    solution = SOLVERS[question](inputs)
    input_bytes = _compressed_bytes(_chunks_of_files(inputs))
    volumes = Volumes(
        input_bytes=input_bytes,
        output_bytes=_compressed_bytes(_chunks(solution.lines)),
        shuffle_bytes=input_bytes
        if solution.shuffles_input
        else _compressed_bytes(_chunks(solution.postings)),
        stored_bytes=input_bytes if solution.indegrees else 0,
        rounds=ROUNDS if solution.indegrees else 0,
        nodes_by_indegree=tuple(sorted(Counter(solution.indegrees).items())),
    )
    if solution.is_ordered:
        digest = _digest_in_order(_chunks(solution.lines))
    else:
        digest = _digest_in_any_order(f"{line}\n".encode() for line in solution.lines)
    return Expected(digest=digest, is_ordered=solution.is_ordered, volumes=volumes)


def is_right(parts: Iterable[Path], expected: Expected) -> bool:
    """Return whether these part files hold the answer."""
    parts = sorted(parts, key=lambda part: part.name)
    if expected.is_ordered:
        return _digest_in_order(_chunks_of_files(parts)) == expected.digest
    return _digest_in_any_order(chain.from_iterable(map(_rows_of_part, parts))) == expected.digest


def _search(needle: str, inputs: Sequence[Path]) -> _Solution:
    return _Solution(lines=[line for line in _lines(inputs) if needle in line], is_ordered=True)


def _convert(inputs: Sequence[Path]) -> _Solution:
    return _Solution(lines=[line[::-1] for line in _lines(inputs)], is_ordered=True)


def _sort(inputs: Sequence[Path], key: slice = slice(KEY_LENGTH)) -> _Solution:
    lines = sorted(_lines(inputs), key=itemgetter(key))
    return _Solution(lines=lines, is_ordered=True, shuffles_input=True)


def _regroup(inputs: Sequence[Path]) -> _Solution:
    return _Solution(lines=[line[::-1] for line in _lines(inputs)], shuffles_input=True)


def _index(inputs: Sequence[Path]) -> _Solution:
    documents = defaultdict(list)
    postings = []
    for path in sorted(inputs):
        for word in sorted({word for line in lines_of(path) for word in line.split()}):
            documents[word].append(path.name)
            postings.append(f"{word}\t{path.name}")
    lines = [f"{word}\t{' '.join(names)}" for word, names in sorted(documents.items())]
    return _Solution(lines=lines, postings=postings)


def _join(inputs: Sequence[Path]) -> _Solution:
    customers, orders = (islice(csv.reader(lines_of(path)), 1, None) for path in inputs)
    names = {row[0]: row[1] for row in customers}
    text = io.StringIO()
    rows = ((customer, note, names[customer]) for customer, note in sorted(orders, key=itemgetter(0)))
    csv.writer(text, lineterminator="\n").writerows(rows)
    return _Solution(lines=text.getvalue().split("\n")[:-1], shuffles_input=True)


def _join_sum(inputs: Sequence[Path]) -> _Solution:
    customers, orders = (csv.DictReader(lines_of(path)) for path in inputs)
    known = {row["customer"]: row for row in customers}
    sums = Counter[str]()
    for order in orders:
        row = scored(order | known[order["customer"]])
        sums[row["letter"]] += row["score"]
    return _Solution(lines=[f"{letter}\t{score}" for letter, score in sums.items()], shuffles_input=True)


def _pagerank(inputs: Sequence[Path]) -> _Solution:
    edges = {tuple(line.split()) for line in _lines(inputs) if line.strip() and not line.startswith("#")}
    outdegrees = Counter(source for source, _ in edges)
    sources: dict[str, list[str]] = {node: [] for edge in edges for node in edge}
    for source, target in edges:
        sources[target].append(source)
    ranks = dict.fromkeys(sources, 1.0)
    for _ in range(ROUNDS):
        unlinked = fsum(rank for node, rank in ranks.items() if node not in outdegrees)
        base = 1 - DAMPING + DAMPING * unlinked / len(ranks)
        shares = {node: ranks[node] / outdegree for node, outdegree in outdegrees.items()}
        ranks = {node: base + DAMPING * fsum(map(shares.__getitem__, sources[node])) for node in sources}
    lines = [f"{node}\t{rank:.9f}" for node, rank in sorted(ranks.items())]
    return _Solution(lines=lines, shuffles_input=True, indegrees=list(map(len, sources.values())))


SOLVERS: dict[str, Callable[[Sequence[Path]], _Solution]] = {
    "search": partial(_search, "404"),
    "search-again": partial(_search, "500"),
    "convert": _convert,
    "sort": _sort,
    "sort-again": partial(_sort, key=slice(-KEY_LENGTH, None)),
    "index": _index,
    "join": _join,
    "join-sum": _join_sum,
    "pagerank": _pagerank,
    "slow-map": _convert,
    "slow-reduce": _regroup,
}


def _lines(inputs: Sequence[Path]) -> Iterator[str]:
    return chain.from_iterable(map(lines_of, inputs))


def _rows_of_part(part: Path) -> Iterator[bytes]:
    with part.open("rb") as file:
        if file.readline() != JOIN_HEADER:
            file.seek(0)
        yield from file


def _chunks(lines: Sequence[str]) -> Iterator[bytes]:
    step = 1 + CHUNK_BYTES * len(lines) // (1 + len(lines) + sum(map(len, lines)))
    for start in range(0, len(lines), step):
        yield "\n".join([*lines[start : start + step], ""]).encode()


def _chunks_of_files(paths: Iterable[Path]) -> Iterator[bytes]:
    for path in paths:
        with path.open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                yield chunk


def _compressed_bytes(chunks: Iterable[bytes]) -> int:
    return sum(len(compress(chunk) or chunk) for chunk in chunks)


def _digest_in_order(chunks: Iterable[bytes]) -> str:
    whole = xxh3_128()
    for chunk in chunks:
        whole.update(chunk)
    return str(whole.hexdigest())


def _digest_in_any_order(lines: Iterable[bytes]) -> str:
    return f"{sum(map(xxh3_64_intdigest, lines)):x}"
