"""Start peers on a copy of stored data, and look whether all of it is there.

`python tools/release/compat/opening.py DIRECTORY [NAME]` does so with the release that it finds.  DIRECTORY
holds the data of three peers, their keys, and `samples.json`, which says what must be found.  With a NAME the
peers also store a file and run a job, which must be found from then on.  Prints what is missing; the exit
code is 1 if anything is.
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
from importlib import import_module
from pathlib import Path
from typing import Any

LIMIT_S = 60.0
CLOCK = Path(__file__).with_name("clock")


def unpack(samples: Path, directory: Path) -> None:
    """Copy the samples of a release, `tests/stored/RELEASE`, to where peers may work on them."""
    from tools.release.compat import sample_detached

    with tarfile.open(samples / "peers.tar.gz") as tar:
        tar.extraction_filter = getattr(tarfile, "data_filter", None)  # Python has none before 3.11.4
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


def missing(directory: Path, new: str = "") -> list[str]:
    """Start peers on a directory; return what is not there of what `samples.json` names.

    Args:
        directory: the peers' data, which change.
        new: a name under which they store something more, which `samples.json` names from then on.
    """
    from p2p import Swarm
    from p2p.client.local_peers import LocalPeers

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
            for job, result in noted["jobs"].items():
                if dict(swarm.job(job).result(LIMIT_S)) != result:
                    found.append(f"the result of job {job}")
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
            if new:
                _store_more(swarm, noted, directory, new)
    if "sort" in noted:
        from tools.release.compat import sample_sort

        found += sample_sort.missing(directory, noted["sort"])
    return found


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

    found = [f"the parts of job {job}" for job, parts in noted["parts"].items() if parts_of(job) != parts]
    lines = sorted("".join(parts_of(noted["join"]["job"])).splitlines())
    return found if lines == noted["join"]["lines"] else [*found, "the rows of a fused join"]


def _store_more(swarm: Any, noted: dict[str, Any], directory: Path, name: str) -> None:

    text = f"stored by {name}\n"
    path = directory / "source.txt"
    path.write_text(text, encoding="ascii")
    swarm.put(path, name)
    load = import_module("mapreduce.loading.finding").load  # a name that earlier releases know
    job, code, _ = load(str(Path(__file__).with_name("sample_words.py")), {})
    handle = swarm.submit(job, f"ring:{name}", code=code, ttl_s=30 * 24 * 3_600.0)
    handle.wait(LIMIT_S)
    noted["files"][name] = text
    noted["jobs"][handle.id] = words_of(text)
    (directory / "samples.json").write_text(json.dumps(noted), encoding="ascii")


if __name__ == "__main__":
    lacking = missing(Path(sys.argv[1]), *sys.argv[2:3])
    for what in lacking:
        print(f"missing: {what}")
    sys.exit(bool(lacking))
