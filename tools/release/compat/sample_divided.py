"""Half-done work, as stored since 0.11.0: a divided task, and a join that stores an aggregate's states.

They have a ring of their own, with one peer. Their results show which rows were taken from the stored data.
A job that was divided and has ended leaves its trace.
"""

from __future__ import annotations

import contextlib
import math
import shutil
import threading
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any
from unittest.mock import patch

from mapreduce import read_csv, session
from p2p import LocalSwarm, Swarm
from p2p.client.local_peers import LocalPeers
from tools.release.compat.sample_ranges import TTL_S

FOLDER = "divided"
ROWS = 40
CITIES = ("Lima", "Oslo")
FILES = {
    "all.txt": [str(row) for row in range(ROWS)],
    "most.txt": [str(row) for row in range(ROWS - 1)],
    "cents.csv": ["id,cents", *(f"{row},{row}" for row in range(ROWS))],
    "cities.csv": ["id,city", *(f"{row},{CITIES[row % 2]}" for row in range(ROWS))],
}
LIMIT_S = 60.0

Until = Callable[[Callable[[], object]], None]


def store(source: Path, data: Path, until: Until) -> dict[str, Any]:
    """Run the jobs until they wait, kill their peer, and return what must be found again."""
    functions = import_module("sample_slow_rows")  # beside the script, so that it travels as a file
    directory = data / FOLDER
    directory.mkdir()
    with LocalSwarm(peers=1, slots=3, data=directory) as swarm:
        for name, lines in FILES.items():
            (source / name).write_text("\n".join(lines) + "\n", encoding="ascii")
            swarm.put(source / name, name)
        ended = swarm.submit(functions.job, "ring:most.txt", ttl_s=TTL_S)
        ended.wait(LIMIT_S)
        join = _half_joined(swarm, functions.behind_join, until)
        divided = swarm.submit(functions.job, "ring:all.txt", ttl_s=TTL_S)
        until(lambda: len(_taped_rows(divided)) >= ROWS // 2)
        taped = _taped_rows(divided)
        until(lambda: _taped_rows(divided) != taped)  # the commit of the earlier tapes has then ended
        traced = _taped_rows(ended)
        shutil.copytree(swarm.keys_directory, directory / "keys")
        swarm.kill(swarm.local.peers[0].id)
    if not traced:
        raise RuntimeError("the job that has ended was not divided")
    return {"job": divided.id, "taped": taped, "ended": ended.id, "traced": len(traced), "join": join}


def missing(data: Path, noted: dict[str, Any]) -> list[str]:
    """Let the jobs end, and return what they have lost."""
    directory = data / FOLDER
    keys = directory / "keys"
    with LocalPeers(data=directory, options=["--keys", str(keys), "--slots", "1"]) as peers:
        (peer,) = peers.start(1)
        with Swarm([peer.address], keys=keys) as swarm:
            result = swarm.job(noted["job"]).result(LIMIT_S)
            pairs = list(result)
            counted = result.counters["rows"]
            traced = _taped_rows(swarm.job(noted["ended"]))
            cities = list(swarm.job(noted["join"]).result(LIMIT_S))
    squares = [(row, square) for row, (square, _) in pairs]
    replayed = {row for row, (_, is_recorded) in pairs if is_recorded}
    totals = {city: math.fsum(row / 100 for row in range(at, ROWS, 2)) for at, city in enumerate(CITIES)}
    is_found = {
        "the result of a divided task": squares == [(row, row * row) for row in range(ROWS)],
        "the counter of a divided task": counted == ROWS,
        "the tapes of a divided task": replayed >= set(noted["taped"]),
        "the trace of a divided task": len(traced) == noted["traced"],
        "the sums behind a join": {city: total for city, (total, _) in cities} == totals,
        "the states behind a join": any(recorded for _, (_, recorded) in cities),
    }
    return [name for name in is_found if not is_found[name]]


def _taped_rows(handle: Any) -> list[int]:
    attempts = handle.trace().attempts
    return sorted(row for one in attempts if one.state == "divided" for row in range(*one.rows))


def _half_joined(swarm: Any, function: Callable[[Any], Any], until: Until) -> str:
    """Start the join, and return its job once one of its two reduce tasks is done."""
    cents = read_csv("ring:cents.csv", columns=["id", "cents"], types={"id": int, "cents": int})
    cities = read_csv("ring:cities.csv", columns=["id", "city"], types={"id": int, "city": str})
    rows = cents.join(cities, on="id", partitions=2).map(function)
    sums = rows.aggregate({"total": ("sum", "price"), "recorded": ("sum", "recorded")}, by="city")

    def run() -> None:
        with contextlib.suppress(Exception), session(on=swarm, ttl_s=TTL_S, on_message=lambda _: None):
            sums.collect()

    known = {row.job for row in swarm.jobs()}
    # The planner leaves a function that can wait in a step of its own.
    with patch("mapreduce.interfaces.datasets.rules.fused_functions.has_plain_functions", return_value=True):
        threading.Thread(target=run, daemon=True).start()
        until(lambda: {row.job for row in swarm.jobs()} - known)
    (job,) = {row.job for row in swarm.jobs()} - known
    handle = swarm.job(job)
    until(lambda: [stage.done for stage in handle.status().stages[1:2]] == [1])
    return str(job)
