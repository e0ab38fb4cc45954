"""What is stored since 0.14.0: sentinels, an unseen failure, and a cache's notes.

`python tools/release/compat/sample_fallbacks.py DIRECTORY` stores them in `fallbacks.tar.gz`, with the script
that has made them and `sample_values`.
"""

from __future__ import annotations

import json
import operator
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

from mapreduce import Job
from mapreduce.engines.protocol.outcome import JobStatus
from p2p import LocalSwarm, Swarm
from tools.release.compat import sample_values
from tools.release.compat.opening import archive, single_peer
from tools.release.compat.sample_formats import absent_formats_of_0_14
from tools.release.compat.sample_peers import LIMIT_S, until
from tools.release.compat.sample_skipped_rows import RECORDING_VARIABLE

ARCHIVE = "fallbacks.tar.gz"
SCRIPT = "sample_skipped_rows.py"
CITIES = "id,city\n1,Oslo\n2,Bern\n3,Riga\n4,Rome\n"


def write(directory: Path) -> None:
    """Write the archive."""
    with tempfile.TemporaryDirectory(prefix="samples-") as name:
        top = Path(name)
        os.environ[RECORDING_VARIABLE] = name  # tasks see it
        shutil.copy(Path(__file__).with_name(SCRIPT), top)
        (top / "cities.csv").write_text(CITIES, encoding="ascii")
        for rows in ("trial", "all"):
            _run_script(top, rows, "old")
        sample_values.store(top)
        noted = {"recorded_at_s": int(time.time()), "failed": _store_ring(top)}
        (top / "samples.json").write_text(json.dumps(noted), encoding="ascii")
        if absent := absent_formats_of_0_14(top):
            raise RuntimeError(f"the samples lack {'; '.join(absent)}")
        directory.mkdir(exist_ok=True)
        with tarfile.open(directory / ARCHIVE, "w:gz") as tar:
            tar.add(top, ".")


def unpack(samples: Path, top: Path) -> None:
    """Make the script, its `.ringreduce`, the folders `ring` and `values`, and `samples.json` in a folder."""
    with archive(samples / ARCHIVE) as tar:
        tar.extractall(top)


def missing_here(top: Path) -> list[str]:
    """Run the script with two values of its variable, and return what its cache has lost."""
    same = _run_script(top, "all", "old")
    changed = _run_script(top, "all", "new")
    label = ["old", True]
    is_found = {
        "cached results with a sentinel": json.loads(same.stdout) == [label, "skipped", label, label],
        "the note of a variable": "SAMPLE_MODEL" in changed.stderr and "SAMPLE_MODEL" not in same.stderr,
    }
    return [name for name in is_found if not is_found[name]]


def missing_on_ring(top: Path) -> list[str]:
    """List the jobs, and return what is wrong. The samples of 0.14.0 also have two unfinished jobs."""
    noted = json.loads((top / "samples.json").read_text())
    with single_peer(top / "ring", top / "keys") as peer, Swarm([peer.address], keys=peer.keys) as swarm:
        listed = {row.job: row.state for row in swarm.jobs()}
        found = peer.not_failed(*[noted[name] for name in ("shuffled", "dealt") if name in noted])
    return found if listed.get(noted["failed"]) is JobStatus.FAILED else [*found, "an unseen failure"]


def _run_script(top: Path, rows: str, model: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, SCRIPT, rows]
    variables = {**os.environ, "SAMPLE_MODEL": model}
    return subprocess.run(
        command, cwd=top, env=variables, capture_output=True, text=True, timeout=LIMIT_S, check=True
    )


def _store_ring(top: Path) -> str:
    """Return the id of the failed job."""
    ring = top / "ring"
    ring.mkdir()
    with LocalSwarm(peers=1, slots=4, data=ring) as swarm:
        (peer,) = swarm.local.peers
        shutil.copytree(swarm.keys_directory, top / "keys")
        swarm.put(top / "cities.csv", "cities.csv")
        job = swarm.submit(Job(operator.neg, max_attempts=1), "ring:cities.csv").id
        until(lambda: any(ring.rglob("*.unseen")))
        swarm.kill(peer.id)
    shutil.rmtree(ring / "peer-0/jobs")
    return job


if __name__ == "__main__":
    write(Path(sys.argv[1]))
