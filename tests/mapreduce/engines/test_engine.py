"""Each value of `on=` gets its engine, and jobs and sessions ask only that."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.engines.engine import Engine, OtherCluster, Ring, ThisMachine, engine_for
from p2p.client.ring_engine import RingEngine
from p2p.transport.keys import generate, store
from p2p.transport.zmq_sockets import new_key_pair


def ones(line: str) -> Iterator[tuple[str, int]]:
    yield line, 1


class Recording(ThisMachine):
    """Runs jobs in this process, and takes at most two steps."""

    max_steps = 2

    def __init__(self) -> None:
        self.asked: list[str] = []

    def run(self, job: rr.Job, inputs: Sequence[str], options: Any) -> rr.Result:
        self.asked.append("run")
        return super().run(job, inputs, options | {"on": None, "inline": True})

    def close(self) -> None:
        self.asked.append("close")


class Elsewhere(Ring):
    def __init__(self) -> None:
        self.engine = Recording()

    def as_engine(self) -> Engine:
        return self.engine


def test_a_job_and_a_session_run_on_the_engine_that_their_place_brings() -> None:
    place = Elsewhere()
    assert list(rr.Job(ones).run(lines=["a"], on=place)) == [("a", 1)]
    with rr.session(place):
        assert rr.items([1]).map(str).collect() == ["1"]
        with pytest.raises(rr.UsageError, match="at most 2;"):
            rr.items([0]).union(rr.items([1]), rr.items([2])).collect()
    assert place.engine.asked == ["run", "run", "close"]


def test_an_object_of_the_user_that_has_run_job_runs_the_job() -> None:
    class Wrapper:
        def run_job(self, job: rr.Job, inputs: Sequence[str], **given: Any) -> rr.Result:
            assert given.pop("on") is self
            return job.run(inputs, inline=True, **given)

    assert list(rr.Job(ones).run(lines=["a"], on=Wrapper())) == [("a", 1)]


def test_a_wrapper_that_forwards_to_a_swarm_runs_the_jobs_and_is_a_ring_in_all_else(tmp_path: Path) -> None:
    class Wrapper:
        def __getattr__(self, name: str) -> Any:
            return getattr(swarm, name)

        def run_job(self, job: rr.Job, inputs: Sequence[str], **given: Any) -> rr.Result:
            return job.run(inputs, inline=True, **given | {"on": None})

    store(generate("default", new_key_pair), tmp_path)
    swarm = rr.Swarm("127.0.0.1:1", keys=tmp_path)
    assert isinstance(engine_for(Wrapper()), RingEngine)
    assert list(rr.Job(ones).run(lines=["a"], on=Wrapper())) == [("a", 1)]


def test_a_value_that_names_no_place_is_refused_at_its_first_use() -> None:
    assert isinstance(engine_for(7), OtherCluster)
    with pytest.raises(TypeError, match="on=7: expected a Swarm"):
        rr.Job(ones).run(lines=["a"], on=7)
