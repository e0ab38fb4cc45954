"""What a peer knows of the peers of other releases, which it counts as absent (`p2p.messages.releases`).

It sees their frames on connections with a peer key: refusals of its join requests, and messages sent to its
address. The later release keeps the ring:

- A peer of an earlier release is only named, with the remedy.
- A peer that hears a later release, and is alone, has missed an upgrade. It is *cut off*: it accepts no jobs
  and no names, so that it forms no second ring.

Both end when the other peer has joined our ring (a peer keeps its id across upgrades), or `LASTS_S` after it
has disappeared.

Pure: time comes as an argument.
"""

from __future__ import annotations

from mapreduce.system.plain_text import some_of
from membership.bounds import NodeId
from membership.view import View
from p2p.bounds import Recent
from p2p.messages.files import BeginPut, NameFile, NameMany
from p2p.messages.jobs import Submit
from p2p.messages.releases import UPGRADE_PEERS

CUT_OFF = "cut-off"
"""The kind of refusal."""

LASTS_S = 60.0
"""How long a peer counts as present after its last frame. Seeds are retried at least twice as often."""

MAX_HEARD = 64
"""Of more, the last heard are remembered."""

REFUSED_MEANWHILE = frozenset({Submit, BeginPut, NameFile, NameMany})


class OtherReleases:
    """The peers that speak another protocol version.

    Args:
        ours: It is our protocol version.
    """

    def __init__(self, ours: int) -> None:
        self._ours = ours
        self._heard = Recent[NodeId, tuple[int, float, str]](MAX_HEARD)  # version, until when, address

    def hear(self, node: NodeId, version: int, remote: str, now: float) -> None:
        """A peer of our cluster speaks this version."""
        # The first address stays: that of a frame which it sends differs from that of its reply.
        _, _, address = self._heard.get(node) or (version, now, remote)
        self._heard[node] = version, now + LASTS_S, address

    def cut_off(self, view: View, now: float) -> str:
        """Return why this peer is cut off, "" if it is not."""
        later = self._outside(view, now, is_later=True)
        if not later or len(view.ring_members) > 1:
            return ""
        return (
            f"this peer takes no jobs and no files, because {_subject(later)} a later release:"
            f" with that release, {UPGRADE_PEERS}"
        )

    def earlier_peers(self, view: View, now: float) -> str:
        """Name the peers of earlier releases, and the remedy; "" if there are none."""
        earlier = self._outside(view, now, is_later=False)
        if not earlier:
            return ""
        return f"{_subject(earlier)} an earlier release, which counts as absent: {UPGRADE_PEERS}"

    def _outside(self, view: View, now: float, *, is_later: bool) -> list[str]:
        return sorted(
            f"{node} ({remote})" if remote else node
            for node, (version, until, remote) in self._heard.items()
            if now < until
            and (version > self._ours) == is_later
            and not ((member := view.get(node)) and member.status.in_ring)
        )


def _subject(peers: list[str]) -> str:
    return f"peer {peers[0]} runs" if len(peers) == 1 else f"peers {some_of(peers)} run"
