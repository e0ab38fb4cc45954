"""Moves a task's intermediate data between a worker's disk and a store at a URL.

Tasks read and write local files only.  A map output may be a range in a larger file, and offsets in reports
count from that file's start.  So an uploaded range has its first offset at the end of its name, and a
download puts the bytes at their original offsets in a sparse file.  No offset is ever rewritten.

Shell: uploads and downloads.
"""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from mapreduce.backends.store import Store, UrlStore, unique_name
from mapreduce.shuffle.run_ranges import RunRange
from mapreduce.shuffle.run_table import RunTable
from mapreduce.tasks.orders import Order, ReduceOrder, TaskDone

PARALLEL_DOWNLOADS = 8
_OUTPUT = "output-"


def download_inputs(store: UrlStore, order: Order, directory: str) -> Order:
    """Download what an order reads of earlier tasks' outputs; return the order with local paths."""

    def download(path: str, start: int, end: int) -> str:
        first = int(path.rpartition("-")[2])
        local = os.path.join(directory, unique_name())
        with open(local, "wb") as file:
            file.seek(start)
            store.download(path, start - first, end - first, file)
        return local

    def download_run(run: RunRange) -> RunRange:
        return run._replace(path=download(run.path, run.offset, run.offset + run.length))

    if isinstance(order, ReduceOrder):
        with ThreadPoolExecutor(PARALLEL_DOWNLOADS) as threads:
            runs = (
                threads.map(download_run, order.runs)
                if store.is_concurrent
                else map(download_run, order.runs)
            )
            return replace(order, runs=tuple(runs))
    split = order.split
    if not split.path.startswith(store.path(_OUTPUT)):
        return order
    return replace(order, split=replace(split, path=download(split.path, split.start, split.end)))


def publish_output(store: Store, done: TaskDone) -> TaskDone:
    """Put an execution's output into the store under a name of its own; return the report with that path."""
    runs = RunTable.of(done.ranges)
    has_own_file = bool(done.digest)  # small map outputs are appended to a file of the child process
    start = 0 if has_own_file else min(runs.offsets, default=0)
    path = store.path(f"{_OUTPUT}{unique_name()}-{start}")
    if not isinstance(store, UrlStore):
        if not has_own_file:
            return done
        os.rename(done.path, path)
    elif has_own_file:
        store.upload(done.path, path, 0, os.path.getsize(done.path))
        os.unlink(done.path)
    elif runs:
        store.upload(done.path, path, start, max(run.offset + run.length for _, run in runs))
    else:
        path = ""
    return replace(done, path=path, ranges=replace(runs, path=path))
