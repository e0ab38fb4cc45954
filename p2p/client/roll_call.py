"""Finds out which peers answer now, for one that has stopped (`p2p.process.runner`).

Asks peers.
"""

from __future__ import annotations

from collections.abc import Sequence

from membership.bounds import NodeId
from p2p.client.connection import Client
from p2p.errors import PeerError
from p2p.messages.questions import AskMembers, MembersAre
from p2p.transport.keys import KeySet

PATIENCE_S = 1.0


def answering_peers(keys: KeySet, addresses: Sequence[str]) -> list[NodeId]:
    """Return the ids of the peers that answer at these addresses."""
    try:
        with Client(keys, addresses, timeout_s=PATIENCE_S) as client:
            questions = [(address, AskMembers(number=0)) for address in addresses]
            answers = client.gather(questions, MembersAre, lambda _: PATIENCE_S)
    except PeerError:
        return []
    return [NodeId(answer.me) for answer in answers if answer is not None]
