"""Measures the time from the loss of a peer to a job that would survive the next one.

Only the job's leader knows that, and only once it has noticed the loss: before, it sees no risk either. So
the job has healed when its leader counts the lost peer as silent or dead, has replaced it as a record keeper,
and names no risk (`JobView.risk`). Each peer is asked directly, so no answer is a cached one.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import ExitStack, suppress

from membership.swim.config import LAN
from membership.view import Status
from p2p.client.job_client import JobClient
from p2p.errors import PeerError
from p2p.messages.jobs import Follow, JobIs
from p2p.messages.questions import AskMembers, MembersAre
from p2p.transport.key_source import KeySource
from tools.chaos.cluster import Cluster

ASK_EVERY_S = 0.2
ANSWER_LIMIT_S = 1.0


def await_healing(cluster: Cluster, job: str, lost: str, is_over: Callable[[], bool]) -> bool:
    """Return True as soon as a job on `--profile lan` has healed from a peer's loss, False once `is_over`."""
    keys = KeySource(directory=cluster.keys).load().keys
    suspected_at: dict[str, float] = {}
    clients: dict[str, JobClient] = {}
    with ExitStack() as stack:
        while not is_over():
            for peer in cluster.serving():
                if peer.id not in clients:
                    client = JobClient(keys, (peer.address,), timeout_s=ANSWER_LIMIT_S)
                    clients[peer.id] = stack.enter_context(client)
                with suppress(PeerError):
                    if _has_noticed(clients[peer.id], lost, suspected_at):
                        view = clients[peer.id].ask(Follow(number=0, job=job), JobIs).view
                        leads = view and view.is_fresh and view.leader == peer.id and not view.state.is_final
                        if view and leads and not view.risk and lost not in view.members:
                            return True
            time.sleep(ASK_EVERY_S)
    return False


def _has_noticed(client: JobClient, lost: str, suspected_at: dict[str, float]) -> bool:
    """Whether a peer counts the lost one as silent or dead; notes when each was first seen to suspect it."""
    answer = client.ask(AskMembers(number=0), MembersAre)
    status = next((member.status for member in answer.members if member.id == lost), Status.DEAD)
    if status is not Status.SUSPECT:
        return not status.in_ring
    since = suspected_at.setdefault(answer.me, time.monotonic())
    return time.monotonic() - since >= LAN.silent_s * (1 + answer.health)
