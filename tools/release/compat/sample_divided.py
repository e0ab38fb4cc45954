"""The trace of a job whose task was divided. It has a ring of its own, with one peer."""

from __future__ import annotations

import shutil
from importlib import import_module
from pathlib import Path
from typing import Any

from p2p import LocalSwarm, Swarm
from tools.release.compat.opening import single_peer
from tools.release.compat.sample_ranges import TTL_S

FOLDER = "divided"
ROWS = 40
LIMIT_S = 60.0


def store(source: Path, data: Path) -> dict[str, Any]:
    """Run the job, kill its peer, and return what must be found again."""
    job = import_module("sample_slow_rows").job  # beside the script, so that it travels as a file
    directory = data / FOLDER
    directory.mkdir()
    (source / "rows.txt").write_text("".join(f"{row}\n" for row in range(ROWS)), encoding="ascii")
    with LocalSwarm(peers=1, slots=3, data=directory) as swarm:
        swarm.put(source / "rows.txt", "rows.txt")
        ended = swarm.submit(job, "ring:rows.txt", ttl_s=TTL_S)
        ended.wait(LIMIT_S)
        traced = _divided_rows(ended)
        shutil.copytree(swarm.keys_directory, directory / "keys")
        swarm.kill(swarm.local.peers[0].id)
    if not traced:
        raise RuntimeError("the job was not divided")
    return {"ended": ended.id, "traced": traced}


def missing(data: Path, noted: dict[str, Any]) -> list[str]:
    """Return what the ring has lost. The samples before 0.15.0 also have two unfinished jobs."""
    directory = data / FOLDER
    keys = directory / "keys"
    with single_peer(directory, keys) as peer, Swarm([peer.address], keys=keys) as swarm:
        found = [job for name in ("job", "join") if name in noted for job in peer.not_failed(noted[name])]
        if _divided_rows(swarm.job(noted["ended"])) != noted["traced"]:
            found.append("the trace of a divided task")
    return found


def _divided_rows(handle: Any) -> int:
    return sum(len(range(*one.rows)) for one in handle.trace().attempts if one.state == "divided")
