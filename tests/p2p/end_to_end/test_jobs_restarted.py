"""Real peers lose the disks of two of a job's three keepers; `ringreduce restart` brings the right answer."""

from __future__ import annotations

import shutil
import subprocess
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from mapreduce import Job
from mapreduce.examples import wordcount
from p2p.client.local_swarm import LocalSwarm
from tests.p2p.end_to_end.test_jobs_losses import (
    LIMIT_S,
    PARTITIONS,
    SPLIT_BYTES,
    slowly,
    submit_job,
    until_maps,
)
from tests.p2p.jobs_inputs import words_in

pytestmark = pytest.mark.slow

Run = Callable[..., subprocess.CompletedProcess[str]]


def test_a_job_whose_keepers_lost_their_disks_ends_with_the_right_answer(
    tmp_path: Path, ringreduce: Run
) -> None:
    words = words_in(tmp_path / "words.txt", lines=1_500)
    expected = list(wordcount.job.run([words], split_bytes=SPLIT_BYTES, partitions=PARTITIONS))
    data, gate = tmp_path / "data", tmp_path / "gate"

    def reducer(word, counts):
        while not gate.exists():  # the job must not end before its keepers do
            time.sleep(0.05)
        yield word, sum(counts)

    job = Job(mapper=slowly, combiner=wordcount.reducer, reducer=reducer)
    with (
        LocalSwarm(peers=3, slots=1, data=data) as swarm,
        closing(submit_job(swarm, words, job=job)) as handle,
    ):
        where = ["--peer", swarm.local.peers[0].address, "--keys", str(swarm.keys_directory)]
        refused = ringreduce("restart", handle.id, *where)
        assert (refused.returncode, "which is a quorum" in refused.stderr) == (2, True)
        for _ in until_maps(handle, 2):
            pass
        directories = {peer.id: path for peer in swarm.local.peers for path in of(peer.id, data)}
        for peer in swarm.local.peers[1:]:
            swarm.kill(peer.id)
            shutil.rmtree(directories[peer.id])
        assert any("quorum" in event.text for event in handle.events(LIMIT_S))  # and for ever
        gate.touch()
        done = ringreduce("restart", handle.id[:12], *where)
        assert done.returncode == 0, done.stderr
        assert all(f"peer {peer.id} is given up" in done.stderr for peer in swarm.local.peers[1:])
        assert list(handle.result(LIMIT_S)) == expected


def of(node: str, data: Path) -> list[Path]:
    """The directory of a peer, which its file of identity names."""
    return [path.parent for path in data.glob("*/node.json") if node in path.read_text()]
