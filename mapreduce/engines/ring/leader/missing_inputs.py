"""What a leader does when a worker lacks a task's input. Such a failure uses up no attempt, but is bounded.

=============  ==========================================  ===============================================
failure        meaning                                     response
=============  ==========================================  ===============================================
InputNotHere   the worker's file is not the submitter's    The worker gets no more tasks of the stage,
                                                           unless no other worker is left.
InputGone      a part or a map output could not be read    The task pauses. Copies are restored or the
                                                           output is recomputed
                                                           (`mapreduce.engines.ring.replicas`).
=============  ==========================================  ===============================================

An input that a worker could not store is also InputGone; see `mapreduce.engines.ring.leader.full_peers`.

Only tries that follow a pause count towards the limit, and none while an awaited peer may have the input
(`mapreduce.engines.ring.leader.absent_peers`). The counts belong to one run of a stage: a recomputation or a
takeover resets them.
"""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

from msgspec.structs import replace

from mapreduce.engines.protocol.failures import is_for_lack_of_room
from mapreduce.engines.protocol.outcome import Failure, FailureKind
from mapreduce.engines.ring.replicas.placement import MAKE_ROOM
from membership.bounds import NodeId

MAX_TRIES = {FailureKind.INPUT_NOT_HERE.value: 15, FailureKind.INPUT_GONE.value: 60}
"""The most tries of one task, by kind of failure. They are `JobsConfig.retry_s` apart."""

# The first failures to fetch a part are usually due to its holder, later ones to the worker.
TRIES_BEFORE_MOVING = 3


class Response(NamedTuple):
    """What to do about a failed attempt.

    Attributes:
        pauses: The leader waits before it grants the task again.
        moves: The next attempt should go to another worker.
        final: If it is set, the job fails with it.
    """

    pauses: bool = False
    moves: bool = False
    final: Failure | None = None


class MissingInputs:
    """The missing inputs of one stage."""

    def __init__(self) -> None:
        self._lacking: set[NodeId] = set()
        self._tries: Counter[tuple[int, str]] = Counter()

    def usable(self, workers: frozenset[NodeId]) -> frozenset[NodeId]:
        """Return the workers that may get tasks."""
        return (workers - self._lacking or workers) if self._lacking else workers

    def failed(
        self, task: int, failure: Failure, workers: frozenset[NodeId], *, is_awaited: bool
    ) -> Response:
        """Take an attempt's failure of any kind; `workers` are all that take tasks."""
        if failure.kind not in MAX_TRIES:
            return Response()
        is_file = failure.kind == FailureKind.INPUT_NOT_HERE
        if is_file:
            self._lacking.add(failure.node)
            if workers - self._lacking:
                return Response(moves=True)
        tries = self._tries[task, failure.kind] + 1
        if is_awaited:
            tries = min(tries, TRIES_BEFORE_MOVING)
        self._tries[task, failure.kind] = tries
        if tries < MAX_TRIES[failure.kind]:
            return Response(pauses=True, moves=is_file or tries >= TRIES_BEFORE_MOVING)
        if is_file:
            kind = FailureKind.INPUT_ERROR
            advice = (
                "no running peer has it as it was at submission: it was changed or removed, or the peers "
                "that had it are gone. Submit the job again, or store the file with 'ringreduce put'"
            )
        elif is_for_lack_of_room(failure):
            kind = FailureKind.ENVIRONMENT_FAILED
            advice = MAKE_ROOM
        else:
            kind = FailureKind.ENVIRONMENT_FAILED
            advice = (
                f"gave up after {tries} tries: check that the peers can reach each other's data ports, and "
                "submit the job again"
            )
        return Response(final=replace(failure, kind=kind, message=f"{failure.message}; {advice}"))
