"""One Paxos register per key: its record, its group changes, and the safety argument.

Theory of operation
-------------------
A *register* is one value, a `Record`, that a small fixed group of acceptors keeps together. It is read and
changed by proposers, of which there may be any number at once: each change is a pure function from the
record to its next payload. There is no log and no leader that the safety depends on; this is CASPaxos (D.
Rystsov, "CASPaxos: Replicated State Machines without logs", 2018), which is single-decree Paxos (L. Lamport,
"Paxos Made Simple", 2001) run over and over on a register, each time with a higher *ballot*.

    proposer                                  each acceptor of the epoch's members
    ────────                                  ────────────────────────────────────
    Prepare(ballot b)          ────────►      promise to accept nothing below b          (on disk first)
                               ◄────────      Promise(the record it accepted last, and at which ballot)
    a majority promised: take the record that was accepted at the highest ballot, apply the change
    Accept(b, next record, b') ────────►      unless it promised more than b: accept it,
                               ◄────────      promise b' as well, and say Accepted(b)    (on disk first)
    a majority accepted: the record is chosen

The distinguished proposer, or leader, of a key (see `membership.consensus.election`) attaches its next
prepare, b', to each accept. In the steady state a change therefore takes one round trip and one fsync.
Changes that arrive during a round share the next one.

*The group.* The record lists its acceptors. The members of an *epoch* never change. To replace dead members,
a proposer seals the epoch and opens the next with a new group:

    epoch e:    … ─► record ─► record, sealed_to = C'           a change like any other, by members C
    copy:       Birth(successor of the sealed record)  ────►    a majority of C' has it on disk
    epoch e+1:  successor ─► …                                  prepared and accepted by members C'

Birth rule: an acceptor is *born* in an epoch when it first stores a record of that epoch. Until it is born in
e+1, it makes no promise there; its reply `Unborn` asks for a record and is not a vote. It gets the record
from a `Birth`, or from an `Accept` of that epoch, which proves that a majority is born. Once born in e+1, it
answers requests for e only by redirecting to the later group. A key's first epoch starts in the same way,
from the record written by its founder.

*Generations.* If a majority of a group is permanently lost, its register can never decide again, and the
group must not be shrunk. Only an operator can know that the loss is permanent and start another generation: a
new register under the same key, whose acceptors discard the old one. `(generation, epoch)` is a `GroupPlace`.
An acceptor answers requests for a lower `place` with its own group. Each founding uses a unique number, so
any two generations are ordered, even if they have different founders.

*Acceptor identity.* A promise lasts only as long as the disk that stores it, so an acceptor is (node, disk).
The disk id is created with the data directory and lost with it. A peer that returns with an empty disk is a
new acceptor and belongs to no group until an epoch names it. Reusing the old id would break its promises.

Modules
-------
=============  ==================================================================================
`register`     values and pure functions: records, ballots, places, majorities, the next group
`messages`     the messages between proposers and acceptors
`effects`      the effects and events that the state machines return
`config`       timeouts and limits, and their validation
`acceptor`     promises and votes of one node, for all keys
`vote_format`  a vote's encoding on disk
`proposer`     rounds of one key from one node: prepare, accept, retry, seal, open
`tally`        the replies to one round
`election`     which member tries to become the distinguished proposer of a key, and when
`registers`    a node's acceptor, proposers and elections, behind one `receive` and `tick`
`locks`        payloads and changes of named locks
=============  ==================================================================================

Why it is safe
--------------
Claim: in each generation the chosen records form one sequence, each derived from the one before by one batch
of changes; so reads and changes are linearizable, and a register with absorbing states ends in at most one of
them. Assume acceptors keep what they persisted before they answered, or never answer again under that name.

1. *A ballot identifies one record.* A ballot is (round, node, life). `life` identifies one start of one
   process, which uses each round number once (`BallotSource`). A proposer never changes the record that it
   proposes at a ballot.
2. *Within an epoch a chosen record is never lost.* Let v be chosen at b. A proposer that sends an accept
   above b has promises from a majority, and any two majorities of a fixed group share an acceptor. That
   acceptor accepted v at b before it promised, since afterwards it would have rejected b. So the proposer saw
   v or a record accepted above b, which by induction over ballots is derived from v.
   The distinguished proposer skips the prepare for b' and counts each Accepted(b) as a promise for b'. This
   is sound because an acceptor that replies Accepted(b) to Accept(b, b') holds v at b, has accepted nothing
   above b, and has saved a promise of at least b'. This also holds if another proposer delivered v first by
   replaying Accept(b) without b' (step 4): the original accept raises the promise before its reply. A
   majority of such replies is thus a majority of promises for b', with v as the highest accepted record.
3. *Sealing ends an epoch.* Every change is the identity on a sealed record (`derive`). So once a record with
   sealed_to = C' is chosen in e, all later choices in e equal it, and C' is unique for e.
4. *An epoch starts only from that record.* A Birth of e+1 is sent only by a proposer that knows the sealed
   record is chosen, or is copied from an acceptor born that way. All births of e+1 are therefore equal. A
   proposer sends accepts in e+1 only after a majority of C' has promised, and only born acceptors promise. So
   it builds on the successor of the last record chosen in e, or on a record derived from that. An acceptor
   born by an Accept has not voted in e+1 before, so it is equivalent to one born in time. A Birth or Accept
   replayed to an unborn acceptor was sent before, so it is equivalent to a delayed message. An acceptor may
   discard its vote in e when it is born in e+1 or learns that others were: it no longer votes in e, and not
   voting breaks no promise.
5. *Terminal states absorb.* `derive` leaves a terminal payload unchanged. The group of a terminal record can
   still be repaired, so that the payload outlives the original members.
6. *Changes may be applied twice.* If a proposer does not know the outcome of a change, because it was outbid
   or moved to the next epoch, it applies the change again to the record it then reads. A change must
   therefore recognise its own effect: winners are written once, and an operation that must count once carries
   an id. This is the contract of `Change`.
7. *Safety does not depend on time.* No step above uses a clock, lease, suspicion or heartbeat. These decide
   which node proposes and when, never what is chosen. Even the leader reads through a round.

Not guaranteed:

* Progress without a majority of the current epoch's members. `QuorumLost` names the missing ones.
* One sequence across generations. The founder discards whatever the lost generation may still hold. If that
  generation was not really lost, both choose records until they learn of each other; then the later wins.
* A single register if two founders choose different groups for one generation of a key. Each acceptor serves
  the first group it learns of, but both groups may reach a majority. A caller that might found twice must fix
  the group beforehand.
* Anything in the presence of a Byzantine acceptor.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from membership.bounds import Few, Key, MaybeNode, NodeId, Paged, UInt
from membership.consensus.acceptor_id import AcceptorId
from membership.errors import InvalidGroup


class Ballot(Struct, frozen=True, order=True, array_like=True):
    """One attempt of one proposer; of two, the greater outbids the other.

    Attributes:
        round: It counts attempts. A proposer outbids others by a higher round.
        node: It names the proposer, so that ballots of equal rounds differ.
        life: It identifies one start of that node's process, as `Member.session` does.
    """

    round: UInt
    node: MaybeNode
    life: UInt


NO_BALLOT = Ballot(0, NodeId(""), 0)
"""Below every proposer's ballot: the one at which an acceptor holds the record that it was born with."""


class BallotSource:
    """Issues unique ballots for all keys of one process.

    Args:
        node, life: They go into each `Ballot`.
    """

    __slots__ = ("_life", "_node", "_round")

    def __init__(self, node: NodeId, life: int) -> None:
        self._node = node
        self._life = life
        self._round = 0  # It is that of the latest ballot.

    def above(self, ballot: Ballot) -> Ballot:
        """Take a ballot that outbids the given one and all that were taken before."""
        self._round = max(self._round, ballot.round) + 1
        return Ballot(self._round, self._node, self._life)


class GroupPlace(Struct, frozen=True, order=True, array_like=True):
    """Identifies one of a key's groups; ordered by creation."""

    generation: UInt
    epoch: UInt


class Group(Struct, frozen=True, kw_only=True, array_like=True, eq=False):
    """The acceptors of a key at one `place`: the handle by which a register is found.

    Attributes:
        key: It names the register.
        members: They never change within an epoch.
        settled: A majority of the members is known to be born. Until then the previous group is needed,
            because it may be the only source of this group's first record.

    Raises:
        InvalidGroup: no members, or one of them twice.
    """

    key: Key
    place: GroupPlace
    members: Few[AcceptorId]
    settled: bool = False

    def __post_init__(self) -> None:
        _check_members(self.members)

    def __eq__(self, other: object) -> bool:
        # The same group, whether or not it is settled yet.
        return isinstance(other, Group) and self._identity == other._identity

    def __hash__(self) -> int:
        return self._identity.__hash__()

    @property
    def _identity(self) -> tuple[str, GroupPlace, tuple[AcceptorId, ...]]:
        return self.key, self.place, self.members


class Fence(Struct, frozen=True, order=True, array_like=True):
    """A fencing token that grows with each new leader. Orders with a lower one are ignored."""

    place: GroupPlace
    ballot: Ballot


class Record(Struct, frozen=True, kw_only=True, array_like=True):
    """What a register holds.

    Attributes:
        members: These acceptors vote in this epoch, and stand for leader in this order.
        sealed_to: These acceptors form the next epoch. It is empty while this one is open.
        terminal: No further change alters the payload.
        payload: Only the register's owner knows its format. One that has pages ends with a `PAGE_BREAK`.

    Raises:
        InvalidGroup: no members, or one of them twice.
    """

    generation: UInt
    epoch: UInt
    members: Few[AcceptorId]
    sealed_to: Few[AcceptorId] = ()
    terminal: bool = False
    payload: Paged = b""

    def __post_init__(self) -> None:
        _check_members(self.members)
        if self.sealed_to:
            _check_members(self.sealed_to)

    @property
    def place(self) -> GroupPlace:
        """The generation and epoch."""
        return GroupPlace(self.generation, self.epoch)

    @property
    def sealed(self) -> bool:
        """Whether this epoch is over."""
        return bool(self.sealed_to)


def _check_members(members: Sequence[AcceptorId]) -> None:
    if not members:
        raise InvalidGroup("a register needs at least one member")
    if len(set(members)) != len(members):
        raise InvalidGroup(f"a register's members must be distinct, not {members}")


Change = Callable[[Record], bytes]
"""From a record to its next payload; pure.

If the record already contains the change's effect, the change must leave it unmodified.
"""


def unchanged(record: Record) -> bytes:
    """The change that only reads."""
    return record.payload


def majority(members: Sequence[AcceptorId]) -> int:
    """Return the size of a majority of these members."""
    return len(members) // 2 + 1


def derive(record: Record, change: Change, absorbs: Callable[[bytes], bool]) -> Record:
    """Return the record after a change. All payload changes go through this function.

    Args:
        absorbs: It tells whether a payload is terminal, so that no change may follow.
    """
    if record.sealed or record.terminal:
        return record
    payload = change(record)
    return replace(record, payload=payload, terminal=absorbs(payload))


def seal(record: Record, members: Sequence[AcceptorId]) -> Record:
    """Return the record that ends this epoch in favour of `members`; a sealed one stays as it is."""
    return record if record.sealed else replace(record, sealed_to=tuple(members))


def successor(sealed: Record) -> Record:
    """Return the record that the next epoch is born with."""
    assert sealed.sealed, "only a sealed record has a successor"
    return replace(sealed, epoch=sealed.epoch + 1, members=sealed.sealed_to, sealed_to=())


SMALLEST_GROUP = 3


def next_group(
    members: Sequence[AcceptorId], alive: Sequence[AcceptorId], size: int
) -> tuple[AcceptorId, ...] | None:
    """Return the members for the next epoch, or None if the group cannot be improved.

    Live members stay, in their order, and the first other live acceptors fill the gaps. If fewer than `size`
    are alive, the group has the largest possible odd size, since an even size tolerates no more failures than
    the odd size below it. It never shrinks below three (or `size`, if that is less). Two survivors of three
    can continue and both hold the record, whereas a group of one would depend on a single disk and tolerate
    no additional failure.

    Args:
        members: They form the present group.
        alive: It lists all acceptors believed alive, in the order of the key's owners in the ring.
        size: The group should have this many members. The number must be odd.
    """
    staying = [member for member in members if member in alive]
    if len(staying) == len(members) == size:
        return None
    joining = [acceptor for acceptor in alive if acceptor not in members]
    available = staying + joining
    count = min(size, len(available))
    count -= 1 - count % 2
    if count < min(size, SMALLEST_GROUP):
        return None
    chosen = tuple(available[:count])
    if len(staying) == len(members) and count <= len(members):
        return None  # all members are alive, and the group cannot grow
    return chosen
