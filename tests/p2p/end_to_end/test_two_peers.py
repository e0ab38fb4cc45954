"""Real peers: one of two is killed during a job, and a peer starts from a backup."""

from __future__ import annotations

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from mapreduce.examples import wordcount
from p2p.client.local_peers import LocalPeers
from p2p.client.local_swarm import LocalSwarm
from p2p.client.swarm import Swarm
from p2p.storage.directory import VOTES_DIRECTORY
from p2p.storage.votes import DISK_FILE
from tests.p2p.end_to_end.test_jobs_losses import (
    LIMIT_S,
    PARTITIONS,
    SPLIT_BYTES,
    STEADY,
    submit_job,
    until_maps,
)
from tests.p2p.jobs_inputs import words_in

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("checkout_stays_here")]


def test_the_other_peer_finishes_the_job_of_a_killed_leader(tmp_path: Path) -> None:
    words = words_in(tmp_path / "words.txt", lines=4_000)
    expected = list(wordcount.job.run([words], split_bytes=SPLIT_BYTES, partitions=PARTITIONS))
    with LocalSwarm(peers=2, slots=1) as swarm, closing(submit_job(swarm, words, job=STEADY)) as handle:
        assert not handle.warnings
        *_, last = until_maps(handle, 2)
        assert last.view is not None
        swarm.kill(last.view.leader)
        assert list(handle.result(LIMIT_S)) == expected
        assert handle.report()["maps_run_again"] == 0


def test_a_restored_peer_keeps_its_results_and_votes_as_another_acceptor(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    words, keys = words_in(tmp_path / "words.txt", lines=10), tmp_path / "keys"
    data, backup = tmp_path / "data", tmp_path / "backup"
    with LocalPeers(data=data, options=["--keys", str(keys)], quiet=True) as peers:
        with Swarm(peers.start(1)[0].address, keys=keys) as swarm, submit_job(swarm, words) as handle:
            job, expected = handle.id, list(handle.result(LIMIT_S))
        assert "warning: 2 copies are required" in capsys.readouterr().err
    shutil.copytree(data, backup)
    with (
        LocalPeers(data=backup, options=["--keys", str(keys), "--restored"], quiet=True) as peers,
        Swarm(peers.start(1)[0].address, keys=keys) as swarm,
    ):
        assert list(swarm.job(job).result(LIMIT_S)) == expected
    before, after = (where / "peer-0" / VOTES_DIRECTORY for where in (data, backup))
    assert (before / DISK_FILE).read_text() != (after / DISK_FILE).read_text()
    assert list(before.glob("*.vote"))
    assert not list(after.glob("*.vote"))
