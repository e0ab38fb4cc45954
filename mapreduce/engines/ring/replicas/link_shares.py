"""Turns the speeds that members gossip into their shares of new data; `p2p.core.own_link` measures them.

Theory
------
Only ratios count. A link is compared with the second fastest, since a transfer needs two ends:

====================================================================  =====================================
its speed                                                             its share
====================================================================  =====================================
unknown, vague, fast, or within `TOLERANCE`                           1, so noise leaves equal links equal
lower                                                                 in proportion
`SLOW_FACTOR` times lower, and the ring can forgo all such links      none: the member marks itself `SLOW`
====================================================================  =====================================

If a whole network slows down, the first member to notice must not look slower than the rest. So each speed
belongs to a numbered *survey*. A member whose speed has fallen begins the next one, and the others follow.
A speed is never compared with one of an earlier survey.

Shares only steer new data. No stored copy moves or is dropped because of them.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import NamedTuple

from mapreduce.engines.ring.replicas.closed_ports import SLOW
from membership.bounds import NodeId
from membership.view import Member, View

LINK = "link"  # the key in a member's meta; a slow member puts the same value under `SLOW`
FAST_BYTES_PER_S = 70_000_000  # alike to a gigabit, so never weak
TOLERANCE = 1.7
SLOW_FACTOR = 4
DISPENSABLE = 0.15  # of the speed of all links together

_NOTE = re.compile(r"([0-9]{1,12})([ +])([0-9]{1,12})")


class Link(NamedTuple):
    """What a member says of its link; zeros if it says nothing.

    Attributes:
        is_vague: The speed is only a lower bound. It can show that other links are weak, but not that this
            one is.
    """

    bytes_per_s: int = 0
    survey: int = 0
    is_vague: bool = False

    @classmethod
    def parse(cls, note: str) -> Link:
        """Read a `note`; zeros if it is malformed."""
        match = _NOTE.fullmatch(note)
        return cls(int(match[1]), int(match[3]), match[2] == "+") if match else cls()

    @property
    def note(self) -> str:
        """The value in its meta."""
        return f"{self.bytes_per_s}{'+' if self.is_vague else ' '}{self.survey}"

    @property
    def known_bytes_per_s(self) -> int:
        """The speed; 0 if it is vague."""
        return 0 if self.is_vague else self.bytes_per_s

    @property
    def is_limited(self) -> bool:
        """Whether the link is known to carry no more than its speed."""
        return 0 < self.known_bytes_per_s < FAST_BYTES_PER_S


def link_of(member: Member) -> Link:
    """Read a member's link from its meta."""
    return next((Link.parse(value) for key, value in member.meta if key in (LINK, SLOW)), Link())


def are_alike(one: float, other: float) -> bool:
    """Whether two speeds may be those of equal links."""
    return max(one, other) <= TOLERANCE * min(one, other)


def shares_of(view: View) -> dict[NodeId, float]:
    """Return the members whose share is below 1, and their shares."""
    links = {member.id: link_of(member) for member in view.ring_members}
    known = {node: link for node, link in links.items() if link.bytes_per_s}
    surveys = sorted({link.survey for link in known.values()})
    references = {survey: _reference(known.values(), survey) for survey in surveys}
    return {
        node: link.bytes_per_s / references[link.survey]
        for node, link in known.items()
        if link.is_limited and TOLERANCE * link.bytes_per_s < references[link.survey]
    }


def is_dispensable(node: NodeId, view: View) -> bool:
    """Whether a member's link adds so little that jobs are quicker if it stores nothing."""
    shares = shares_of(view)
    weak = {one: share for one, share in shares.items() if SLOW_FACTOR * share <= 1}
    total = sum(shares.get(member.id, 1.0) for member in view.ring_members)
    return node in weak and sum(weak.values()) <= DISPENSABLE * total


def speed_text(bytes_per_s: int) -> str:
    """Return a speed as links are sold, such as "25 Mbit/s"."""
    if bytes_per_s >= FAST_BYTES_PER_S:
        return "fast"
    rounded = float(f"{8 * bytes_per_s / 1e6:.2g}")
    return f"{rounded:g} Mbit/s"


def _reference(links: Collection[Link], survey: int) -> int:
    """Return the speed that earns a full share; 0 if too few links are known."""
    speeds = sorted(link.bytes_per_s for link in links if link.survey >= survey)
    return speeds[-2] if len(speeds) > 1 else 0
