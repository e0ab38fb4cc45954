"""What a client and a peer say to each other, as far as one client needs it.

Imports are most of what a short command does.  So a client names its topics, and imports nothing else: not
the other topics, and nothing that peers say among themselves (`p2p.peer.message_table` has all of it).
"""

from __future__ import annotations

from functools import cache
from typing import Literal

from p2p.messages.questions import COMMON_KINDS
from p2p.messages.wire import Kind, WireFormat

__all__ = ["Topic", "client_wire_format"]

Topic = Literal["ring", "jobs", "files", "restarts", "traces", "deliveries", "own_files", "kept"]


@cache
def client_wire_format(topics: frozenset[Topic]) -> WireFormat:
    """The wire format of a client that asks about these topics."""
    kinds: list[Kind] = [*COMMON_KINDS]
    if "ring" in topics:
        from p2p.messages.ring import RING_KINDS

        kinds += RING_KINDS
    if "jobs" in topics:
        from p2p.messages.jobs import QUESTION_KINDS

        kinds += QUESTION_KINDS
    if "files" in topics:
        from p2p.messages.files import FILE_KINDS

        kinds += FILE_KINDS
    if "restarts" in topics:
        from p2p.messages.restarts import RESTART_KINDS

        kinds += RESTART_KINDS
    kinds = [kind for kind in kinds if kind.tag < 120]  # what is above in those topics is among peers
    if "traces" in topics:
        from p2p.messages.traces import TRACE_KINDS

        kinds += TRACE_KINDS
    if "deliveries" in topics:
        from p2p.messages.deliveries import DELIVERY_KINDS

        kinds += DELIVERY_KINDS
    if "own_files" in topics:
        from p2p.messages.own_files import OWN_FILE_KINDS

        kinds += OWN_FILE_KINDS
    if "kept" in topics:
        from p2p.messages.kept import KEPT_KINDS

        kinds += KEPT_KINDS
    return WireFormat(kinds)
