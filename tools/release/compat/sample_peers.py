"""Three peers store one of each: names, a finished job, one half done, votes, one forgotten on purpose, keys.

`python tools/release/compat/sample_peers.py DIRECTORY` then kills the peers, and packs what they leave into
DIRECTORY/peers.tar.gz. DIRECTORY/samples.json says what must be found there.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path
from typing import Any

from mapreduce.packing.user_code.finding import load
from membership.features import LEVEL
from p2p import LocalSwarm
from tools.release.compat import (
    sample_access,
    sample_datasets,
    sample_detached,
    sample_divided,
    sample_folders,
    sample_hints,
    sample_outputs,
    sample_ranges,
    sample_suspects,
    sample_urls,
)
from tools.release.compat.opening import names_of_users, unpack, words_of
from tools.release.compat.sample_formats import absent_formats, absent_formats_of_0_11
from tools.release.compat.sample_launch import Launches

FILES = {
    **{f"words/{number}.txt": f"one two{' three' * number}\n" for number in range(4)},
    "words/4.txt": "wait for one\n",
    "words/5.txt": "wait for two\n",
}
REMOVED = "gone.txt"
DONE_BEFORE = 4
DAYS_S = 24 * 3600.0
LIMIT_S = 60.0


def write(target: Path) -> None:
    """Record the peers."""
    os.environ["RINGREDUCE_SAMPLES_WAIT"] = "1"  # the peers' tasks see it
    with tempfile.TemporaryDirectory(prefix="samples-") as directory:
        data = Path(directory, "data")
        source = Path(directory, "source")
        for name, text in {**FILES, REMOVED: "gone\n"}.items():
            path = source / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text, encoding="ascii")
        data.mkdir()
        sample_urls.prepare(data)
        job, code, _ = load(str(Path(__file__).with_name("sample_words.py")), {})
        with LocalSwarm(peers=3, slots=1, data=data) as swarm:
            shutil.copytree(swarm.keys_directory, data / "keys")
            swarm.put(source / "words", "words")
            swarm.put(source / REMOVED, REMOVED)
            swarm.rm(REMOVED)

            def submit(*names: str, ttl_s: float = 30 * DAYS_S) -> Any:
                return swarm.submit(job, [f"ring:{name}" for name in names], code=code, ttl_s=ttl_s)

            submit("words/0.txt", ttl_s=1.0).wait(LIMIT_S)
            finished = submit(*[f"words/{number}.txt" for number in range(4)])
            finished.wait(LIMIT_S)
            more = _store_more(swarm, source, data)
            files = {name: (swarm.get(name) or b"").decode() for name in names_of_users(swarm)}
            half = submit("words/*.txt")
            until(lambda: _done(half) >= DONE_BEFORE and len(list(data.glob("*/*/forgotten"))) == 3)
            jobs = {finished.id: words_of(*list(FILES.values())[:4]), half.id: words_of(*FILES.values())}
            nodes = [peer.id for peer in swarm.local.peers]
            for node in nodes:
                swarm.kill(node)
        noted = {
            "recorded_at_s": int(time.time()),
            "level": LEVEL,
            "nodes": nodes,
            "files": files,
            "jobs": jobs,
            **more,
        }
        samples = Path(directory, "samples")
        _pack(data, noted, samples)
        _require_formats(samples, Path(directory, "unpacked"))
        shutil.copytree(samples, target, dirs_exist_ok=True)


def _store_more(swarm: Any, source: Path, data: Path) -> dict[str, Any]:
    """Store what keeps no slot of the three peers; return what must be found."""
    more = sample_datasets.store(swarm, source, data)
    more["launch"] = _cancelled_launch(swarm)
    more["parts"] = sample_ranges.store(swarm, source) | sample_urls.store(swarm, source, data)
    more["detached"] = _ended_script(swarm, data)
    more["hints"] = "hints"
    sample_hints.store(data / more["hints"])
    more["folders"] = sample_folders.store(swarm, source)
    sample_access.store(data)
    sample_suspects.store(source, data)
    sample_outputs.store(source, data)
    sample_outputs.store_on_ring(swarm)
    typed = partial(sample_outputs.first_day(source).write_parquet, **sample_outputs.BY_DAY)
    more["folders"] |= sample_folders.finished(swarm, source / "typed", typed)
    more["divided"] = sample_divided.store(source, data)
    return more


def _pack(data: Path, noted: dict[str, Any], samples: Path) -> None:
    for scratch in list(data.rglob("peer-*/jobs")):
        shutil.rmtree(scratch)
    samples.mkdir()
    (samples / "samples.json").write_text(json.dumps(noted, indent=2) + "\n", encoding="ascii")
    # The module tarfile restores holes, but cannot record them.
    command = ["tar", "--sparse", "--format=gnu", "-czf", str(samples / "peers.tar.gz"), "."]
    subprocess.run(command, cwd=data, check=True)


def _require_formats(samples: Path, scratch: Path) -> None:
    unpack(samples, scratch)
    if absent := absent_formats(scratch) + absent_formats_of_0_11(scratch):
        raise RuntimeError(f"the samples lack {'; '.join(absent)}")


def _cancelled_launch(swarm: Any) -> str:
    launches = Launches(swarm.local.peers[0].address, swarm.keys_directory)
    job = launches.begin()
    until(lambda: launches.has_checkpoint(job))
    swarm.job(job).cancel()
    return job


def _ended_script(swarm: Any, data: Path) -> str:
    job = sample_detached.begin(data, swarm.local.peers[0].address, swarm.keys_directory)
    swarm.job(job).wait(LIMIT_S)
    return job


def _done(handle: Any) -> int:
    return sum(stage.done for stage in handle.status().stages)


def until(holds: Any) -> None:
    """Wait until a function returns something true."""
    deadline = time.monotonic() + LIMIT_S
    while not holds():
        if time.monotonic() > deadline:
            raise TimeoutError("the peers did not store what they should")
        time.sleep(0.2)


if __name__ == "__main__":
    write(Path(sys.argv[1]))
