"""Runs a tiny job of our own in memory, so that a waiting child is ready for a real one.

A fork shares its template's memory and copies each page when it first writes to it. For a small job these
page faults take longer than its tasks. The rehearsal causes most of them before the job arrives. It runs no
user code and creates no file.

Shell: runs tasks on files in memory.
"""

from __future__ import annotations

import os
import pickle
from collections.abc import Generator, Iterable, Iterator
from contextlib import ExitStack
from types import SimpleNamespace
from typing import Any

from mapreduce.context import TaskContext, task
from mapreduce.inputs.identities import identify
from mapreduce.job import Job
from mapreduce.loading.code import Code, unpack
from mapreduce.plan import Split
from mapreduce.tasks.attempts.running import run_order
from mapreduce.tasks.input_checks import refusal_of_task
from mapreduce.tasks.orders import (
    InPlaceFiles,
    MapOrder,
    Order,
    ReduceOrder,
    StepSetup,
    TaskDone,
    unpack_report,
)

__all__ = ["rehearse"]

_INPUT = b"a few words, and a few more\n" * 4
_SOURCE = "import os\ndef mapper(line):\n    for word in line.split():\n        yield word, 1\n"


def _mapper(line: str) -> Iterator[tuple[str, int]]:
    for word in line.split():
        yield word, 1


def _reducer(word: str, counts: Iterable[int]) -> Iterator[tuple[str, int]]:
    yield word, sum(counts)


def rehearse() -> Generator[None]:
    """Load a job, map and reduce; yields between these, so that the caller can stop early.

    Raises:
        OSError: files in memory are not available.
    """
    compile(_SOURCE, "<rehearsal>", "exec")
    job = unpack(Code(job=pickle.dumps(Job(_mapper, _reducer))))
    with ExitStack() as stack:
        stack.callback(vars(task).update, vars(TaskContext()))
        files = [stack.enter_context(open(os.memfd_create("rehearsal"), "w+b")) for _ in range(3)]
        source, runs, part = (f"/proc/self/fd/{file.fileno()}" for file in files)
        os.write(files[0].fileno(), _INPUT)
        split = Split(path=source, name="input", end=len(_INPUT), size_bytes=len(_INPUT))
        mapping = MapOrder(task=0, attempt=1, split=split)
        refusal_of_task(mapping, InPlaceFiles(tuple(identify({source: None}).items()), "", False))
        yield
        shared = SimpleNamespace(path=runs, file=files[1])
        ranges = tuple([run for _, run in _run(job, mapping, shared).ranges])
        yield
        _run(job, ReduceOrder(task=0, attempt=1, runs=ranges, out_path=part), shared)


def _run(job: Job, order: Order, shared: Any) -> TaskDone:
    setup = StepSetup(
        step=job.last_step,
        partitions=1,
        borders=None,
        params={},
        side_files={},
        work_dir=os.devnull,
        out_format=None,
        split_bytes=1 << 20,
        memory_bytes=1 << 28,
    )
    report = unpack_report(run_order(job, setup, order, shared=lambda: shared, tell=lambda _: None))
    if not isinstance(report, TaskDone):
        raise OSError(f"the rehearsal failed: {report}")
    return report
