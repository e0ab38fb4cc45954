"""Measures on a local cluster what must not grow with a job: requests to S3, and the driver's load.

It also compares a word count with the same functions on PySpark's RDDs. Linux only: it reads `/proc`.
"""

from __future__ import annotations

import argparse
import io
import json
import os
import resource
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from operator import add
from pathlib import Path
from statistics import median
from typing import Any

from mapreduce import Job
from mapreduce.extensions.backends import cluster_executor
from mapreduce.extensions.backends.store import UrlStore
from tools.checks.engines.clusters import CLUSTERS, WORKERS, local_s3
from tools.checks.engines.samples import sample_input

MAX_REQUESTS = 30_000
MAX_DRIVER_TRAFFIC_BYTES = 20_000_000
MAX_DRIVER_MEMORY_BYTES = 200_000_000
REPEATS = 3


def requests(engine: str, tasks: int) -> bool:
    """Count the requests of a job with this many maps and partitions, whose shuffle and output are on S3."""
    keys = 10 * tasks  # so nearly every map task has a run for every partition
    job = Job(lambda _line: [(key, 1) for key in range(keys)], lambda key, ones: [(key, sum(ones))])
    with local_s3() as s3, CLUSTERS[engine]() as cluster, tempfile.TemporaryDirectory() as directory:
        Path(directory, "in").write_text("x\n" * tasks)
        before_s = time.process_time()
        report = job.run(
            f"{directory}/in",
            split_bytes=2,
            partitions=tasks,
            on=cluster.on,
            temp_dir="s3://bkt/temp",
            output="s3://bkt/out",
            history=False,
        ).report()
        cpu_s = time.process_time() - before_s
    lines = b"".join(data for name, data in s3.objects.items() if "/out/part-" in name).decode().splitlines()
    assert sorted(lines) == sorted(f"{key}\t{tasks}" for key in range(keys)), "the output is wrong"
    kinds = Counter(request.partition(" ")[0] for request in s3.asked)
    print(
        f"{report['map_tasks']} maps x {report['reduce_tasks']} partitions: {len(s3.asked):,} requests "
        f"{dict(kinds)} in {report['wall_s']:.0f} s; CPU of driver and server {cpu_s:.0f} s"
    )
    return len(s3.asked) <= MAX_REQUESTS


def driver(engine: str, megabytes: int) -> bool:
    """Measure a driver of its own while workers write this much output.

    It goes to a directory, or below the URL in RINGREDUCE_TEST_OUTPUT.
    """
    with CLUSTERS[engine]() as cluster, tempfile.TemporaryDirectory() as directory:
        output = os.environ.get("RINGREDUCE_TEST_OUTPUT", f"{directory}/out")
        code = "import sys; from tools.checks.engines.scale import measured_run; measured_run(*sys.argv[1:])"
        command = [sys.executable, "-c", code, cluster.address, output, str(megabytes)]
        found = json.loads(
            subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout.splitlines()[-1]
        )
    print(", ".join(f"{name} {size / 1e6:,.1f} MB" for name, size in found.items()))
    is_light = found["driver's traffic"] <= MAX_DRIVER_TRAFFIC_BYTES
    return bool(is_light and found["driver's peak memory"] < MAX_DRIVER_MEMORY_BYTES)


def measured_run(address: str, output: str, megabytes: str) -> None:
    """Be the driver of `driver`. A first small job imports the libraries, which would count as reads."""
    job = Job(lambda line: [(line, 1)], lambda key, _ones: [(key, "x" * 16_383)] * 64)
    run = partial(job.run, on=address, output=output, overwrite=True, out_format="text", history=False)
    run(lines=["first"])
    on_sockets = _count_socket_bytes()
    before = _file_bytes()
    report = run(lines=list(map(str, range(int(megabytes)))), partitions=64).report()
    found = {
        "output": report["output_bytes"],
        "driver's traffic": _file_bytes() - before + on_sockets(),
        "driver's peak memory": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss << 10,
    }
    print(json.dumps(found))


def costs(engine: str, tasks: int) -> bool:
    """Measure what a task, a run and a request cost, for the calculation in tools/README.md."""
    with local_s3(), CLUSTERS[engine]() as cluster, tempfile.TemporaryDirectory() as directory:
        code = (
            "import sys; from tools.checks.engines.scale import measured_costs; measured_costs(*sys.argv[1:])"
        )
        subprocess.run([sys.executable, "-c", code, cluster.address, directory, str(tasks)], check=True)
    return True


def measured_costs(address: str, directory: str, size: str) -> None:
    """Be the driver of `costs`."""
    cluster_executor.TARGET_CALL_S = 0.0  # long tasks do not share calls
    tasks = int(size)

    def cost(maps: int, partitions: int) -> tuple[float, int]:
        job = Job(lambda _line: [(key, 1) for key in range(5 * partitions)], lambda _key, _ones: [])
        Path(directory, "in").write_text("x\n" * maps)
        before_s = time.process_time()
        options: dict[str, Any] = {"on": address, "temp_dir": Path(directory).as_uri(), "history": False}
        job.run(f"{directory}/in", split_bytes=2, partitions=partitions, **options).close()
        return time.process_time() - before_s, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss << 10

    _, (fixed_s, _), (tasks_s, before), (runs_s, after) = map(
        cost, (1, 1, 2 * tasks, tasks), (1, 1, 1, tasks)
    )
    print(f"driver, each task: {(tasks_s - fixed_s) / (2 * tasks) * 1e3:.1f} ms")
    print(
        f"driver, each run: {(runs_s - tasks_s) / tasks**2 * 1e6:.1f} us, {(after - before) / tasks**2:.0f} B"
    )
    store = UrlStore("s3://bkt/costs")
    store.write("object", bytes(8 << 20))
    for size_bytes, count in ((100, 200), (8 << 20, 20)):
        before_s = time.process_time()
        for _ in range(count):
            store.download(store.path("object"), 0, size_bytes, io.BytesIO())
        print(f"worker, a read of {size_bytes:,} B: {(time.process_time() - before_s) / count * 1e3:.1f} ms")


def _file_bytes() -> int:
    fields = dict(line.split(": ") for line in Path("/proc/self/io").read_text().splitlines())
    return int(fields["rchar"]) + int(fields["wchar"])


def _count_socket_bytes() -> Callable[[], int]:
    """Count what Python's sockets send and receive, which `/proc` leaves out."""
    sizes: list[int] = []

    def counting(name: str) -> Callable[..., Any]:
        method = getattr(socket.socket, name)

        def call(self: socket.socket, *arguments: Any) -> Any:
            result = method(self, *arguments)
            moved = arguments[0] if result is None else result
            sizes.append(moved if isinstance(moved, int) else len(moved))
            return result

        return call

    for name in ("send", "sendall", "sendmsg", "recv", "recv_into"):
        setattr(socket.socket, name, counting(name))
    return lambda: sum(sizes)


def rdd(engine: str, megabytes: int) -> bool:
    """Time a word count through ringreduce and on RDDs, in turns, in one running Spark application."""

    def mapper(line: str) -> Iterator[tuple[str, int]]:
        for word in line.split():
            yield word, 1

    def reducer(word: str, counts: Any) -> Iterator[tuple[str, int]]:
        yield word, sum(counts)

    if engine != "spark":
        sys.exit("--rdd needs the engine spark")
    with CLUSTERS[engine]() as cluster, tempfile.TemporaryDirectory() as directory:
        inputs = sample_input("wordcount", megabytes << 20, Path(directory, "in"))

        def ours(output: Path) -> None:
            Job(mapper, reducer, combiner=reducer).run(inputs, output=output, on=cluster.on, history=False)

        def theirs(output: Path) -> None:
            lines = cluster.on.sparkContext.textFile(",".join(Path(path).as_uri() for path in inputs))
            counts = lines.flatMap(mapper).reduceByKey(add, numPartitions=2 * WORKERS)
            counts.map(lambda pair: f"{pair[0]}\t{pair[1]}").saveAsTextFile(output.as_uri())

        seconds: dict[str, list[float]] = {"ringreduce": [], "RDDs": []}
        for number in range(REPEATS):
            for name, count in (("ringreduce", ours), ("RDDs", theirs)):
                started = time.monotonic()
                count(Path(directory, f"{name}-{number}"))
                seconds[name].append(time.monotonic() - started)
        one, other = (
            sorted(b"".join(map(Path.read_bytes, Path(directory).glob(f"{name}-0/part-*"))).split(b"\n"))
            for name in seconds
        )
        assert one == other, "the outputs differ"
    for name, times in seconds.items():
        print(f"{name:10} median {median(times):6.2f} s of {' '.join(f'{one:.2f}' for one in times)}")
    return median(seconds["ringreduce"]) < median(seconds["RDDs"])


CHECKS = {"requests": requests, "driver": driver, "costs": costs, "rdd": rdd}


def main() -> int:
    """Run one measurement; return 1 if it misses its limit."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("engine", choices=CLUSTERS)
    parser.add_argument("check", choices=CHECKS)
    parser.add_argument("size", type=int)
    arguments = parser.parse_args()
    return int(not CHECKS[arguments.check](arguments.engine, arguments.size))


if __name__ == "__main__":
    sys.exit(main())
