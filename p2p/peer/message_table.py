"""The table of all messages between peers and clients: tag, type, and the sender's least role.

Tags are for ever: a message that is no longer spoken leaves its number unused.  236–239 deliveries
(`p2p.messages.deliveries`), 16–18 pages (`p2p.messages.pages`), 1–15 membership and what is
passed on (`p2p.peer.forwarding`), 20–39 questions about the ring (`p2p.messages.questions`,
`p2p.messages.ring`), 40–55 registers and transfers, 56, 57, 156 and 157
restarts of jobs (`p2p.messages.restarts`, `p2p.jobs.recovery.restart_votes`), 60–89 leaders and workers
(`p2p.messages.leader_worker`), 90–105, 58, 59, 176 and 177 jobs (`p2p.messages.jobs`), 106–119,
131–149, 212 and 213 about files (`p2p.messages.files`), 120–130 what peers ask each other about jobs
(`p2p.messages.inquiries`), 150–155, 190 and 218 results (`p2p.messages.results`), 160–169 traces
and logs (`p2p.messages.traces`), 210 and 211 a machine's own files (`p2p.messages.own_files`), 220 and 221
kept steps (`p2p.messages.kept`), 240–242 direct calls (`p2p.messages.calls`), 248 and 249 shared folders
(`p2p.messages.shares`), 250 and 251 blocks of read-only files (`p2p.messages.relay`), 232 and 233 caches
(`p2p.messages.caches`)."""

from __future__ import annotations

from functools import cache
from typing import get_args

from membership.consensus import messages as r
from membership.consensus.register import Group
from membership.swim import messages as swim
from p2p.core.data_ports import LinkSaturated, ProbeUnanswered
from p2p.jobs.recovery.pair_rules import PAIR_KINDS
from p2p.jobs.recovery.restart_votes import VOTE_KINDS
from p2p.messages.caches import CACHE_KINDS
from p2p.messages.calls import CALL_KINDS
from p2p.messages.deliveries import DELIVERY_KINDS
from p2p.messages.file_upkeep import FILE_KINDS
from p2p.messages.inquiries import INQUIRY_KINDS
from p2p.messages.jobs import QUESTION_KINDS
from p2p.messages.kept import KEPT_KINDS
from p2p.messages.leader_worker import JOB_KINDS
from p2p.messages.own_files import OWN_FILE_KINDS
from p2p.messages.pages import PAGE_KINDS
from p2p.messages.questions import COMMON_KINDS
from p2p.messages.relay import RELAY_KINDS
from p2p.messages.restarts import RESTART_KINDS
from p2p.messages.results import RESULT_KINDS
from p2p.messages.ring import RING_KINDS
from p2p.messages.shares import SHARE_KINDS
from p2p.messages.traces import TRACE_KINDS
from p2p.messages.wire import Kind, WireFormat, among_peers
from p2p.peer.forwarding import FORWARD_KIND
from p2p.transfers.inbound import NotReadable, Received, Stored

KINDS: tuple[Kind, ...] = (
    *among_peers(
        (1, swim.Ping),
        (2, swim.Ack),
        (3, swim.Nack),
        (4, swim.PingRequest),
        (5, swim.Gossip),
        (6, swim.SyncRequest),
        (7, swim.SyncState),
        (8, swim.Conflict),
        (10, LinkSaturated),
        (40, r.Prepare),
        (41, r.Promise),
        (42, r.Accept),
        (43, r.Accepted),
        (44, r.Nack),
        (45, r.Birth),
        (46, r.Born),
        (47, r.Unborn),
        (48, Group),
        (49, r.Heartbeat),
        (50, r.AskHearing),
        (51, r.Hearing),
        (52, Received),
        (53, Stored),
        (54, NotReadable),
        (55, ProbeUnanswered),
    ),
    FORWARD_KIND,
    *PAGE_KINDS,
    *COMMON_KINDS,
    *RING_KINDS,
    *RESTART_KINDS,
    *VOTE_KINDS,
    *PAIR_KINDS,
    *JOB_KINDS,
    *QUESTION_KINDS,
    *INQUIRY_KINDS,
    *FILE_KINDS,
    *DELIVERY_KINDS,
    *RESULT_KINDS,
    *TRACE_KINDS,
    *KEPT_KINDS,
    *OWN_FILE_KINDS,
    *CACHE_KINDS,
    *CALL_KINDS,
    *SHARE_KINDS,
    *RELAY_KINDS,
)

assert set(get_args(swim.Message)) <= {kind.message for kind in KINDS}, (
    "membership speaks a message without a tag"
)


@cache
def wire_format() -> WireFormat:
    """The wire format of this version, compiled."""
    return WireFormat(KINDS)
