"""Start peers on a copy of stored data, and look whether all of it is there.

The copy holds the data of three peers, their keys, and `samples.json`, which says what must be found. A job
that an earlier release has left unfinished must fail, and say why.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tarfile
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from membership.features import LEVEL
from p2p import Swarm
from p2p.client.local_peers import LocalPeers

LIMIT_S = 60.0
CLOCK = Path(__file__).with_name("clock")


@contextmanager
def archive(path: Path) -> Iterator[tarfile.TarFile]:
    """Open an archive of samples for extracting."""
    with tarfile.open(path) as tar:
        tar.extraction_filter = getattr(tarfile, "data_filter", None)  # Python has none before 3.11.4
        yield tar


def unpack(samples: Path, directory: Path) -> None:
    """Copy the samples of a release, `tests/stored/RELEASE`, to where peers may work on them."""
    from tools.release.compat import sample_detached

    with archive(samples / "peers.tar.gz") as tar:
        tar.extractall(directory)
    (directory / "samples.json").write_bytes((samples / "samples.json").read_bytes())
    sample_detached.rewrite_paths(directory, sample_detached.PLACEHOLDER, str(directory.resolve()))


def environment(directory: Path, *path: Path) -> dict[str, str]:
    """Return variables by which Python finds the code in `path`, at a time soon after the recording."""
    noted = json.loads((directory / "samples.json").read_text())
    return {
        "PYTHONPATH": os.pathsep.join(map(str, (CLOCK, *path))),
        "PYTHONSAFEPATH": "1",  # or `python -m` would prefer the code in the current directory
        "RINGREDUCE_CLOCK_OFFSET_S": str(noted["recorded_at_s"] + 3_600 - time.time()),
    }


def words_of(*texts: str) -> dict[str, int]:
    """Return the result of the samples' job."""
    return dict(Counter(word for text in texts for word in text.split()))


def names_of_users(swarm: Any) -> list[str]:
    """Return the names on a ring, without those that it keeps for itself."""
    return [row.name for row in swarm.ls() if not row.name.startswith((".inputs/", ".launches/"))]


class Peer(NamedTuple):
    """A running peer of the samples, and the folder of its keys."""

    address: str
    keys: Path

    def not_failed(self, *jobs: str) -> list[str]:
        """Attach to unfinished jobs of an earlier release, and return those that do not fail for that."""
        found = []
        for job in jobs:
            words = ["attach", job, "--peer", self.address, "--keys", str(self.keys)]
            command = [sys.executable, "-m", "p2p", *words]
            done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S, check=False)
            if done.returncode != 1 or "an earlier release of ringreduce submitted" not in done.stderr:
                found.append(f"the failure of job {job}: exit code {done.returncode}, {done.stderr}")
        return found


@contextmanager
def single_peer(data: Path, keys: Path) -> Iterator[Peer]:
    """Start the only peer of a ring on its stored data."""
    with LocalPeers(data=data, options=["--keys", str(keys), "--slots", "1"]) as peers:
        (peer,) = peers.start(1)
        yield Peer(peer.address, keys)


def is_of_earlier_level(noted: dict[str, Any]) -> bool:
    """Return whether the unfinished jobs of some samples must fail. Those before 0.15.0 note no level."""
    return bool(noted.get("level", 0) < LEVEL)


def missing(directory: Path) -> list[str]:
    """Start peers on a directory, which they change; return what is missing of what `samples.json` names."""
    found: list[str] = []
    noted = json.loads((directory / "samples.json").read_text())
    keys = directory / "keys"
    with LocalPeers(data=directory, options=["--keys", str(keys), "--slots", "1"]) as peers:
        started = peers.start(len(noted["nodes"]))
        if [peer.id for peer in started] != noted["nodes"]:
            found.append("the peers' names")
        with Swarm([peer.address for peer in started], keys=keys) as swarm:
            if set(names_of_users(swarm)) != set(noted["files"]):
                found.append("the list of files")
            found += [
                f"file {name}" for name, text in noted["files"].items() if swarm.get(name) != text.encode()
            ]
            found += _missing_of_jobs(swarm, noted, Peer(started[0].address, keys))
            if "kept" in noted:
                found += _missing_of_datasets(directory, noted, started[0].address)
            if "launch" in noted:
                from tools.release.compat.sample_launch import Launches

                if not Launches(started[0].address, keys).has_checkpoint(noted["launch"]):
                    found.append("the saved files of a launch")
            if "parts" in noted:
                found += _missing_parts(swarm, noted, started[0].address, directory)
            if "detached" in noted:
                from tools.release.compat import sample_detached

                found += sample_detached.missing(directory, started[0].address, noted["detached"])
            if "hints" in noted:
                from tools.release.compat import sample_hints

                found += sample_hints.missing(directory / noted["hints"])
            if "folders" in noted:
                from tools.release.compat import sample_folders

                found += sample_folders.missing(noted["folders"], started[0].address, keys)
            if "divided" in noted:
                found += _missing_since_0_11(swarm, noted, directory)
    if "sort" in noted:  # its ring has a vote with pages, and a segment with a hole
        with single_peer(directory / "sort", directory / "sort/keys") as peer:
            found += peer.not_failed(noted["sort"])
    return found


def _missing_of_jobs(swarm: Any, noted: dict[str, Any], peer: Peer) -> list[str]:
    results = noted["jobs"]
    finished, *unfinished = results
    if "join" in noted:
        unfinished.append(noted["join"]["job"])
    failing = unfinished if is_of_earlier_level(noted) else []
    ending = [finished] if failing else [finished, *unfinished]
    wrong = [job for job in ending if dict(swarm.job(job).result(LIMIT_S)) != results[job]]
    return [f"the result of job {job}" for job in wrong] + peer.not_failed(*failing)


def _missing_since_0_11(swarm: Any, noted: dict[str, Any], directory: Path) -> list[str]:
    from tools.release.compat import sample_divided, sample_outputs, sample_suspects

    return [
        *sample_outputs.missing_on_ring(swarm),
        *sample_suspects.missing(directory),
        *sample_divided.missing(directory, noted["divided"]),
    ]


def _missing_of_datasets(directory: Path, noted: dict[str, Any], address: str) -> list[str]:
    from p2p.transport import saved_ring

    where = ["--keep-in", str(directory / "kept"), "--keys", str(directory / "keys")]
    command = [sys.executable, "-m", "p2p", "kept", "--format", "json", *where]
    variables = {**os.environ, "RINGREDUCE_PEER": address}  # with --peer, it would look only there
    rows = json.loads(subprocess.run(command, env=variables, stdout=subprocess.PIPE, check=True).stdout)
    found = (
        [] if [row["name"] for row in rows] == [noted["kept"]] * 2 else ["a kept step, here or on the ring"]
    )
    hosts = [host.name for host in saved_ring.load(directory / "hosts").hosts]
    return found if hosts == noted["hosts"] else [*found, "the hosts of the ring"]


def _missing_parts(swarm: Any, noted: dict[str, Any], address: str, data: Path) -> list[str]:
    from tools.release.compat import sample_urls
    from tools.release.compat.sample_ranges import parts_in

    variables = {**os.environ, **sample_urls.variables(data)}

    def parts_of(job: str) -> list[str]:
        swarm.job(job).wait(LIMIT_S)
        with tempfile.TemporaryDirectory() as directory:
            output = Path(directory, "out")
            words = ["result", job, "-o", str(output), "--peer", address, "--keys", str(data / "keys")]
            subprocess.run([sys.executable, "-m", "p2p", *words], env=variables, timeout=LIMIT_S, check=False)
            return parts_in(output)

    return [f"the parts of job {job}" for job, parts in noted["parts"].items() if parts_of(job) != parts]
