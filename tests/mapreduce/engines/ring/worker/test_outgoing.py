"""What a worker pushes: outputs that wait for their places, and that are still its to push."""

from __future__ import annotations

from itertools import count

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.messages import MAX_TRANSFER_ROWS, most_attempts
from mapreduce.engines.ring.worker.held import Held
from mapreduce.engines.ring.worker.outgoing import Outgoing
from membership.bounds import NodeId

PLACE = NodeId("place")
CONFIG = JobsConfig()


def owing(partitions: tuple[int, ...], *attempts: int) -> dict[int, Held]:
    return {attempt: Held(attempt // 10, attempt, 1, None, owed={PLACE: partitions}) for attempt in attempts}


def test_outputs_for_one_place_go_together() -> None:
    outgoing = Outgoing(CONFIG, count(1))
    outgoing.add(PLACE, 50, 0.0, CONFIG.push_window_s)
    outgoing.add(PLACE, 60, 0.0, 1.0)
    assert outgoing.flush(0, 0.0, owing((0, 2), 50, 60)) == []
    [push] = outgoing.flush(0, CONFIG.push_window_s, owing((0, 2), 50, 60))
    assert (push.to, push.group.partitions, push.group.attempts) == (PLACE, (0, 2), (50, 60))


def test_an_output_that_was_settled_while_it_waited_is_not_pushed() -> None:
    """It is not here any more; a push that names it would say that there is nothing in it."""
    outgoing = Outgoing(CONFIG, count(1))
    outgoing.again(PLACE, [50, 60], 0.0)
    [push] = outgoing.flush(0, CONFIG.push_retry_s, owing((1,), 60))
    assert push.group.attempts == (60,)
    outgoing.again(PLACE, [50], 1.0)
    assert outgoing.flush(0, 1.0 + CONFIG.push_retry_s, owing((1,), 60)) == []


def test_a_push_of_many_partitions_carries_few_attempts() -> None:
    """What lists them all has to fit into one message; each is pushed all the same."""
    outgoing = Outgoing(CONFIG, count(1))
    partitions = tuple(range(600))
    for attempt in range(1, 257):
        outgoing.add(PLACE, attempt, 0.0, 0.0)
    pushes = outgoing.flush(0, 0.0, owing(partitions, *range(1, 257)))
    assert all(len(push.group.attempts) * len(partitions) <= MAX_TRANSFER_ROWS for push in pushes)
    assert [attempt for push in pushes for attempt in push.group.attempts] == list(range(1, 257))


def test_a_push_carries_an_attempt_however_many_partitions_it_has() -> None:
    assert most_attempts(256, MAX_TRANSFER_ROWS + 1) == 1
    assert most_attempts(256, 0) == 256


def test_a_stand_in_gets_only_the_difference_and_loses_it_when_it_steps_back() -> None:
    outgoing = Outgoing(CONFIG, count(1))
    pushes = []
    for duty in [(0,), (0, 1), (0,)]:
        outgoing.add(PLACE, 50, 0.0, 0.0)
        pushes += outgoing.flush(0, 0.0, owing(duty, 50))
    assert [push.group.partitions for push in pushes] == [(0,), (1,)]
    assert outgoing.drop_needless(owing((0,), 50), ()) == [pushes[1].number]


def test_a_push_to_a_silent_peer_goes_on_until_its_attempt_is_settled() -> None:
    outgoing = Outgoing(CONFIG, count(1))
    in_hand = owing((0,), 50)
    outgoing.add(PLACE, 50, 0.0, 0.0)
    [push] = outgoing.flush(0, 0.0, in_hand)
    in_hand[50].owed = {}
    assert outgoing.drop_needless(in_hand, [PLACE]) == []
    assert outgoing.drop_needless({}, [PLACE]) == [push.number]
