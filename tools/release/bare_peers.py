"""Runs the manual's ring examples on bare peers. Arguments go to pytest, as in `-k nightly`.

The tests' usual peers share the client's packages, home and files, so they hide whatever a job fails to send.
A bare peer has only ringreduce and its required dependencies, a home of its own, an empty working folder and
three variables. If the system allows user namespaces, it also sees neither the checkout nor the tests' files.

The examples' own tests do the work: `tests/transcripts.py` starts each peer with the program in `BARE_PEER`.
"""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

from tools.release.__main__ import NOT_SOURCE
from tools.release.environments import ROOT, environment, run

EXAMPLES = (
    "tests/mapreduce/interfaces/datasets/test_nightly_guide.py::test_three_nights_on_a_ring",
    "tests/p2p/public/test_manual_examples.py::TestOnRing",
    "tests/test_readme_runs.py::test_the_word_count_loses_a_peer_while_it_runs_and_counts_every_word",
    "tests/test_readme_runs.py::test_the_paid_call_moves_to_a_ring_with_its_labels",
    "tests/test_tutorial.py::test_the_tutorial_gives_what_it_shows",
    "tests/test_writing_jobs.py::test_the_examples_give_the_same_on_a_swarm_with_more_partitions_than_keys",
)
_UNSHARE = ("unshare", "--user", "--map-root-user", "--mount")
# Each step uses `exec`, since the pages kill a peer by the process id that their shell knows.
_PEER = """#!/bin/sh -e
keys=.local/state/ringreduce/default
[ -e "$HOME/$keys/keys.json" ] || ringreduce init > /dev/null 2>&1
machine=$(mktemp -d {machines}/XXX)
cd "$machine"
mkdir -m 700 -p "home/$keys" tmp work
cp -p "$HOME/$keys/keys.json" "home/$keys"
cd work
exec {hiding} env -i HOME="$machine/home" TMPDIR="$machine/tmp" PATH={path} ringreduce peer "$@"
"""


def hiding(folders: Sequence[Path]) -> list[str]:
    """Return the words that run a command with these folders empty; none if the system does not allow it."""
    mounts = "".join(f"mount -t tmpfs tmpfs {shlex.quote(str(folder))}; " for folder in folders)
    words = [*_UNSHARE, "sh", "-ec", f'{mounts}exec "$@"', "sh"]
    if shutil.which("unshare") and subprocess.call([*words, "true"]) == 0:
        return words
    print("warning: there are no user namespaces, so the peers can read the client's files", file=sys.stderr)
    return []


@contextmanager
def bare_environment(scratch: Path) -> Iterator[Path]:
    """Install the checkout without extras, and yield the folder of its commands."""
    tree = shutil.copytree(ROOT, scratch / "tree", ignore=NOT_SOURCE)  # a build writes into its tree
    # Compiling takes half a minute. The build goes on without a compiler, and gets the client's modules.
    with mock.patch.dict(os.environ, CC="false"), environment(sys.executable, str(tree)) as python:
        (packages,) = python.parents[1].glob("lib/*/site-packages")
        for module in ROOT.glob("mapreduce/**/*.so"):
            shutil.copy(module, packages / module.relative_to(ROOT))
        yield python.parent


def main() -> None:
    """Install the checkout for the peers, and run the examples; exit with 1 if one fails."""
    with tempfile.TemporaryDirectory() as directory:
        client, machines, peer = (Path(directory, name) for name in ("client", "machines", "peer"))
        client.mkdir()
        machines.mkdir()
        with bare_environment(client) as commands:
            path = shlex.quote(f"{commands}:{os.defpath}")
            prefix = shlex.join(hiding([client, ROOT]))
            peer.write_text(_PEER.format(machines=shlex.quote(str(machines)), hiding=prefix, path=path))
            peer.chmod(0o755)
            pytest = (sys.executable, "-m", "pytest", "-q", "--durations=10", f"--basetemp={client}/tests")
            run(*pytest, *EXAMPLES, *sys.argv[1:], env={**os.environ, "BARE_PEER": str(peer)})


if __name__ == "__main__":
    main()
