"""The client side of restarting a job: sends the request and explains the reply."""

from __future__ import annotations

from collections.abc import Sequence

from p2p.client.connection import Client
from p2p.errors import NoPeerReached, PeerError
from p2p.messages.restarts import JobRestarted, RestartJob
from p2p.transport.keys import KeySet

# Longer than the peer needs to collect the votes and wait for the new record keepers.
ANSWER_WAIT_S = 20.0
PASSING = frozenset({"busy", "silent"})


class NotRestarted(PeerError):
    """The job needs no restart, or nothing is left to restart it from."""


class _RestartClient(Client):
    topics = frozenset({"restarts"})


def restart(keys: KeySet, addresses: Sequence[str], job: str) -> JobRestarted:
    """Continue a job without its silent record keepers, which are declared permanently lost.

    Args:
        addresses: The first of these peers that is reached restarts the job.
        job: The id must be complete.

    Returns:
        The lost keepers, the new keepers, and the state from which the job continues.

    Raises:
        NotRestarted: its record has a quorum, or it has ended, or no peer knows it.
        NoPeerReached: no peer answers, or one on the ring does not; try again later.
    """
    with _RestartClient(keys, addresses, timeout_s=ANSWER_WAIT_S) as client:
        answer = client.ask(RestartJob(number=0, job=job), JobRestarted)
    if answer.reason:
        kind = NoPeerReached if answer.reason in PASSING else NotRestarted
        raise kind(f"job {job[:12]} is not restarted: {answer.text}")
    return answer
