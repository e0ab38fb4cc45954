"""Results whose parts are made of ranges. A run without a ring says what they must hold."""

from __future__ import annotations

import contextlib
import gzip
import os
import tempfile
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any
from unittest.mock import patch

TTL_S = 30 * 24 * 3600.0


def store(swarm: Any, source: Path) -> dict[str, list[str]]:
    """Finish two jobs; return the text of each part, by job."""
    from mapreduce import items, read

    rows = import_module("sample_rows")  # beside the script, so that it travels as a file
    for name, count in ("a", 3), ("b", 2):  # a compressed file is one split, so only slices fill the slots
        text = "".join(f"{name} {number}\n" for number in range(count))
        (source / f"{name}.gz").write_bytes(gzip.compress(text.encode()))
    key_ranges = items(range(3)).flat_map(rows.padded).group(rows.firsts)
    slices = read(str(source / "*.gz")).map(rows.shouted)
    return {_finished(swarm, dataset): _parts_here(dataset) for dataset in (key_ranges, slices)}


def parts_in(directory: Path) -> list[str]:
    """Return the text of each part of an output."""
    return [path.read_text("ascii") for path in sorted(directory.glob("part-*"))]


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
