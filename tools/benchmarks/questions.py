"""What is asked of every side: the questions, each with its input and our job for it.

Counting, inverting, sorting and going through logs are the jobs of the MapReduce paper (Dean and Ghemawat,
OSDI 2004); a join of two tables and PageRank are what people came to do next.  Word count is asked twice: in
whatever form is the best, which with us is a batch mapper, and in the form that everybody begins with, where
a function of the user's own gives a pair for each word.  Who has no such functions is not asked for it.

PageRank goes through its input once a round, so it gets a part of the size that is asked for.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum

PAGERANK_ROUNDS = 5
DAMPING = 0.85
JOBS = "tools/benchmarks/jobs.py"
STARTUP = "startup"


class Answers(Enum):
    """How two answers are compared."""

    LINES = "the same lines in any order"
    ORDERED = "the same bytes in the same order"
    NEARLY = "the same keys, each with nearly the same number"  # sums of floats in another order


@dataclass(frozen=True, slots=True, kw_only=True)
class Question:
    """One row of the comparison.

    Attributes:
        title: for people.
        kind: of its input, see `tools.benchmarks.inputs`.
        job: what `ringreduce run` and `submit` are given as JOB, from the repository's directory on.
        asked: the name that scripts and engines know the question by.
        options: what our command gets besides.
        answers: how answers are compared.
        share: of the size that is asked for.
        on_columns: our job needs the `[arrow]` extra.
    """

    title: str
    kind: str
    job: str
    asked: str
    options: tuple[str, ...] = ()
    answers: Answers = Answers.LINES
    share: float = 1.0
    on_columns: bool = False


QUESTIONS = {
    STARTUP: Question(
        title="a job of ten lines", kind="lines", job=f"{JOBS}:wordcount", asked="wordcount", share=0.0
    ),
    "wordcount": Question(
        title="word count, a pair a word",
        kind="text",
        job=f"{JOBS}:wordcount",
        asked="wordcount-pairs",
    ),
    "wordcount-batch": Question(
        title="word count, the best form",
        kind="text",
        job=f"{JOBS}:wordcount_batch",
        asked="wordcount",
    ),
    "inverted-index": Question(
        title="inverted index",
        kind="text",
        job=f"{JOBS}:inverted_index",
        asked="inverted-index",
    ),
    "sort": Question(
        title="total sort",
        kind="sort",
        job=f"{JOBS}:sort",
        asked="sort",
        options=("--out-format", "msgpack"),
        answers=Answers.ORDERED,
    ),
    "log-hits": Question(title="log hits", kind="logs", job=f"{JOBS}:log_hits", asked="log-hits"),
    "log-visitors": Question(
        title="distinct users",
        kind="logs",
        job=f"{JOBS}:log_visitors",
        asked="log-visitors",
    ),
    "join": Question(title="join of two tables", kind="tables", job=f"{JOBS}:join", asked="join"),
    "pagerank": Question(
        title=f"PageRank, {PAGERANK_ROUNDS} rounds",
        kind="graph",
        job="pagerank",
        asked="pagerank",
        options=("--param", f"rounds={PAGERANK_ROUNDS}", "--param", f"damping={DAMPING}"),
        answers=Answers.NEARLY,
        share=1 / 8,
    ),
    "similarity": Question(
        title="similarity join",
        kind="products",
        job="tools/benchmarks/similarity.py",
        asked="similarity",
        share=1 / 128,
    ),
}


def _on_columns(name: str, job: str, *options: str) -> Question:
    title = QUESTIONS[name].title.partition(",")[0] + ", columns"
    job = f"tools/benchmarks/columns/{job}"
    options = (*QUESTIONS[name].options, *options)
    return replace(QUESTIONS[name], title=title, job=job, options=options, on_columns=True)


QUESTIONS |= {
    "wordcount-columns": _on_columns("wordcount-batch", "jobs.py:wordcount"),
    "inverted-index-columns": _on_columns("inverted-index", "jobs.py:inverted_index"),
    "sort-columns": _on_columns("sort", "jobs.py:sort"),
    "log-hits-columns": _on_columns(
        "log-hits", "jobs.py:log_hits", "--split-size", "128M", "--partitions", "2"
    ),
    "log-visitors-columns": _on_columns("log-visitors", "jobs.py:log_visitors"),
    "join-columns": _on_columns("join", "jobs.py:join"),
    "pagerank-columns": _on_columns("pagerank", "pagerank.py"),
}
