"""What peers store since release 0.8.0: results whose parts are made of ranges, and a fused join.

`sample_peers.py` calls this for a release that has them. A run without a ring says what they must hold.
"""

from __future__ import annotations

import contextlib
import gzip
import os
import tempfile
import threading
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any
from unittest.mock import patch

TABLES = {
    "orders.csv": "customer,item\n1,tea\n2,ink\n1,jam\n3,oil\n",
    "customers.csv": "customer,city\n1,Oslo\n2,Lima\n",
}
TTL_S = 30 * 24 * 3600.0


def store(swarm: Any, source: Path) -> dict[str, list[str]]:
    """Put the join's tables, and finish two jobs; return the text of each part, by job."""
    from mapreduce import items, read

    rows = import_module("sample_rows")  # beside the script, so that it travels as a file
    for name, text in TABLES.items():
        (source / name).write_text(text, encoding="ascii")
        swarm.put(source / name, name)
    for name, count in ("a", 3), ("b", 2):  # a compressed file is one split, so only slices fill the slots
        text = "".join(f"{name} {number}\n" for number in range(count))
        (source / f"{name}.gz").write_bytes(gzip.compress(text.encode()))
    key_ranges = items(range(3)).flat_map(rows.padded).group(rows.firsts)
    slices = read(str(source / "*.gz")).map(rows.shouted)
    return {_finished(swarm, dataset): _parts_here(dataset) for dataset in (key_ranges, slices)}


def begin_join(swarm: Any, source: Path) -> list[str]:
    """Start the join, which waits if all slots are taken; return its lines, sorted."""
    from mapreduce import session

    def run() -> None:
        with contextlib.suppress(Exception), session(on=swarm, ttl_s=TTL_S, on_message=lambda _: None):
            _join("ring:").write(source / "joined")

    lines = sorted("".join(_parts_here(_join(f"{source}/"))).splitlines())
    threading.Thread(target=run, daemon=True).start()
    return lines


def parts_in(directory: Path) -> list[str]:
    """Return the text of each part of an output."""
    return [path.read_text("ascii") for path in sorted(directory.glob("part-*"))]


def _join(prefix: str) -> Any:
    from mapreduce import read_csv

    orders, customers = (  # with declared columns, no job has to sample the files first
        read_csv(prefix + name, columns=["customer", column], types={"customer": int, column: str})
        for name, column in zip(TABLES, ("item", "city"), strict=True)
    )
    return orders.join(customers, on="customer", partitions=2)


def _parts_here(dataset: Any) -> list[str]:
    from mapreduce import session

    with (
        tempfile.TemporaryDirectory() as directory,
        session(on="local", workers=1, on_message=lambda _: None),
    ):
        dataset.write(Path(directory, "out"))
        return parts_in(Path(directory, "out"))


@contextlib.contextmanager
def lasting_session(swarm: Any, **settings: Any) -> Iterator[None]:
    """Run datasets on the ring, and let their results stay there."""
    from mapreduce import session
    from p2p.client.sending.submission import submit_job

    def lasting(client: Any, job: Any, inputs: Any, options: Any, *more: Any, **named: Any) -> Any:
        """No argument of a session keeps a result for more than an hour, and samples are opened later."""
        return submit_job(client, job, inputs, options | {"ttl_s": TTL_S}, *more, **named)

    with (
        patch.dict(os.environ, RINGREDUCE_KEEP_RESULTS="1"),
        patch("p2p.client.swarm.submit_job", lasting),
        session(on=swarm, ttl_s=TTL_S, on_message=lambda _: None, **settings),
    ):
        yield


def _finished(swarm: Any, dataset: Any) -> str:
    """Write a dataset, and return its job, whose result stays on the ring."""
    known = {row.job for row in swarm.jobs()}
    with tempfile.TemporaryDirectory() as directory, lasting_session(swarm):
        dataset.write(Path(directory, "out"))
        parts = len(parts_in(Path(directory, "out")))
    (job,) = {row.job for row in swarm.jobs()} - known
    with swarm.job(job) as handle:
        stages = handle.status().stages
    if stages[-1].done <= parts:
        raise RuntimeError(f"no part of the sample is made of ranges: {stages}")
    return str(job)
