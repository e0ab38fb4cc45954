"""What a client is told of a batch that cannot run, or has failed.

Pure: makes messages.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from mapreduce.engines.protocol.outcome import FailureKind
from mapreduce.errors import Cause
from p2p.messages.calls import BatchDeclined, BatchFailed, Obstacle

if TYPE_CHECKING:
    from mapreduce.engines.protocol.outcome import Failure


_OF_THIS_PEER = (FailureKind.ENVIRONMENT_FAILED, FailureKind.INPUT_GONE, FailureKind.NOT_BEGUN)


class Declined(Exception):
    """A batch cannot run on this peer."""

    def __init__(self, obstacle: Obstacle, reason: str) -> None:
        super().__init__(reason)
        self.obstacle = obstacle

    def answer(self, batch: int) -> BatchDeclined:
        """Return the batch's last message."""
        return BatchDeclined(batch, self.obstacle, sendable(str(self)))


def answer_to_failure(batch: int, failure: Failure) -> BatchFailed | BatchDeclined:
    """Return the last message of a batch whose attempt has failed."""
    message = sendable(failure.message)
    if failure.cause is Cause.OUT_OF_MEMORY:  # between two calls, so some may have run
        return BatchFailed(batch, FailureKind.DIED, message, sendable(failure.details))
    if failure.kind not in _OF_THIS_PEER:
        return BatchFailed(batch, failure.kind, message, sendable(failure.details))
    if failure.cause is Cause.BLOCK_LOST:  # a side file, which a new submission uploads again
        return BatchDeclined(batch, Obstacle.NO_CARRIER, message)
    return BatchDeclined(batch, Obstacle.UNABLE, message)


def sendable(text: str) -> str:
    """Escape the lone surrogates that file names can bring into a text, since msgpack refuses them."""
    return text.encode(errors="backslashreplace").decode()
