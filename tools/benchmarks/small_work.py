"""Times small work on two running peers beside a running Dask and Ray, each with two workers.

    python -m tools.benchmarks.small_work
    python -m tools.benchmarks.small_work --sides peers --rounds 5

Dask and Ray must be installed where this runs; a side that is not is left out. Each side lives in a process
of its own from start to end, and the sides take turns in each round. A few uncounted jobs warm them. Figures
are medians. CPU time is that of a side's whole process tree, so it includes peers, workers and schedulers.
"""

from __future__ import annotations

import argparse
import importlib.util
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import product
from pathlib import Path
from typing import Any

SIDES = {"peers": "two peers", "embedded": "embedded", "dask": "Dask", "ray": "Ray"}
TASKS, ITEMS, IN_A_ROW = 2_000, 100_000, 11
ROWS = {
    "tasks": f"{TASKS:,} tiny tasks, a second",
    "one": "one task and its result, ms",
    "imports": "the same with numpy and pyarrow, ms",
    "items": f"{ITEMS:,} items with default settings, ms",
    "calls": f"{TASKS:,} tiny calls by submit, a second",
    "call": "one call by submit and its result, ms",
}
Map = Callable[[Callable[[int], int], Sequence[int], int | None], list[int]]


def plain(value: int) -> int:
    """The tiny task."""
    return value + 1


def importing(value: int) -> int:
    """The tiny task with heavy imports."""
    import numpy as np
    import pyarrow as pa

    return int(np.int64(value)) + len(pa.array([0]))


@contextmanager
def running(side: str) -> Iterator[tuple[Map, Map]]:
    """Start a side, and yield its ways to apply a function to values: by one map, and by a call for each."""
    if side == "dask":
        from distributed import Client

        with Client(
            n_workers=2,
            threads_per_worker=1,
            host="127.0.0.1",
            dashboard_address=None,
            scheduler_kwargs={"dashboard": False, "dashboard_address": "127.0.0.1:0"},
        ) as client:
            yield (
                lambda function, values, _: client.gather(client.map(function, values, pure=False)),
                lambda function, values, _: client.gather(
                    [client.submit(function, one, pure=False) for one in values]
                ),
            )
    elif side == "ray":
        import ray

        with ray.init(
            address="local",
            num_cpus=2,
            resources={"TPU": 0},
            include_dashboard=False,
            _node_ip_address="127.0.0.1",
        ):
            remote: dict[object, Any] = {function: ray.remote(function) for function in (plain, importing)}

            def called(function: Callable[[int], int], values: Sequence[int], _: int | None) -> list[int]:
                return list(ray.get([remote[function].remote(one) for one in values]))

            yield called, called
    else:
        import ringreduce as rr

        with ExitStack() as stack:
            on = stack.enter_context(rr.LocalSwarm(peers=2, slots=1)) if side == "peers" else "local"
            stack.enter_context(rr.session(on, workers=None if side == "peers" else 2))
            pool = stack.enter_context(rr.Executor())
            yield (
                lambda function, values, per_task: (
                    rr.items(values, per_task=per_task).map(function).collect()
                ),
                lambda function, values, _: [
                    done.result() for done in [pool.submit(function, one) for one in values]
                ],
            )


def tree_cpu_s() -> float:
    """Return the CPU time of this process and all below it, living or reaped. It needs Linux."""
    rows = {}
    for path in Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = path.read_text().rpartition(")")[2].split()
        except OSError:
            continue
        rows[int(path.parent.name)] = int(fields[1]), sum(map(int, fields[11:15]))
    tree = [os.getpid()]
    for parent in tree:
        tree += [pid for pid, row in rows.items() if row[0] == parent]
    return sum(rows[pid][1] for pid in tree if pid in rows) / os.sysconf("SC_CLK_TCK")


def drive(side: str) -> None:
    """Run each row that standard input names, and print its seconds and CPU seconds for one job."""
    answers, sys.stdout = sys.stdout, sys.stderr
    with running(side) as (mapped, called):
        for function in (plain, importing) * 2:
            mapped(function, range(20), 1)
        print("ready", file=answers, flush=True)
        for row in map(str.strip, sys.stdin):
            values = list(range({"tasks": TASKS, "calls": TASKS, "items": ITEMS}.get(row, 1)))
            times, cpu_s = [], tree_cpu_s()
            for _ in range({"tasks": 1, "calls": 1, "items": 3}.get(row, IN_A_ROW)):
                began_at = time.perf_counter()
                found = (called if row in ("calls", "call") else mapped)(
                    importing if row == "imports" else plain, values, None if row == "items" else 1
                )
                times.append(time.perf_counter() - began_at)
                assert found == [value + 1 for value in values]
            time.sleep(0.3)  # what a side does after its answer counts as CPU time too
            figures = statistics.median(times), (tree_cpu_s() - cpu_s) / len(times)
            print(json.dumps(figures), file=answers, flush=True)


def measured(sides: Sequence[str], rows: Sequence[str], rounds: int) -> dict[tuple[str, str], list[Any]]:
    """Return the seconds and CPU seconds of each round, by row and side."""
    from tools.checks.engines.clusters import keep_ray_local  # the copy below may not find `tools`

    found: dict[tuple[str, str], list[Any]] = {}
    with ExitStack() as stack:
        home = stack.enter_context(tempfile.TemporaryDirectory())
        environments = {"ray": os.environ | keep_ray_local(Path(home))}
        # As a user's script: within this project, each job would bring all of `tools`.
        script = shutil.copy(__file__, stack.enter_context(tempfile.TemporaryDirectory()))
        command = [sys.executable, script, "--drive"]
        pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        drivers: dict[str, Any] = {
            side: stack.enter_context(subprocess.Popen([*command, side], env=environments.get(side), **pipes))
            for side in sides
        }
        for driver in drivers.values():
            driver.stdout.readline()
        for _, row, (side, driver) in product(range(rounds), rows, drivers.items()):
            if row != "items" or side in ("peers", "embedded"):
                print(row, file=driver.stdin, flush=True)
                figures = json.loads(driver.stdout.readline())
                print(f"{side}, {row}: {figures[0]:.4f} s, {figures[1]:.4f} s of CPU", file=sys.stderr)
                found.setdefault((row, side), []).append(figures)
    return found


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--sides", nargs="+", choices=SIDES, default=list(SIDES))
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=list(ROWS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--drive", help=argparse.SUPPRESS)
    given = parser.parse_args()
    if given.drive:
        drive(given.drive)
        return
    sides = [one for one in given.sides if one not in ("dask", "ray") or importlib.util.find_spec(one)]
    found = measured(sides, given.rows, given.rounds)
    print(f"| (CPU ms a job) | {' | '.join(SIDES[side] for side in sides)} |\n|---|{'--:|' * len(sides)}")
    for row in given.rows:
        cells = dict.fromkeys(sides, "")
        for side in (side for side in sides if (row, side) in found):
            wall_s, cpu_s = map(statistics.median, zip(*found[row, side], strict=True))
            figure = f"{TASKS / wall_s:,.0f}" if row in ("tasks", "calls") else f"{1000 * wall_s:,.1f}"
            cells[side] = f"{figure} ({1000 * cpu_s:,.0f})"
        print(f"| {ROWS[row]} | {' | '.join(cells.values())} |")


if __name__ == "__main__":
    main()
