"""Runs the chosen cells, and prints the table.

The cells of a column take turns on one ring, because starting peers costs more than a cell. Each column has
its own process, because a process lives in one network.
"""

from __future__ import annotations

import multiprocessing
import shutil
import signal
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

from mapreduce.interfaces.cli.console import interruptible
from tools.chaos.injectors.hosts import Hosts
from tools.chaos.table.columns import COLUMNS, Column, Missed
from tools.chaos.table.ring import Ring
from tools.chaos.table.trial import Trial, Wrong
from tools.chaos.table.ways import WAYS, Way

MAX_MISSES = 25  # a launch meets one peer of three


def run_table(ways: Sequence[str], faults: Sequence[str], *, runs: int, parallel: int) -> int:
    """Print each run as it ends, and then the table. Return the number of wrong runs."""
    context = multiprocessing.get_context("spawn")
    with interruptible(), context.Pool(min(parallel, len(faults)), maxtasksperchild=1) as pool:
        columns = pool.map(partial(_run_column, [*ways] * runs), faults, chunksize=1)
    print(f"\n{'right':<8}", *(f"{fault:>8}" for fault in faults))
    for way in ways:
        print(f"{way:<8}", *(f"{right[way]}/{runs}".rjust(8) for right in columns))
    return sum(len(ways) * runs - right.total() for right in columns)


def _run_column(ways: Sequence[str], fault: str) -> Counter[str]:
    """Return how often each way was right. If one was not, the logs stay."""
    column = COLUMNS[fault]
    directory = Path(tempfile.mkdtemp(prefix="ringreduce-table-"))
    right: Counter[str] = Counter()
    keeps_logs = False
    with suppress(KeyboardInterrupt), interruptible(), Hosts(directory) as hosts:
        signal.signal(signal.SIGINT, lambda *_: None)  # the parent passes it on, as SIGTERM
        ring = Ring(
            hosts, slots=column.slots, first_memory=column.first_memory, has_own_disks=column.has_own_disks
        )
        try:
            for way in ways:
                began_at = time.monotonic()
                try:
                    verdict = f"right: {_run_cell(ring, WAYS[way], column)}"
                    right[way] += 1
                except Wrong as error:
                    verdict = f"WRONG: {error}"
                    keeps_logs = True
                print(f"{way:<8} {fault:<8} {time.monotonic() - began_at:3.0f} s  {verdict}", flush=True)
        finally:
            ring.kill_all()
    if not keeps_logs:
        shutil.rmtree(directory)
    return right


def _run_cell(ring: Ring, way: Way, column: Column) -> str:
    for _ in range(MAX_MISSES):
        with closing(Trial(ring, way, column.large_items)) as trial:
            try:
                ring.heal()
                trial.until("the ring is whole", ring.is_whole)
                return column.run(trial)
            except Missed:
                continue
            except Wrong as error:
                ring.save_status(trial.folder / "status")
                ring.kill_all(data_to=trial.folder)
                raise Wrong(f"{error}; see {trial.folder}") from None
    raise Wrong(f"the fault has not fired in {MAX_MISSES} runs")
