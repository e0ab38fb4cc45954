"""Parts follow the rule for all copies: they wait for a reboot, and surplus ones go."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest

from p2p.files.absences import REPAIR_AFTER_META
from p2p.messages.results import AskResultCopies, CheckResult, CopyPart, ResultCopiesAre
from tests.p2p.jobs.results.test_result_replicator import PARTS, PLACES, Ended
from tests.p2p.result_house import JOB, NUMBER, ROOM_BYTES, A, B, C, D, E, House, looking

WAIT_S = 30


def with_surplus() -> tuple[House, Mock]:
    """Peer a checks at 2.5, and holds a third copy of part 11. Only d has yet to reply."""
    house = House()
    house.settle()
    dropping = house.holder.drop_parts = Mock()  # type: ignore[method-assign]
    house.hear(CheckResult(job=JOB), B, 2.0)
    house.tick(2.5)
    house.answer({A: (10, 11), B: (10, 11), C: (), E: ()}, 3.0)
    return house, dropping


def test_the_recorded_holders_keep_a_part_and_another_drops_it() -> None:
    house, dropping = with_surplus()
    house.answer({D: (11,)}, 3.0)
    dropping.assert_called_once_with(JOB, {11})


@pytest.mark.parametrize("doubt", ["a holder leaves", "another peer counts on it", "it is read", "a pause"])
def test_a_surplus_part_stays_in_doubt(doubt: str) -> None:
    house, dropping = with_surplus()
    house.blocks.inputs.is_reused = lambda _job: doubt == "it is read"
    if doubt == "another peer counts on it":
        house.hear(AskResultCopies(number=9, job=JOB, stage=0, left_s=9.0), B, 3.0)
    is_leaving = doubt == "a holder leaves"
    reply = ResultCopiesAre(
        number=house.look,
        job=JOB,
        attempts=(11,),
        record=NUMBER,
        room_bytes=ROOM_BYTES,
        is_leaving=is_leaving,
    )
    house.hear(reply, D, 100.0 if doubt == "a pause" else 3.0)
    dropping.assert_not_called()
    assert house.replicator.next_deadline() < 200


def test_a_part_waits_for_its_holder_until_a_job_reads_it() -> None:
    house = House()
    house.blocks.peers.awaited = frozenset({D})
    held = {A: (10,), B: (10, 11), C: (), E: ()}
    assert looking(house).answer(held, 3.0) == []
    house.blocks.inputs.reused = frozenset({JOB})
    house.tick(4.0)
    house.tick(5.0)
    ((_, order),) = house.answer(held, 5.0)
    assert isinstance(order, CopyPart)
    assert not order.is_calm


@pytest.mark.slow
def test_parts_are_copied_after_the_wait_and_dropped_after_a_late_return(tmp_path: Path) -> None:
    swarm = Ended(tmp_path)
    seeds = [swarm.nodes["a"].end.address]
    context = swarm.nodes["d"].engine.parts.context
    context.set_own_meta((*context.swim.me.meta, (REPAIR_AFTER_META, str(WAIT_S))), swarm.now)
    swarm.run(15)
    swarm.crash("d")
    swarm.run(WAIT_S - 1)
    assert swarm.copies_made == 0
    assert swarm.run(15, swarm.is_whole)
    swarm.add("d", seeds)
    assert swarm.run(40, lambda: all(swarm.holders(part) == set(PLACES[part]) for part in range(4)))
    assert all(swarm.result_through(node) == PARTS for node in swarm.nodes.values())
    swarm.close()
