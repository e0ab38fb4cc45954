"""Counts the requests of jobs on SeaweedFS, and runs jobs through a minute of "503 Slow Down" in each stage.

It needs `weed` on the PATH, s3fs, pyarrow and Dask. The exit code is 1 if a case goes wrong.
"""

from __future__ import annotations

import argparse
import gzip
import io
import os
import socket
import subprocess
import sys
import tempfile
import time
import zipfile
from collections import Counter
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import fsspec
import pyarrow as pa
import pyarrow.parquet as pq

from tools.checks.stores.proxy import proxy
from tools.checks.stores.seaweed import client_variables, seaweed

OUTAGE_S = 60.0
CASE_LIMIT_S = 400.0
OLD_OUTPUT = {"part-00000": b"old\n", "_SUCCESS": b""}
SCRIPT = """import ringreduce as rr

def on_dask():
    from distributed import Client
    on_loopback = dict(host="127.0.0.1", dashboard_address="127.0.0.1:0")
    with Client(n_workers=1, threads_per_worker=2, **on_loopback) as client:
        job = rr.Job(lambda line: [(line, 1)], lambda word, ones: [(word, sum(ones))])
        return dict(job.run("s3://bkt/text/", on=client, temp_dir=OUT + "/_shuffle"))["word"]

def copy(source="s3://bkt/text/", target=None):
    rr.read(source).write(target or OUT, overwrite=True)
    return rr.read(OUT).count()

OUT = {out!r}
if __name__ == "__main__":
    try:
        with rr.session({session}):
            print({call})
    except rr.JobError as error:
        raise SystemExit(str(error))
"""
TEXT = "rr.read('s3://bkt/text/').count()"
DAY = "rr.read_parquet('s3://bkt/{}/', where=[('day', '==', 7)], trust_folders=True).count()"


@dataclass(frozen=True)
class Case:
    """An expression in `SCRIPT`, and its value; None if it must fail. `busy_at` is `at` of `Proxy.fail`."""

    call: str
    answer: int | None
    busy_at: str = ""
    variables: Mapping[str, str] = field(default_factory=dict)


CASES = {
    "count-day": Case(DAY.format("year"), 100),
    "count-small": Case("rr.read('s3://bkt/small/').count()", 1100),
    "wrong-key": Case("copy()", None, variables={"AWS_SECRET_ACCESS_KEY": "wrong"}),
    "wrong-output-key": Case("copy('main.py')", None, variables={"AWS_SECRET_ACCESS_KEY": "wrong"}),
    "wrong-bucket": Case("copy('s3://missing/text/')", None),
    "wrong-output-bucket": Case("copy(target='s3://missing/out')", None),
    "wrong-endpoint": Case("copy()", None, variables={"AWS_ENDPOINT_URL": "http://{closed}"}),
    "wrong-input-endpoint": Case(DAY.format("days"), None, variables={"AWS_ENDPOINT_URL": "http://{closed}"}),
    "wrong-input-key": Case(TEXT, None, variables={"AWS_SECRET_ACCESS_KEY": "wrong"}),
    "busy-listing": Case(TEXT, 3000, "LIST"),
    "busy-planning": Case(DAY.format("days"), 100, "GET /bkt/days/"),
    "busy-vetting": Case(TEXT, 3000, "/text/0"),
    "busy-text": Case(TEXT, 3000, "GET /bkt/text/1"),
    "busy-parquet": Case(DAY.format("year"), 100, "GET /bkt/year/day=7/"),
    "busy-zip": Case("rr.read('zip://*::s3://bkt/text.zip').count()", 3000, "GET then " * 11 + "GET"),
    "busy-probing": Case("copy()", 3000, "PUT .*/_temporary.*/"),
    "busy-writing": Case("copy()", 3000, "GET /bkt/text/ then PUT"),
    "busy-publishing": Case("copy()", 3000, "COPY .*/part-00001"),
    "busy-removing": Case("copy()", 3000, "(PUT|COPY) .*/_SUCCESS then DELETE"),
    "dask-upload": Case("on_dask()", 3000, "PUT .*/output-"),
    "dask-download": Case("on_dask()", 3000, "GET .*/output-"),
    "dask-removing": Case("on_dask()", 3000, "DELETE .*heartbeat"),
}


def inputs() -> dict[str, bytes]:
    """Return the objects that the cases read."""
    text = {f"bkt/text/{number}": b"word\n" * 1000 for number in range(3)}
    pq.write_table(pa.table({"amount": range(100)}), table := io.BytesIO())
    with zipfile.ZipFile(packed := io.BytesIO(), "w") as archive:
        for number, data in enumerate(text.values()):
            archive.writestr(f"{number}.txt", data)
    return {
        **text,
        "bkt/text.zip": packed.getvalue(),
        **{f"bkt/year/day={day}/data.parquet": table.getvalue() for day in range(365)},
        **{f"bkt/days/day={day}/data.parquet": table.getvalue() for day in (6, 7)},
        **{f"bkt/small/{number}.gz": gzip.compress(b"%d\n" % number) for number in range(1100)},
    }


@contextmanager
def _peer(directory: str, variables: Mapping[str, str]) -> Iterator[str]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    command = [sys.executable, "-m", "ringreduce", "peer", "--listen", address, "--slots=2", "--data=.peer"]
    with subprocess.Popen(
        command, cwd=directory, env=variables, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    ) as peer:
        try:
            assert peer.stdout is not None
            peer.stdout.readline()
            yield address
        finally:
            peer.terminate()


def check(name: str, store_port: int, system: Any, *, on_ring: bool) -> bool:
    """Run a case behind a proxy of its own, print what happened, and return whether that is right."""
    case = CASES[name]
    out = f"bkt/out/{name}"
    old = {f"{out}/{part}": data for part, data in OLD_OUTPUT.items()}
    system.pipe(old)
    with proxy(store_port) as front, tempfile.TemporaryDirectory() as directory, socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        closed = f"127.0.0.1:{deaf.getsockname()[1]}"
        variables = {key: value for key, value in os.environ.items() if not key.startswith("RINGREDUCE_")}
        variables |= client_variables(front.url)
        variables |= {key: value.format(closed=closed) for key, value in case.variables.items()}
        with _peer(directory, variables) if on_ring else nullcontext("") as address:
            session = "'ring'" if on_ring else "workers=2"
            variables |= {"RINGREDUCE_PEER": address} if on_ring else {}
            Path(directory, "main.py").write_text(
                SCRIPT.format(out=f"s3://{out}", session=session, call=case.call)
            )
            if case.busy_at:
                front.fail(OUTAGE_S, case.busy_at)
            started_at = time.monotonic()
            done = subprocess.run(
                [sys.executable, "main.py"],
                cwd=directory,
                env=variables,
                capture_output=True,
                text=True,
                timeout=CASE_LIMIT_S,
                check=False,
            )
            took_s = time.monotonic() - started_at
    counts = sum(front.counts.values(), Counter[str]())
    stored = system.find(out)
    left = [path for path in stored if "/_" in path.removesuffix("/_SUCCESS")]
    if case.answer is None:
        is_right = done.returncode != 0 and done.stderr.count("\n") == 1 and system.cat(stored) == old
    else:
        is_right = done.returncode == 0 and done.stdout == f"{case.answer}\n" and not left
    if case.busy_at:
        is_right = is_right and counts["refused"] > 0 and "is busy" in done.stderr
    verdict = "right" if is_right else f"WRONG (printed {done.stdout!r}, left {left})"
    print(
        f"{name}: {verdict}, {took_s:.0f} s, {len(front.requests)} requests {dict(counts)}\n{done.stderr}",
        flush=True,
    )
    return is_right


def main() -> None:
    """Run the cases that the command line names."""
    parser = argparse.ArgumentParser(prog="python -m tools.checks.stores.requests", description=__doc__)
    parser.add_argument("cases", nargs="*", default=[""], help=f"beginnings of: {', '.join(CASES)}")
    parser.add_argument("--ring", action="store_true", help="give each case a peer")
    parser.add_argument("--at-once", type=int, default=12, help="how many cases run side by side")
    arguments = parser.parse_args()
    names = [name for name in CASES if name.startswith(tuple(arguments.cases))]
    with seaweed() as port, ThreadPoolExecutor(arguments.at_once) as threads:
        os.environ.update(client_variables(f"http://127.0.0.1:{port}"))
        system = fsspec.filesystem("s3", use_listings_cache=False)
        system.pipe(inputs(), batch_size=8)
        verdicts = list(threads.map(lambda name: check(name, port, system, on_ring=arguments.ring), names))
    sys.exit(0 if verdicts and all(verdicts) else 1)


if __name__ == "__main__":
    main()
