"""What is stored since 0.14.0: CSV rows and sentinels, a fallback, an unseen failure, and a cache's notes.

`python tools/release/compat/sample_fallbacks.py DIRECTORY` stores them in `fallbacks.tar.gz`, with the script
that has made them and `sample_values`. The ring's only peer is killed while two jobs with a fallback run.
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
from typing import Any

sys.path.append(str(Path(__file__).parents[3]))  # behind the release at hand

import msgspec

from mapreduce import Job
from mapreduce.engines.protocol.outcome import JobStatus
from p2p import LocalSwarm, Swarm
from p2p.client.local_peers import LocalPeers
from p2p.messages.specs import pack_spec, unpack_spec
from tools.release.compat import sample_values
from tools.release.compat.sample_formats import absent_formats_of_0_14, specs_in
from tools.release.compat.sample_peers import LIMIT_S, until
from tools.release.compat.sample_ranges import parts_in
from tools.release.compat.sample_skipped_rows import RECORDING_VARIABLE, RING_JOBS

ARCHIVE = "fallbacks.tar.gz"
SCRIPT = "sample_skipped_rows.py"
CITIES = "id,city\n1,Oslo\n2,Bern\n3,Riga\n4,Rome\n"
DESCRIBED = ["Row:Oslo", "skipped", "Row:Riga", "fallback"]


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
        noted = {"recorded_at_s": int(time.time()), **_store_ring(top)}
        _store_merging_spec(top, noted["shuffled"])
        (top / "samples.json").write_text(json.dumps(noted), encoding="ascii")
        if absent := absent_formats_of_0_14(top):
            raise RuntimeError(f"the samples lack {'; '.join(absent)}")
        directory.mkdir(exist_ok=True)
        with tarfile.open(directory / ARCHIVE, "w:gz") as tar:
            tar.add(top, ".")


def unpack(samples: Path, top: Path) -> None:
    """Make the script, its `.ringreduce`, the folders `ring` and `values`, and `samples.json` in a folder."""
    with tarfile.open(samples / ARCHIVE) as tar:
        tar.extraction_filter = getattr(tarfile, "data_filter", None)  # Python has none before 3.11.4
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
    """Let the jobs end, list the jobs, and return what is wrong."""
    noted = json.loads((top / "samples.json").read_text())
    keys = top / "keys"
    with LocalPeers(data=top / "ring", options=["--keys", str(keys), "--slots", "1"]) as peers:
        (peer,) = peers.start(1)
        with Swarm([peer.address], keys=keys) as swarm:
            listed = {row.job: row.state for row in swarm.jobs()}
            is_found = {"an unseen failure": listed.get(noted["failed"]) is JobStatus.FAILED}
            for name in RING_JOBS:
                swarm.job(noted[name]).wait(LIMIT_S)
                words = ["result", noted[name], "-o", name, "--peer", peer.address, "--keys", str(keys)]
                subprocess.run([sys.executable, "-m", "p2p", *words], cwd=top, timeout=LIMIT_S, check=True)
                is_found[f"{name} rows"] = "".join(parts_in(top / name)).split() == DESCRIBED
    return [name for name in is_found if not is_found[name]]


def _run_script(top: Path, rows: str, model: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, SCRIPT, rows]
    variables = {**os.environ, "SAMPLE_MODEL": model}
    return subprocess.run(
        command, cwd=top, env=variables, capture_output=True, text=True, timeout=LIMIT_S, check=True
    )


def _store_ring(top: Path) -> dict[str, Any]:
    """Return the ids of the failed job and the unfinished ones."""
    ring = top / "ring"
    ring.mkdir()
    with LocalSwarm(peers=1, slots=4, data=ring) as swarm:
        (peer,) = swarm.local.peers
        shutil.copytree(swarm.keys_directory, top / "keys")
        swarm.put(top / "cities.csv", "cities.csv")
        jobs = {"failed": swarm.submit(Job(operator.neg, max_attempts=1), "ring:cities.csv").id}
        until(lambda: any(ring.rglob("*.unseen")))
        variables = {**os.environ, "RINGREDUCE_PEER": peer.address, "RINGREDUCE_KEYS": str(top / "keys")}
        for name in RING_JOBS:
            with subprocess.Popen([sys.executable, SCRIPT, name], cwd=top, env=variables) as client:
                try:
                    until((top / "waiting").exists)
                finally:
                    client.kill()
            (top / "waiting").unlink()
            running = {row.job for row in swarm.jobs() if row.state is JobStatus.RUNNING}
            (jobs[name],) = running.difference(jobs.values())
        swarm.kill(peer.id)
    shutil.rmtree(ring / "peer-0/jobs")
    return jobs


def _store_merging_spec(top: Path, job: str) -> None:
    """Store a job's spec as if its steps might merge. The planner sets that only in a join of many MiB."""
    spec = unpack_spec(next(specs_in(top, job)))
    steps = tuple(msgspec.structs.replace(step, may_merge=True) for step in spec.plan.steps)
    plan = msgspec.structs.replace(spec.plan, steps=steps)
    (top / "values/spec").write_bytes(pack_spec(msgspec.structs.replace(spec, plan=plan)))


if __name__ == "__main__":
    write(Path(sys.argv[1]))
