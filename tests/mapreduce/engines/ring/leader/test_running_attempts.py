"""What a leader knows of running attempts, and when they count as progress."""

from __future__ import annotations

import pytest

from mapreduce.engines.protocol import effects as e
from mapreduce.reports.traces.live import Live, unpack_live
from mapreduce.reports.traces.stack_times import StackTimes
from tests.mapreduce.fake_swarm import FakeSwarm, plan


@pytest.mark.parametrize("advances", [True, False])
def test_a_slow_task_is_a_stall_only_if_it_does_not_advance(advances: bool) -> None:
    swarm = FakeSwarm(3, slots=1)
    swarm.task_s = 1_000.0
    job = swarm.submit(plan(tasks=1, partitions=1))
    swarm.run_for(1.0)
    sampled = StackTimes()
    for second in range(30):
        sampled.add(("user", (("job.py", 1, "slow_mapper", True),)), 1.0, 0.0)
        live = Live("a.txt", 7, line=sampled.hottest_line(), advances=second * advances).packed()
        stacks = sampled.take()
        for attempt in swarm.leader()._stage.run.pool.attempts:  # type: ignore[union-attr]
            for peer in swarm.peers.values():
                peer.worker.on_task_progress(job, attempt, live, stacks)
        swarm.run_for(1.0)
    assert any(isinstance(event, e.Stalled) for event in swarm.announced) != advances
    assert [(unpack_live(one.live) or Live()).records for _, one in swarm.leader().progress.running] == [7]
    assert b"slow_mapper" in swarm.leader().journal.data
    stalls = [event.text for event in swarm.announced if isinstance(event, e.Stalled)]
    assert all(text.endswith("(input a.txt, record 7 of the task, at job.py:1)") for text in stalls)
