"""The argument of `mapreduce.engines.ring.replicas.spent_runs`."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol import effects as e
from mapreduce.engines.protocol import messages as m
from mapreduce.engines.protocol.outcome import StageKind
from mapreduce.engines.ring.leader.absent_peers import NOBODY_ABSENT, Absent
from mapreduce.engines.ring.replicas.spent_runs import spent_partitions
from membership.view import Status
from tests.mapreduce.fake_swarm import FakeSwarm, changed, node, output_of, plan

JOB = "0" * 32
MAPS = 4
PEERS = 4


def reducing(*, output_bytes: int = 1 << 19, partitions: int = 2) -> FakeSwarm:
    """Return a ring that has begun to reduce. Partition 0 takes a second, and the others twenty."""
    swarm = FakeSwarm(PEERS, slow_least_s=100.0)
    swarm.outcome = lambda order, _: changed(output_of(order), size_bytes=output_bytes)
    swarm.duration = lambda order, _: 20.0 if order.setup.kind is StageKind.REDUCE and order.task else 1.0
    swarm.submit(plan(tasks=MAPS, partitions=partitions))
    swarm.run_until(lambda: any(one.reads for peer in swarm.peers.values() for one in peer.running.values()))
    return swarm


def with_first_part(swarm: FakeSwarm) -> FakeSwarm:
    swarm.run_until(lambda: swarm.record().stages[1].winners[0] is not None)
    swarm.run_for(0.01)
    return swarm


def run_holders(swarm: FakeSwarm, partition: int) -> list[int]:
    return [
        number
        for number in range(PEERS)
        for (_, stage, *_), held in swarm.peers[node(number)].stored.items()
        if stage == 0 and any(partition in covered for covered in held)
    ]


def part_holders(swarm: FakeSwarm) -> list[int]:
    return [int(name[1:]) for name in swarm.holders(1, 0)]


def lose_first_part(swarm: FakeSwarm) -> None:
    for peer in swarm.peers.values():
        peer.stored = {key: held for key, held in peer.stored.items() if key[1] != 1}
        missing = m.Missing(job=JOB, ballot=swarm.record().ballot, stage=1, tasks=(0,), attempts=(0,))
        swarm._send(peer.id, node(0), missing)


def spent_beat(swarm: FakeSwarm) -> m.Beat:
    sent = [effect.message for _, effect in swarm.effects if isinstance(effect, e.Send)]
    offer = [one for one in sent if isinstance(one, m.Offer)][-1]
    return m.Beat(
        job=JOB, ballot=offer.ballot, spec_digest="ab", stage=1, version=offer.version, spent=b"\x01"
    )


def test_beats_name_only_the_partition_whose_part_is_stored() -> None:
    swarm = with_first_part(reducing())
    swarm.run_for(2.0)
    sent = [effect.message for _, effect in swarm.effects if isinstance(effect, e.Send)]
    beats = [one for one in sent if isinstance(one, m.Beat)]
    assert spent_partitions(beats[-1].spent) == {0}


def test_runs_go_as_soon_as_their_part_is_committed_and_the_others_stay() -> None:
    swarm = with_first_part(reducing())
    assert not run_holders(swarm, 0)
    assert len(run_holders(swarm, 1)) == 2 * MAPS


def test_a_job_with_little_data_frees_nothing() -> None:
    assert len(run_holders(with_first_part(reducing(output_bytes=2_000)), 0)) == 2 * MAPS


def test_runs_stay_until_their_part_has_all_its_copies() -> None:
    swarm = reducing()
    swarm.quorum = False
    swarm.run_for(1.5)
    holders = [name for name, peer in swarm.peers.items() if any(key[1] == 1 for key in peer.stored)]
    victim = int(holders[-1][1:])
    swarm.push_s = lambda push, _: 3.0 if push.group.stage else 0.001
    swarm.kill(victim, disk=False)
    swarm.change(victim, status=Status.DEAD)
    swarm.run_for(0.5)
    swarm.quorum = True
    with_first_part(swarm).run_for(1.5)
    assert len(part_holders(swarm)) == 1
    assert run_holders(swarm, 0)
    swarm.run_for(5.0)
    assert not run_holders(swarm, 0)


@pytest.mark.parametrize("victim", range(PEERS))
def test_a_loss_and_a_takeover_repeat_no_task(victim: int) -> None:
    swarm = with_first_part(reducing())
    swarm.kill(victim, disk=False)
    swarm.lead(JOB, (victim + 1) % PEERS)
    totals = swarm.commit().totals
    assert totals.maps_run_again == totals.parts_run_again == 0


def test_a_new_leader_tells_a_peer_what_it_has_missed() -> None:
    swarm = reducing()
    free, swarm.free = swarm.free, lambda *_: None
    with_first_part(swarm).lead(JOB, 1)
    swarm.free = free
    assert run_holders(swarm, 0)
    swarm.run_for(1.5)
    assert not run_holders(swarm, 0)


def test_all_holders_of_a_part_may_be_away_for_a_while() -> None:
    swarm = with_first_part(reducing())
    away = part_holders(swarm)
    swarm.absent = Absent(awaited=frozenset(map(node, away)))
    for number in away:
        swarm.kill(number)
    swarm.lead(JOB, min(set(range(PEERS)) - set(away)))
    swarm.run_for(15.0)
    for number in away:
        swarm.restart(number)
    swarm.absent = NOBODY_ABSENT
    assert swarm.commit().totals.maps_run_again == 0


def test_a_part_that_loses_all_copies_is_made_from_the_input_without_a_futile_attempt() -> None:
    swarm = with_first_part(reducing())
    lose_first_part(swarm)
    record = swarm.commit()
    assert record.totals.maps_run_again == MAPS
    assert record.counters == {"maps": MAPS, "parts": 2}
    assert not [event for event in swarm.events if event.startswith("failed")]


def test_it_is_made_from_its_runs_if_no_peer_has_freed_them() -> None:
    swarm = reducing()
    swarm.free = lambda *_: None
    lose_first_part(with_first_part(swarm))
    totals = swarm.commit().totals
    assert (totals.maps_run_again, totals.parts_run_again) == (0, 1)


def test_a_job_ends_although_runs_went_that_the_leader_counts_on() -> None:
    swarm = reducing()
    for peer in swarm.peers.values():
        swarm.free(peer, e.FreeRuns(job=JOB, stage=0, partitions=frozenset({0}), last_attempt=1 << 60))
    assert swarm.commit(limit_s=120).totals.maps_run_again == MAPS


def test_an_attempt_ends_before_its_runs_go() -> None:
    swarm = reducing(partitions=1)
    (peer,) = [peer for peer in swarm.peers.values() if peer.running]
    effects = peer.worker.receive(spent_beat(swarm), node(0), swarm.now)
    assert list(map(type, effects[:2])) == [e.CancelTask, e.FreeRuns]


@pytest.mark.parametrize("older", ["version", "ballot", "stage"])
def test_a_beat_for_another_offer_frees_nothing(older: str) -> None:
    swarm = reducing()
    beat = spent_beat(swarm)
    late = replace(beat, **{older: getattr(beat, older) - 1})
    assert e.FreeRuns not in map(type, swarm.peers[node(1)].worker.receive(late, node(0), swarm.now))


def test_nothing_is_freed_while_an_output_is_missing() -> None:
    swarm = reducing()
    for peer in swarm.peers.values():
        swarm.free(peer, e.FreeRuns(job=JOB, stage=0, partitions=frozenset({1}), last_attempt=1 << 60))
    swarm.lead(JOB, 1)
    with_first_part(swarm).run_for(2.0)
    assert run_holders(swarm, 0)


@pytest.mark.parametrize("is_tight", [False, True])
def test_on_a_tight_disk_no_further_part_begins_until_one_is_committed(is_tight: bool) -> None:
    swarm = reducing(partitions=32)
    swarm.duration = lambda *_: 0.5
    swarm.quorum = False
    for peer in swarm.peers.values():
        peer.worker.on_free_bytes(1 << 20 if is_tight else 1 << 30)
    swarm.run_for(3.0)
    assert (len(swarm.runs(StageKind.REDUCE)) <= PEERS * swarm.slots) == is_tight
    swarm.quorum = True
    swarm.commit()


def test_runs_stay_while_a_pending_copy_reads_them() -> None:
    swarm = reducing(partitions=1 + PEERS)
    swarm.push_s = lambda push, _: 0.001 if push.group.stage else 4.0
    victim = next(
        number
        for number in run_holders(swarm, 0)
        if all(order.task for order in swarm.peers[node(number)].running.values())
    )
    swarm.kill(victim, disk=False)
    swarm.change(victim, status=Status.DEAD)
    swarm.lead(JOB, (victim + 1) % PEERS)
    with_first_part(swarm).run_for(1.5)
    assert len(part_holders(swarm)) == 2
    assert run_holders(swarm, 0)
    swarm.run_for(10.0)
    assert not run_holders(swarm, 0)
