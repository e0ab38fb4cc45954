"""The effects and events that the register state machines return.

The *shell* is the code that performs them on disk and network. In a peer, that is `p2p.core.registers`.

**The contract of the shell.** Effects are performed in the order in which they are returned.

* `Save` is complete when the state would survive a power loss: written *and* synced. Any later effect, in the
  same list or a later list of the same machine, may depend on it, because a proposer counts its own
  acceptor's vote immediately. Several lists may share one sync, provided that no effect after a `Save`, in
  its list or a later one, is performed before that sync returns.
* A `Save` that has changed nothing on disk, for lack of room, may be repeated. Until it succeeds the shell
  performs no later effect of that key.
* Any other failed `Save` stops the whole state machine. The shell performs none of the later
  effects and drops the machine, and the acceptor sends no more replies. The shell must not retry the sync:
  the kernel may have forgotten which pages were dirty and report a false success (Rebello et al., "Can
  Applications Recover from fsync Failures?", 2020). On restart the shell reads the disk, rewrites whatever
  the failed sync may have missed, and syncs before it sends anything. Unreadable state counts as a lost disk:
  the acceptor restarts with a new disk id.
* `SendTo` may safely be lost, delayed or duplicated. A message to our own node must reach our own machine.
* `Report` goes to the owner of the key and is never lost.
"""

from __future__ import annotations

from msgspec import Struct

from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.messages import RegisterMessage
from membership.consensus.register import Ballot, Fence, Group, Record


class SendTo(Struct, frozen=True):
    """Send a message to a node, once, without waiting."""

    to: NodeId
    message: RegisterMessage


class Save(Struct, frozen=True):
    """Make an acceptor's state for a key durable before any later effect. None deletes it."""

    key: str
    state: bytes | None


class Founded(Struct, frozen=True, kw_only=True):
    """The register exists: a majority holds the founder's record, or a later one; `group` is the handle."""

    group: Group


class Committed(Struct, frozen=True, kw_only=True):
    """A change is chosen. `record` is the register right after it (and before the next of the same batch).

    Where `record.terminal` was reached before it, the change had no effect.
    """

    key: str
    proposal: int
    record: Record
    fence: Fence


class Refused(Struct, frozen=True, kw_only=True):
    """A change had no effect and never will: its payload is too large."""

    key: str
    proposal: int
    payload_bytes: int
    payload_bytes_max: int


class Abandoned(Struct, frozen=True, kw_only=True):
    """The proposer has given these changes up.

    Those in `uncertain` were in the last round and may take effect. So may others, from an outbid round.
    """

    key: str
    proposals: tuple[int, ...]
    uncertain: tuple[int, ...]


class Leads(Struct, frozen=True, kw_only=True):
    """We are the distinguished proposer from here on, and have read the register."""

    key: str
    record: Record
    fence: Fence


class LeaderHeard(Struct, frozen=True, kw_only=True):
    """Another node claims to lead the key. Reported once for each leader of each group."""

    key: str
    leader: NodeId
    fence: Fence


class Outbid(Struct, frozen=True, kw_only=True):
    """We stopped leading the key, or trying to: another proposer took over, or we resigned.

    `by` is the higher ballot. It is None if we resigned or only learned of a later group.
    """

    key: str
    by: Ballot | None


class GroupChanged(Struct, frozen=True, kw_only=True):
    """A later epoch has begun: a record of it is chosen."""

    group: Group


class QuorumLost(Struct, frozen=True, kw_only=True):
    """A round cannot reach a majority. It keeps retrying; nothing is decided meanwhile.

    Attributes:
        missing: These members have not voted in the round.
        needed: This many members are a majority.
    """

    key: str
    group: Group
    missing: tuple[AcceptorId, ...]
    needed: int


class QuorumRegained(Struct, frozen=True, kw_only=True):
    """A majority has answered again."""

    key: str


RegisterEvent = (
    Founded
    | Committed
    | Refused
    | Abandoned
    | Leads
    | LeaderHeard
    | Outbid
    | GroupChanged
    | QuorumLost
    | QuorumRegained
)


class Report(Struct, frozen=True):
    """Report an event to the owner of a key."""

    event: RegisterEvent


RegisterEffect = SendTo | Save | Report
"""Everything the machines of a register return."""
