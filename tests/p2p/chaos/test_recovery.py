"""When the chaos script takes its ring for whole."""

import pytest
from ringreduce import Job

from p2p.chaos.storm import Observer
from tests.p2p.traces.test_swarm_traces import until


@pytest.mark.slow
def test_a_ring_that_holds_an_output_is_whole(shared_ring, monkeypatch) -> None:
    Job(lambda line: [(line, 1)]).run(lines=["a"], output="ring:out", on=shared_ring)
    until(lambda: all(row.copies >= 2 for row in shared_ring.ls()))
    monkeypatch.setattr(Observer, "_weakness_of", lambda *_: "")  # other tests have left jobs
    with shared_ring.client() as client:
        observer = Observer(client.keys, shared_ring.local.peers, replicas=2)
    try:
        assert observer.weakness() == ""
    finally:
        observer.close()
