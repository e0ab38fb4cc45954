"""A job with its input and its right answer. Both are made once, and kept in the cache.

This module reads and writes files.
"""

from __future__ import annotations

import hashlib
import shutil
import zlib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import msgspec

from tools.benchmarks.links import files
from tools.benchmarks.links.answers import Expected, expect
from tools.benchmarks.links.files import Recipe

FORMAT = 1  # raise it when inputs or answers change, and the cached ones are made anew
SIX = ("search", "convert", "sort", "index", "join", "pagerank")
JOBS = {  # in the order in which they run, each with its kind of input
    "search": "lines",
    "search-again": "lines",
    "convert": "lines",
    "sort": "lines",
    "sort-again": "lines",
    "sort-job": "lines",
    "index": "text",
    "join": "tables",
    "join-job": "tables",
    "join-sum": "twins",
    "join-sum-lines": "twins",
    "pagerank": "graph",
    "slow-map": "lines",
    "slow-reduce": "lines",
}
SLOW_ROWS = 640  # of the jobs that only compute, at any size
_SMALLER = {"text": 8, "graph": 64}  # times, since these take far more CPU time for each byte


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """One job to run."""

    job: str
    inputs: list[Path]
    expected: Expected

    @property
    def reuses_input(self) -> bool:
        """Whether the job before it has brought its input to the peers."""
        return self.job.endswith("-again")

    @property
    def input_name(self) -> str:
        """The folder of its input, on the laptop and on the ring."""
        return f"in/{self.job.removesuffix('-again')}"

    @property
    def output_name(self) -> str:
        """The folder of its output."""
        return f"out-{self.job}"


def recipe_of(job: str, size_bytes: int, row_bytes: int, own: Mapping[str, tuple[Path, ...]]) -> Recipe:
    """Return how a job's input is made. `own` has the user's files, by the kind of input."""
    kind = JOBS[job]
    if job.startswith("slow-"):
        return Recipe(kind=kind, size_bytes=SLOW_ROWS * row_bytes, row_bytes=row_bytes)
    if own.get(kind):
        return Recipe(kind=kind, own=own[kind])
    # Each job has its own seed, or it would find the input of another in the peers' caches.
    seed = zlib.crc32(job.removesuffix("-again").encode())
    return Recipe(kind=kind, size_bytes=size_bytes // _SMALLER.get(kind, 1), row_bytes=row_bytes, seed=seed)


def prepare(job: str, recipe: Recipe, cache: Path) -> Case:
    """Return a case; what the cache lacks is made now."""
    stamps = [(path.stat().st_size, path.stat().st_mtime_ns) for path in recipe.own]
    key = hashlib.blake2b(repr((FORMAT, recipe, stamps)).encode(), digest_size=6).hexdigest()
    folder = cache / "links" / f"{recipe.kind}-{key}"
    if not folder.exists():
        unfinished = folder.with_suffix(".unfinished")
        shutil.rmtree(unfinished, ignore_errors=True)
        unfinished.mkdir(parents=True)
        files.write(recipe, unfinished)
        unfinished.rename(folder)
    inputs = sorted(folder.iterdir())
    question = job.removesuffix("-job").removesuffix("-lines")
    answer = folder.with_suffix(f".{question}.json")
    if not answer.exists():
        unfinished = answer.with_suffix(".unfinished")
        unfinished.write_bytes(msgspec.json.encode(expect(question, inputs)))
        unfinished.rename(answer)
    return Case(job=job, inputs=inputs, expected=msgspec.json.decode(answer.read_bytes(), type=Expected))
