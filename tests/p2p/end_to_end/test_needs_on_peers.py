"""Steps with needs on real peers."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any

import pytest

from mapreduce import Job
from mapreduce.errors import JobDefinitionError
from p2p.client.local_swarm import LocalSwarm

pytestmark = pytest.mark.slow


def model() -> type:
    class Model:
        def __init__(self) -> None:
            self.place = os.environ["CUDA_VISIBLE_DEVICES"], os.getppid(), os.urandom(8).hex()

        def __call__(self, _line: str) -> Iterator[tuple[Any, int]]:
            yield self.place, 1

    return Model


def test_only_the_peer_with_devices_runs_the_maps_with_one_model_on_each(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    job = Job(model(), lambda key, counts: [(key, sum(counts))], needs={"gpu": 1})
    with LocalSwarm(2, slots=3) as swarm:
        with pytest.raises(JobDefinitionError, match="it needs a peer with gpu=1 for step 'main'"):
            job.run(lines=["x"], on=swarm)
        monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "4,7")
        (peer,) = swarm.add()
        swarm._await_one_ring()
        for _ in range(2):  # the second job finds the devices free again
            result = job.run(lines=["x"] * 100, split_bytes=10, on=swarm)
            found = dict(result)
            assert sorted(key[:2] for key in found) == [("4", peer.process.pid), ("7", peer.process.pid)]
            assert (sum(found.values()), result.report()["failed_attempts"]) == (100, 0)
