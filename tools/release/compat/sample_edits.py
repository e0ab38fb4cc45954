"""What is stored since 0.13.0: a cache after an edit, and an anchor that gets its blocks back.

`python tools/release/compat/sample_edits.py DIRECTORY` stores them in `edits.tar.gz`, with the script that
has filled the cache.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

from mapreduce import items
from p2p import LocalSwarm, Swarm
from tools.release.compat.opening import archive, single_peer
from tools.release.compat.sample_formats import absent_formats_of_0_13
from tools.release.compat.sample_paid_rows import RECORDING_VARIABLE
from tools.release.compat.sample_peers import LIMIT_S, until
from tools.release.compat.sample_ranges import lasting_session

ARCHIVE = "edits.tar.gz"
SCRIPT = "sample_edited_rows.py"
LINE = "one linked line"


def write(directory: Path) -> None:
    """Write the archive."""
    with tempfile.TemporaryDirectory(prefix="samples-") as name:
        top = Path(name)
        os.environ[RECORDING_VARIABLE] = name  # tasks see it
        noted = {"recorded_at_s": int(time.time()), "text": _store_cache(top)}
        _store_ring(top)
        (top / "samples.json").write_text(json.dumps(noted), encoding="ascii")
        if absent := absent_formats_of_0_13(top):
            raise RuntimeError(f"the samples lack {'; '.join(absent)}")
        directory.mkdir(exist_ok=True)
        with tarfile.open(directory / ARCHIVE, "w:gz") as tar:
            tar.add(top, ".")


def unpack(samples: Path, top: Path) -> None:
    """Make the script, its `.ringreduce`, the folder `ring` and `samples.json` in a folder."""
    with archive(samples / ARCHIVE) as tar:
        tar.extractall(top)


def missing_here(top: Path) -> list[str]:
    """Run the script with three prompts, and return what its cache has lost."""
    text = json.loads((top / "samples.json").read_text())["text"]
    accepted = json.loads(_run_script(top, "new", "[0, 1, 2, 3]", text).stdout)
    earlier = json.loads(_run_script(top, "old", "[0, 1]").stdout)
    (top / "model.txt").write_text("another model", encoding="ascii")
    changed_model = _run_script(top, "new", "[2]", text).stderr
    third_edit = _run_script(top, "newer", "[0]").stderr
    is_found = {
        "the results that a text accepts": accepted
        == [[0, "old", True], [1, "new", True], [2, "new", True], [3, "new", False]],
        "the mark of a replaced result": earlier == [[0, "old", True], [1, "old", False]],
        "the note of a side file": "model.txt" in changed_model,
        "the note of accepted versions": f"-{text}" in third_edit,
    }
    return [name for name in is_found if not is_found[name]]


def missing_on_ring(top: Path) -> list[str]:
    """Read the anchor's file, and return what is wrong. The samples before 0.15.0 have an unfinished job."""
    noted = json.loads((top / "samples.json").read_text())
    with single_peer(top / "ring", top / "keys") as peer, Swarm([peer.address], keys=peer.keys) as swarm:
        found = peer.not_failed(noted["dealt"]) if "dealt" in noted else []
        until(lambda: not any(top.glob("ring/*/segments/*.linked/*.suspect")))
        if swarm.get("linked/part-00000") != f"{LINE}\n".encode():
            found.append("the file of a marked anchor")
    return found


def _run_script(top: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, SCRIPT, *arguments]
    return subprocess.run(command, cwd=top, capture_output=True, text=True, timeout=LIMIT_S, check=True)


def _store_cache(top: Path) -> str:
    """Fill a cache, edit its function, and compute a row again; return the text that accepts the edit."""
    shutil.copy(Path(__file__).with_name(SCRIPT), top)
    (top / "model.txt").write_text("a model", encoding="ascii")
    _run_script(top, "old", "[0, 1]")
    (text,) = re.findall(r'ignore_edits="([^"]+)"', _run_script(top, "new", "[2]").stderr)
    _run_script(top, "new", "[0, 1, 2]", text, "1")
    for turn in top.glob("*.turn"):  # as if the script had been killed
        shutil.move(turn, top / ".ringreduce/caches")
    return str(text)


def _store_ring(top: Path) -> None:
    ring = top / "ring"
    ring.mkdir()
    with LocalSwarm(peers=1, slots=2, data=ring) as swarm:
        (peer,) = swarm.local.peers
        shutil.copytree(swarm.keys_directory, top / "keys")
        with lasting_session(swarm):
            items([LINE]).write("ring:linked")
        swarm.kill(peer.id)
    shutil.rmtree(ring / "peer-0/jobs")
    # A peer leaves this if it is killed before it has given an anchor its first block back.
    for block in ring.glob("peer-0/segments/*.linked/*.link"):
        block.unlink()
        anchor = block.name.partition("@")[2].removesuffix(".link")
        block.with_name(f"{anchor}.suspect").touch()


if __name__ == "__main__":
    write(Path(sys.argv[1]))
