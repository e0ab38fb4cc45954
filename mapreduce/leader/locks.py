"""The leader's side of `mapreduce.protocol.locking`: writes a job's lock claims to the register.

Theory of operation
-------------------
The keeper knows the last chosen table, each peer's latest list of claims, and each claimant's lease. Whenever
no change is pending, it compares them and proposes all differences as one change:

==========================================  ============================================================
a claimant                                  what is proposed
==========================================  ============================================================
is claimed, waits, and is not in the table  it queues
is claimed with a token that is not its     nothing: it lost its lock, and is told so
own in the table
is claimed with a token above all that the  a read, as our table is stale; the next one only after
table knows of                              `retry_s` where it is still above
is in the table, and its peer has since     it is removed
sent a list without it
is in the table, and its lease is over      it is removed, and its peer's list is forgotten
is in the table, and its peer is gone       the same
==========================================  ============================================================

The keeper starts by reading the table. Every claimant in it gets a fresh lease, since the previous keeper may
have just renewed it. Two concurrent keepers (one deposed without knowing it) amend the same register and so
agree on every holder. At worst they evict each other's claimants, which are notified.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from mapreduce.protocol.config import JobsConfig
from mapreduce.protocol.locking import AmendLocks, HasLocks, HeldLock, LockClaim, TellLocks, WantLocks
from membership.consensus.locks import LockTable
from membership.view import NodeId

__all__ = ["KeeperEffect", "LockKeeper"]

KeeperEffect = AmendLocks | TellLocks


@dataclass(slots=True)
class _Peer:
    """A peer's latest claims, by claimant."""

    session: int
    number: int
    claims: dict[str, LockClaim]


class LockKeeper:
    """The locks of one job under one leadership.

    Args:
        job: its id.
        config: `lock_lease_s`, `retry_s`.
    """

    def __init__(self, *, job: str, config: JobsConfig) -> None:
        self._job = job
        self._config = config
        self._table: LockTable | None = None
        self._peers: dict[NodeId, _Peer] = {}
        self._leases: dict[str, float] = {}
        self._is_busy = False  # a change is under way
        self._proposed: tuple[tuple[str, str], ...] = ()
        self._retry_at = inf
        self._full_until = -inf  # the table took no more claimants
        self._read_until = -inf  # a read did not confirm a token that a claimant reports

    def start(self) -> list[KeeperEffect]:
        """Read the table."""
        self._proposed = ()
        return [AmendLocks()]

    def receive(self, message: WantLocks, sender: NodeId, now: float) -> list[KeeperEffect]:
        """Take a peer's list.

        Args:
            message: the list.
            sender: the peer that sent it, as authenticated by the connection.
            now: in seconds.
        """
        known = self._peers.get(sender)
        if known is not None and (message.session, message.number) <= (known.session, known.number):
            return []
        claims = {_claimant(sender, message.session, claim.serial): claim for claim in message.claims}
        self._peers[sender] = _Peer(message.session, message.number, claims)
        for claimant in claims:
            self._leases[claimant] = now + self._config.lock_lease_s
        return [*self._tell([sender]), *self._amend(now)]

    def peer_is_gone(self, node: NodeId, now: float) -> list[KeeperEffect]:
        """Evict the claimants of a peer that has died or left."""
        for claimant in self._leases:
            if _node_of(claimant) == node:
                self._leases[claimant] = now
        return self._amend(now)

    def on_chosen(self, table: LockTable, now: float) -> list[KeeperEffect]:
        """The change is chosen; this is the table after it."""
        before = frozenset() if self._table is None else frozenset(self._table.tokens().items())
        self._table, self._is_busy, self._retry_at = table, False, inf
        claimants = frozenset(table.claimants())
        if any(claimant not in claimants for _, claimant in self._proposed):
            self._full_until = now + self._config.retry_s
        for claimant in claimants:
            self._leases.setdefault(claimant, now + self._config.lock_lease_s)
        if self._has_missed(table):
            self._read_until = now + self._config.retry_s
        listed = {claimant for peer in self._peers.values() for claimant in peer.claims}
        for claimant in [one for one in self._leases if one not in claimants and one not in listed]:
            del self._leases[claimant]
        new = [claimant for claimant, token in table.tokens().items() if (claimant, token) not in before]
        notified = [node for node in self._peers if any(_node_of(claimant) == node for claimant in new)]
        return [*self._tell(notified), *self._amend(now)]

    def on_failed(self, now: float) -> list[KeeperEffect]:
        """The outcome of the change is unknown: read the table again after a delay."""
        self._table, self._is_busy = None, False
        self._retry_at = now + self._config.retry_s
        return []

    def tick(self, now: float) -> list[KeeperEffect]:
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
        again = [until for until in (self._full_until, self._read_until) if until > -inf]
        return min(self._retry_at, *again, min(self._leases.values(), default=inf))

    # -- inside ----------------------------------------------------------------------------------------------

    def _amend(self, now: float) -> list[KeeperEffect]:
        """Propose the change that makes the table match the peers' claims."""
        if self._is_busy or self._table is None:
            return []
        for claimant in [one for one, until in self._leases.items() if until <= now]:
            del self._leases[claimant]
            peer = self._peers.get(_node_of(claimant))
            if peer is not None and claimant in peer.claims:
                del self._peers[_node_of(claimant)]
        known = list(self._table.claimants())
        releases = [claimant for claimant in known if self._is_over(claimant)]
        there = frozenset(known)
        listed = [pair for peer in self._peers.values() for pair in peer.claims.items()]
        claims: list[tuple[str, str]] = []
        if self._full_until <= now:
            self._full_until = -inf
            claims = [(claim.lock, one) for one, claim in listed if one not in there and not claim.token]
        has_missed = False
        if self._read_until <= now:
            self._read_until = -inf
            has_missed = self._has_missed(self._table)
        if not releases and not claims and not has_missed:
            return []
        self._is_busy, self._proposed = True, tuple(claims)
        return [AmendLocks(claims=tuple(claims), releases=tuple(releases))]

    def _has_missed(self, table: LockTable) -> bool:
        """Whether a claimant reports a token above the table's last."""
        claims = (claim for peer in self._peers.values() for claim in peer.claims.values())
        return any(claim.token > table.last_token for claim in claims)

    def _is_over(self, claimant: str) -> bool:
        peer = self._peers.get(_node_of(claimant))
        return claimant not in self._leases or (peer is not None and claimant not in peer.claims)

    def _tell(self, nodes: list[NodeId]) -> list[KeeperEffect]:
        """Send these peers the state of their claims."""
        if self._table is None:
            return []
        tokens, last_token = self._table.tokens(), self._table.last_token
        out: list[KeeperEffect] = []
        for node in nodes:
            peer = self._peers[node]
            held = [
                HeldLock(serial=claim.serial, token=tokens[claimant])
                for claimant, claim in peer.claims.items()
                if claimant in tokens and claim.token in (0, tokens[claimant])
            ]
            lost = [
                claim.serial
                for claimant, claim in peer.claims.items()
                if 0 < claim.token <= last_token and tokens.get(claimant) != claim.token
            ]
            if held or lost:
                answer = HasLocks(job=self._job, session=peer.session, held=tuple(held), lost=tuple(lost))
                out.append(TellLocks(node, answer))
        return out


def _claimant(node: NodeId, session: int, serial: int) -> str:
    return f"{node}/{session}/{serial}"


def _node_of(claimant: str) -> NodeId:
    return NodeId(claimant.rpartition("/")[0].rpartition("/")[0])
