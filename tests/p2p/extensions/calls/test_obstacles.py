"""A peer's failure tells an executor what to do by its cause, whatever its words are."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from mapreduce.engines.protocol.outcome import Failure, FailureKind
from mapreduce.errors import Cause
from p2p.blobs import small_blob
from p2p.blocks import RingPath
from p2p.extensions.calls.peer.obstacles import answer_to_failure
from p2p.files.task_inputs import TRIES, RingInputs, _Waiting
from p2p.messages.calls import BatchDeclined, Obstacle


def failure_of_lost_side_file(file: str) -> Failure:
    failures: list[Failure] = []
    unused: Any = None
    context: Any = SimpleNamespace(me="n1")
    inputs = RingInputs(
        context, unused, unused, unused, unused, lambda *told: failures.append(told[2]), unused
    )
    path = RingPath(file=file, block_bytes=4 << 20, size_bytes=2 << 20, name="")
    inputs._waiting["job", 1] = _Waiting(unused, {-1: (path, 0)}, {-1}, since=0.0)
    for _ in range(TRIES):
        inputs.fetched("job", 1, -1, "no peer has it", 0.0)
    return failures[0]


def obstacle_of(failure: Failure) -> Obstacle:
    answer = answer_to_failure(1, failure)
    assert isinstance(answer, BatchDeclined)
    return answer.obstacle


@pytest.mark.parametrize("file", ["a" * 40, small_blob(["0" * 64], 1).file], ids=["named file", "blob"])
def test_a_lost_side_file_is_asked_for_again(file: str) -> None:
    failure = failure_of_lost_side_file(file)
    assert obstacle_of(failure) is Obstacle.NO_CARRIER
    assert "is on no running peer" in failure.message


def test_the_words_of_a_lost_block_do_not_make_another_failure_one() -> None:
    message = "Permission denied: /data/this file is on no running peer"
    failure = Failure(kind=FailureKind.ENVIRONMENT_FAILED, message=message, cause=Cause.OTHER)
    assert obstacle_of(failure) is Obstacle.UNABLE
