"""The jobs that simulated users hand in, small enough for thousands of seeds, and what they must give."""

from __future__ import annotations

import os
import pickle
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cache

from mapreduce import Job, Step, TotalOrder, identity
from mapreduce import task as context
from mapreduce.engines.local.run import run
from mapreduce.packing.user_code.code import Code
from mapreduce.plan import DEFAULT_SPLIT_BYTES
from mapreduce.slices import KeyRanges
from tools.simulation.chance import child_random
from tools.simulation.jobs.workloads import (
    add_up,
    by_count,
    first_word,
    in_order,
    long_words_of,
    scratch,
    split_words,
    words_with_place,
)
from tools.simulation.peers.interception import WALL_S
from tools.simulation.peers.slow_jobs import slow_jobs

SPLIT_BYTES = 250
MORE_LINES = 65  # in each input of the `long_task`
HELD: list[tuple[str, int]] = []
"""(run, token) of each time that a task has held the lock of its job; the world empties it."""


def hold() -> None:
    """Hold the job's lock for a moment."""
    with context.lock("one") as token:
        HELD.append((context.params["run"], token))


_JOBS = {
    "locked": (Job(setup=hold, params={"run": ""}, mapper=split_words, combiner=add_up, reducer=add_up), 2),
    "count": (Job(mapper=split_words, combiner=add_up, reducer=add_up), 2),
    "index": (Job(mapper=words_with_place, reducer=in_order), 3),
    "pipeline": (
        Job(
            steps={
                "count": Step(mapper=split_words, combiner=add_up, reducer=add_up),
                "frequent": Step(mapper=long_words_of, after=("count",)),
                "by-count": Step(mapper=by_count, reducer=in_order, after=("frequent", "count")),
            }
        ),
        2,
    ),
    "sort": (Job(mapper=first_word, reducer=identity, partitioner=TotalOrder(sample=30)), 2),
    "ranges": (
        Job(
            steps={
                "rows": Step(mapper=first_word),
                "sort": Step(reducer=identity, partitioner=KeyRanges(sample=30), after=("rows",)),
            }
        ),
        3,
    ),
}
_SLOW_JOBS = slow_jobs()
NAMES = tuple(_JOBS)
SLOW_NAMES = tuple(_SLOW_JOBS)
RINGS = {name: tuple(f"ring:inputs/{name}-{number}.txt" for number in range(2)) for name in NAMES}
"""Where the inputs of each job lie once `inputs_on_ring` were put."""


@cache
def inputs_on_ring() -> dict[str, bytes]:
    """Return the inputs of all jobs by their names on the ring."""
    from fsspec.implementations.memory import MemoryFileSystem

    files = MemoryFileSystem()
    return {
        path.removeprefix("ring:"): files.cat(f"/{path.rpartition('/')[2]}")
        for paths in RINGS.values()
        for path in paths
    }


@dataclass(frozen=True, slots=True)
class Task:
    """A job, its inputs, and its answer by the embedded engine."""

    name: str
    job: Job
    code: Code
    inputs: tuple[str, ...]
    partitions: int
    parts: tuple[bytes, ...]
    counters: dict[str, int]


def long_task() -> Task:
    """Return a slow job with a shuffle, whose tasks make many saves."""
    return task("slow-sum", MORE_LINES)


@cache
def task(name: str, more_lines: int = 0) -> Task:
    """Make a job's inputs and run it embedded; in a simulated process, so that no other is started."""
    from fsspec.implementations.memory import MemoryFileSystem

    # A path in a directory of this process would be part of the job's id, and so of the history.
    files = MemoryFileSystem()
    random = child_random(0, "peers", name)
    words = [f"w{number:02d}" for number in range(15)]
    stem = f"{name}-longer-{more_lines}" if more_lines else name
    inputs = []
    for number in range(2):
        lines = [
            " ".join(random.choices(words, k=random.randint(3, 8))) for _ in range(random.randint(10, 20))
        ]
        lines += [" ".join(random.choices(words, k=8)) for _ in range(more_lines)]
        files.pipe(f"/{stem}-{number}.txt", "\n".join([*lines, ""]).encode())
        # The time of a file is part of its version, and so of the job's id.
        stored = files.store[f"/{stem}-{number}.txt"]
        stored.created = stored.modified = datetime.fromtimestamp(WALL_S, UTC)
        inputs.append(f"memory://{stem}-{number}.txt")
    job, partitions = (_JOBS | _SLOW_JOBS)[name]
    output = os.path.join(scratch(), f"expected-{stem}")
    result = run(
        job,
        inputs,
        workers=1,
        partitions=partitions,
        split_bytes=DEFAULT_SPLIT_BYTES if name in SLOW_NAMES else SPLIT_BYTES,  # chosen splits stay whole
        output=output,
        out_format="text",
        history=False,
    )
    parts = []
    for entry in sorted(os.listdir(output)):
        if entry.startswith("part-"):
            with open(os.path.join(output, entry), "rb") as part:
                parts.append(part.read())
    if isinstance(job.steps[job.last_step].partitioner, KeyRanges):  # only peers join ranges
        parts = [b"".join(parts)]
    # Its functions are imported by name, so no file has to travel with it.
    code = Code(job=pickle.dumps(job), file=None, sys_path=("/nothing",))
    return Task(name, job, code, tuple(inputs), partitions, tuple(parts), result.counters)
