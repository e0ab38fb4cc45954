"""A task that runs again may give other bytes, so all that has read its first output runs again too."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol import effects as e
from mapreduce.engines.protocol import messages as m
from mapreduce.engines.protocol.change_kinds import Redo
from mapreduce.engines.protocol.changes import changed
from mapreduce.engines.protocol.outcome import StageKind
from mapreduce.engines.protocol.record import StageRecord, Winner, born
from mapreduce.engines.protocol.stages import StageGraph
from tests.mapreduce.fake_swarm import FakeSwarm, output_of, plan, plan_with, step

WON = Winner(attempt=1, worker=0)
SHUFFLE = plan(tasks=4, partitions=6)
CHAIN = plan_with(plan(), step("one", 4, partitions=6), step("two", after=(0,), map_only=True))


@pytest.mark.parametrize(
    ("dropped", "lost", "again"),
    [((), 0, [1, 2]), ((), 1, []), ((0,), 1, [0, 1, 2]), ((), 3, [])],
    ids=["both readers", "its input is there", "its input is dropped", "another branch"],
)
def test_a_loss_takes_back_dropped_inputs_and_all_readers(
    dropped: tuple[int, ...], lost: int, again: list[int]
) -> None:
    reads = ((), (0,), (0,), ())
    steps = [step(f"s{at}", 0 if after else 1, after=after, map_only=True) for at, after in enumerate(reads)]
    stages = [
        StageRecord(kind=StageKind.MAP, tasks=1, partitions=1, winners=(WON,), is_dropped=at in dropped)
        for at in range(len(steps))
    ]
    record = replace(born("0" * 32, "", 0.0), stage=3, stages=tuple(stages))
    assert StageGraph(plan_with(plan(), *steps)).revival(record, lost) == [Redo(stage=at) for at in again]


def test_a_stage_that_runs_again_keeps_its_reused_tasks_and_counts_the_others_once() -> None:
    reused = Winner(attempt=0, worker=0, is_empty=True)
    stage = StageRecord(kind=StageKind.MAP, tasks=3, partitions=1, winners=(reused, WON, None))
    (after,) = changed(replace(born("0" * 32, "", 0.0), stage=0, stages=(stage,)), [Redo(stage=0)]).stages
    assert (after.winners, after.again) == ((reused, None, None), (1,))


def lose_an_input_of_the_last_stage(swarm: FakeSwarm, last: int) -> None:
    """Let the last stage commit some tasks; then lose all copies of what its first task reads."""
    swarm.duration = lambda order, _: 9.0 if (order.setup.stage, order.task) == (last, 0) else 0.05
    swarm.run_until(lambda: swarm.done(last) == 5)
    record = swarm.record()
    holders = record.targets(0)[0] if last == 1 else swarm.holders(1, 0)
    numbers = [int(name[1:]) for name in holders]
    swarm.lead(record.job, next(one for one in range(8) if one not in numbers))
    for number in numbers:
        swarm.kill(number, disk=False)
    swarm.run_until(lambda: swarm.record().stage < last)


@pytest.mark.parametrize("last", [1, 2], ids=["map outputs", "parts"])
def test_all_parts_of_a_result_come_from_one_run_of_their_inputs(last: int) -> None:
    swarm = FakeSwarm(8)
    swarm.submit(SHUFFLE if last == 1 else CHAIN)
    lose_an_input_of_the_last_stage(swarm, last)
    record = swarm.commit(limit_s=120)
    orders = {order.attempt: order for peer in swarm.peers.values() for order in peer.done}
    assert len({orders[winner.attempt].reads for winner in record.stages[last].winners if winner}) == 1
    assert record.counters == {"maps": 4, "parts": 6 * last}


@pytest.mark.parametrize("last", [1, 2], ids=["map outputs", "parts"])
def test_a_late_report_of_an_attempt_that_read_the_first_run_does_not_count(last: int) -> None:
    swarm = FakeSwarm(8)
    swarm.submit(SHUFFLE if last == 1 else CHAIN)
    lose_an_input_of_the_last_stage(swarm, last)
    sent = [one for _, one in swarm.effects if isinstance(one, e.Send)]
    old = [one for one in sent if isinstance(one.message, m.Offer) and one.message.stage == last][-1]
    order = next(one for _, one in swarm.effects if isinstance(one, e.RunTask) and one.setup.stage == last)
    swarm.run_until(lambda: swarm.record().stage == last)
    done = m.Done(task=0, attempt=order.attempt, result=replace(output_of(order).result, is_empty=True))
    offer = old.message
    late = m.Finished(job=offer.job, ballot=offer.ballot, stage=last, version=offer.version, items=(done,))
    swarm.call(swarm.leads[offer.job], swarm.leader().receive(late, swarm.leads[offer.job], swarm.now))
    winner = swarm.commit(limit_s=120).stages[last].winners[0]
    assert winner is not None
    assert winner.attempt != order.attempt
    offers = [one.message for _, one in swarm.effects if isinstance(getattr(one, "message", None), m.Offer)]
    assert offers[-1].reads != offer.reads  # so a worker that missed the offers in between drops its attempts
