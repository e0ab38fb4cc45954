"""Drops all packets to a real S3 server at ten moments of a replacement, and looks at the outputs later.

It needs root, `nft` and `weed`, and runs in a network namespace of its own. Each moment has its own job,
output and port, and all run at once. TCP delivers requests that have timed out when the packets flow again.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import fsspec

from mapreduce.engines.local.run import run
from tools.checks.stores.proxy import proxy
from tools.checks.stores.seaweed import client_variables, seaweed

MODULE = "tools.checks.stores.outages"
# The outage begins just before the first request that matches.
MOMENTS = (
    r"put_object .*/_temporary$",
    r"delete_object .*/probe",
    r"put_object .*/file-",
    r"put_object .*/_temporary\.publishing",
    r"delete_object .*/_SUCCESS",
    r"delete_object .*/part-",
    r"copy_object .*/part-",
    r"put_object .*/_SUCCESS",
    r"delete_object .*/_temporary\.publishing",
    r"delete_object .*/_temporary$",
)
OLD_PARTS = 6
NEW_PARTS = 4


def replace_output(number: int, outage_s: float) -> None:
    """Add 1 to each value of an output, in place, with an outage at one of the moments."""
    import ringreduce as rr

    port = os.environ["AWS_ENDPOINT_URL"].rpartition(":")[2]
    rules = f"chain c {{ type filter hook input priority 0; tcp dport {port} drop; }}"
    repair = threading.Timer(outage_s, subprocess.check_call, [["nft", f"delete table ip t{port}"]])
    kind = fsspec.get_filesystem_class("s3")
    call: Callable[..., Any] = kind._call_s3

    async def cutting(system: Any, method: str, *arguments: Any, **options: Any) -> Any:
        if repair.ident is None and re.match(MOMENTS[number], f"{method} {options.get('Key')}"):
            subprocess.check_call(["nft", f"table ip t{port} {{ {rules}; }}"])
            repair.start()
        return await call(system, method, *arguments, **options)

    kind._call_s3 = cutting
    url = f"s3://bkt/{number}"
    job = rr.Job(
        lambda key, n: [(key, n + 1)], lambda key, ns: [(key, sum(ns))], reader=rr.Pairs(format="text")
    )
    run(job, [url], output=url, overwrite=True, partitions=NEW_PARTS, inline=True)
    repair.join()  # raises if the moment never came


def trial(arguments: argparse.Namespace, port: int, stack: ExitStack) -> bool:
    """Run all jobs, wait, and print a line for each output. Return whether all are whole."""
    os.environ.update(client_variables(f"http://127.0.0.1:{port}"))
    store = fsspec.filesystem("s3", use_listings_cache=False)
    if arguments.read_timeout:
        os.environ["FSSPEC_S3"] = json.dumps({"config_kwargs": {"read_timeout": arguments.read_timeout}})
    jobs = []
    for number in range(len(MOMENTS)):
        old = {f"bkt/{number}/part-{part:05}": b"k%d\t100\n" % part for part in range(OLD_PARTS)}
        store.pipe(old | {f"bkt/{number}/_SUCCESS": b""})
        variables = os.environ | client_variables(stack.enter_context(proxy(port, "127.0.0.1", 0)).url)
        command = [sys.executable, "-m", MODULE, *sys.argv[1:], f"--moment={number}"]
        jobs.append(subprocess.Popen(command, env=variables))
    codes = [job.wait() for job in jobs]
    print(f"exit codes: {codes}; waiting {arguments.wait:.0f} s", flush=True)
    time.sleep(arguments.wait)
    are_whole = not any(codes)
    for number, moment in enumerate(MOMENTS):
        names = [path.split("/", 2)[2] for path in store.find(f"bkt/{number}/")]
        parts = [name for name in names if name.startswith("part-")]
        rows = sorted(row for name in parts for row in store.cat_file(f"bkt/{number}/{name}").splitlines())
        is_right = len(parts) == NEW_PARTS and rows == [b"k%d\t101" % part for part in range(OLD_PARTS)]
        print(f"{moment:42} rows {'right' if is_right else 'WRONG'}, beside {sorted({*names} - {*parts})}")
        are_whole &= is_right and "_SUCCESS" in names
    return are_whole


def main() -> None:
    """Exit with 1 unless every job succeeds, and every output has its rows and `_SUCCESS`."""
    parser = argparse.ArgumentParser(prog=f"python -m {MODULE}", description=__doc__)
    parser.add_argument("--outage", type=float, default=20.0, help="seconds without packets")
    parser.add_argument("--wait", type=float, default=300.0, help="seconds until the outputs are read")
    parser.add_argument("--read-timeout", type=float, help="seconds after which s3fs repeats a request")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--moment", type=int, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not arguments.inside:
        os.execvp("unshare", ["unshare", "--net", sys.executable, "-m", MODULE, *sys.argv[1:], "--inside"])
    if arguments.moment is not None:
        replace_output(arguments.moment, arguments.outage)
        return
    subprocess.check_call(["ip", "link", "set", "lo", "up"])
    with seaweed() as port, ExitStack() as stack:
        sys.exit(not trial(arguments, port, stack))


if __name__ == "__main__":
    main()
