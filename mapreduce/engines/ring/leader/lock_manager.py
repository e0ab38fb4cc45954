"""The leader's side of `protocol.lock_protocol`: writes a job's lock claims to the register.

A *claim* is a task's request for a lock, and a *claimant* is that claim's name in the register's table.

Theory of operation
-------------------
The lock manager knows the last chosen table, each peer's latest list of claims, and each claimant's lease.
Whenever no change is pending, it compares them and proposes all differences as one change:

==========================================  ============================================================
a claimant                                  what is proposed
==========================================  ============================================================
is claimed, waits, and is not in the table  it queues
is claimed with a token that is not its     nothing: it lost its lock, and is told so
own in the table
is in a list that has no answer yet         its lease is renewed; lists alone cause at most one change
                                            in `lock_renew_s`
is in the table, and its peer has since     it is removed
sent a list without it
is in the table, and its lease is over      it is evicted, and its peer's list is forgotten
waits, and its peer is gone                 the same
==========================================  ============================================================

The lock manager starts by reading the table. Every claimant in it gets a fresh lease, since the previous lock
manager may have just renewed it. Two concurrent lock managers (one deposed without knowing it) amend the same
register and so agree on every holder. At worst they evict each other's waiters, which queue again.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.lock_protocol import (
    AmendLocks,
    HasLocks,
    HeldLock,
    LockClaim,
    TellLocks,
    WantLocks,
)
from membership.bounds import NodeId
from membership.consensus.locks import LockTable, Stamp

ManagerEffect = AmendLocks | TellLocks


@dataclass(slots=True)
class _Peer:
    """A peer's latest claims, by claimant; `answered` is the last list that a chosen change followed."""

    session: int
    number: int
    claims: dict[str, LockClaim]
    answered: int = 0


class LockManager:
    """The locks of one job under one leadership."""

    def __init__(self, *, job: str, config: JobsConfig) -> None:
        self._job = job
        self._config = config
        self._table: LockTable | None = None
        self._peers: dict[NodeId, _Peer] = {}
        self._leases: dict[str, float] = {}
        self._stamps: dict[str, Stamp] = {}  # in the last table that was chosen
        self._is_busy = False  # a change is under way
        self._proposed: tuple[tuple[str, str], ...] = ()
        self._answering: list[tuple[NodeId, int, int]] = []  # the lists that it follows: session and number
        self._retry_at = inf
        self._full_until = -inf  # the table took no more claimants
        self._renew_at = -inf

    def start(self) -> list[ManagerEffect]:
        """Read the table."""
        self._proposed = ()
        self._answering = []
        return [AmendLocks()]

    def receive(self, message: WantLocks, sender: NodeId, now: float) -> list[ManagerEffect]:
        """Take a peer's list.

        Args:
            sender: The connection has authenticated this peer.
        """
        known = self._peers.get(sender)
        if known is not None and (message.session, message.number) <= (known.session, known.number):
            return []
        claims = {_claimant(sender, message.session, claim.serial): claim for claim in message.claims}
        answered = known.answered if known is not None and known.session == message.session else 0
        self._peers[sender] = _Peer(message.session, message.number, claims, answered)
        for claimant in claims:
            self._leases[claimant] = now + self._config.lock_lease_s
        return self._amend(now)

    def peer_is_gone(self, node: NodeId, now: float) -> list[ManagerEffect]:
        """Evict the waiters of a peer that has died or left. Its holders may only be cut off."""
        self._peers.pop(node, None)
        for claimant in self._leases:
            if _node_of(claimant) == node and claimant not in self._stamps:
                self._leases[claimant] = now
        return self._amend(now)

    def on_chosen(self, table: LockTable, now: float) -> list[ManagerEffect]:
        """The change is chosen; this is the table after it."""
        before, self._stamps = self._stamps, table.stamps()
        self._table = table
        self._is_busy = False
        self._retry_at = inf
        claimants = frozenset(table.claimants())
        if any(claimant not in claimants for _, claimant in self._proposed):
            self._full_until = now + self._config.retry_s
        for claimant in claimants:
            self._leases.setdefault(claimant, now + self._config.lock_lease_s)
        for holder, stamp in self._stamps.items():
            if before.get(holder) != stamp:
                self._leases[holder] = now + self._config.lock_lease_s
        listed = {claimant for peer in self._peers.values() for claimant in peer.claims}
        for claimant in [one for one in self._leases if one not in claimants and one not in listed]:
            del self._leases[claimant]
        notified = {_node_of(holder) for holder in self._stamps if holder not in before}
        for node, session, number in self._answering:
            if (peer := self._peers.get(node)) is not None and peer.session == session:
                peer.answered = number
                notified.add(node)
        self._answering = []
        told = [_answer(self._job, node, one, table) for node, one in self._peers.items() if node in notified]
        return [*told, *self._amend(now)]

    def on_failed(self, now: float) -> list[ManagerEffect]:
        """The outcome of the change is unknown: read the table again after a delay."""
        self._table = None
        self._is_busy = False
        self._retry_at = now + self._config.retry_s
        return []

    def tick(self, now: float) -> list[ManagerEffect]:
        """Do what is due."""
        if self._table is None and self._retry_at <= now:
            self._retry_at = inf
            return self.start()
        return self._amend(now)

    def next_deadline(self) -> float:
        """When to be ticked again (seconds)."""
        if self._is_busy:
            return inf
        if self._table is None:
            return self._retry_at  # until the table is read, nothing else can be done, however long it is due
        full_until = self._full_until if self._full_until > -inf else inf
        return min(full_until, self._renew_at if self._unanswered() else inf, *self._leases.values())

    # -- inside ----------------------------------------------------------------------------------------------

    def _amend(self, now: float) -> list[ManagerEffect]:
        """Propose the change that makes the table match the peers' claims."""
        if self._is_busy or self._table is None:
            return []
        for claimant in [claimant for claimant, until in self._leases.items() if until <= now]:
            del self._leases[claimant]
            peer = self._peers.get(_node_of(claimant))
            if peer is not None and claimant in peer.claims:
                del self._peers[_node_of(claimant)]
        known = list(self._table.claimants())
        releases = [claimant for claimant in known if self._is_released(claimant)]
        evictions = [
            (claimant, self._stamps.get(claimant)) for claimant in known if claimant not in self._leases
        ]
        there = frozenset(known)
        listed = [pair for peer in self._peers.values() for pair in peer.claims.items()]
        claims: list[tuple[str, str]] = []
        if self._full_until <= now:
            self._full_until = -inf
            claims = [
                (claim.lock, claimant)
                for claimant, claim in listed
                if claimant not in there and not claim.token
            ]
        unanswered = self._unanswered()
        if not (releases or evictions or claims or (unanswered and self._renew_at <= now)):
            return []
        self._is_busy = True
        self._proposed = tuple(claims)
        self._renew_at = now + self._config.lock_renew_s
        self._answering = [(node, peer.session, peer.number) for node, peer in unanswered.items()]
        renewals = tuple([claimant for peer in unanswered.values() for claimant in peer.claims])
        return [
            AmendLocks(
                claims=tuple(claims), releases=tuple(releases), renewals=renewals, evictions=tuple(evictions)
            )
        ]

    def _unanswered(self) -> dict[NodeId, _Peer]:
        return {node: peer for node, peer in self._peers.items() if peer.answered < peer.number}

    def _is_released(self, claimant: str) -> bool:
        """Whether a list omits a claim. An earlier list does too, if another lock manager has queued it."""
        node, session, serial = claimant.rsplit("/", 2)
        peer = self._peers.get(NodeId(node))
        if peer is None or claimant in peer.claims:
            return False
        return (int(session), int(serial)) <= (peer.session, peer.number)


def _answer(job: str, node: NodeId, peer: _Peer, table: LockTable) -> TellLocks:
    """Tell a peer the state of its claims."""
    tokens = table.tokens()
    held = [
        HeldLock(serial=claim.serial, token=tokens[claimant])
        for claimant, claim in peer.claims.items()
        if claimant in tokens and claim.token in (0, tokens[claimant])
    ]
    lost = [
        claim.serial
        for claimant, claim in peer.claims.items()
        if 0 < claim.token <= table.last_token and tokens.get(claimant) != claim.token
    ]
    answer = HasLocks(job=job, session=peer.session, held=tuple(held), lost=tuple(lost), number=peer.answered)
    return TellLocks(node, answer)


def _claimant(node: NodeId, session: int, serial: int) -> str:
    return f"{node}/{session}/{serial}"


def _node_of(claimant: str) -> NodeId:
    return NodeId(claimant.rpartition("/")[0].rpartition("/")[0])
