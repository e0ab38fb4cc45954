"""Managers of locks with one mistake each, to show that the histories of `locks` find it."""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from mapreduce.engines.protocol.lock_protocol import AmendLocks
from mapreduce.engines.ring.leader.lock_manager import LockManager, ManagerEffect
from membership.bounds import NodeId
from membership.consensus.locks import Lock, LockTable


@dataclass(frozen=True, slots=True)
class LockPlant:
    """One mistake: its name, what it is, what makes it."""

    name: str
    mistake: str
    manager: type[LockManager]


class _NeverStrikesOff(LockManager):
    def _amend(self, now: float) -> list[ManagerEffect]:
        return [replace(one, releases=(), evictions=()) for one in super()._amend(now)]


class _EvictsRenewedHolders(LockManager):
    def _amend(self, now: float) -> list[ManagerEffect]:
        return [
            replace(one, releases=(*one.releases, *(claimant for claimant, _ in one.evictions)))
            for one in super()._amend(now)
            if isinstance(one, AmendLocks)
        ]


class _TrustsEarlierLists(LockManager):
    def _is_released(self, claimant: str) -> bool:
        peer = self._peers.get(NodeId(claimant.partition("/")[0]))
        return peer is not None and claimant not in peer.claims


class _TellsTooEarly(LockManager):
    def _amend(self, now: float) -> list[ManagerEffect]:
        effects = super()._amend(now)
        for effect in effects:
            if isinstance(effect, AmendLocks) and effect.claims and self._table is not None:
                return [*effects, *self.on_chosen(_guessed(self._table, effect.claims), now)]
        return effects


def _guessed(table: LockTable, claims: tuple[tuple[str, str], ...]) -> LockTable:
    free = {name: claimant for name, claimant in claims if table.get(name) is None}
    new = [(name, Lock(table.last_token + 1 + n, (c,))) for n, (name, c) in enumerate(free.items())]
    return LockTable(table.last_token + len(new), tuple(sorted([*table.locks, *new])))


class _KeepsTheClaimsOfTheDead(LockManager):
    def peer_is_gone(self, *_: object) -> list[ManagerEffect]:
        return []

    def _amend(self, now: float) -> list[ManagerEffect]:
        self._leases = dict.fromkeys(self._leases, now + self._config.lock_lease_s)
        return super()._amend(now)


PLANTS: dict[str, LockPlant] = {
    plant.name: plant
    for plant in (
        LockPlant("never-struck-off", "whoever held a lock once holds it for ever", _NeverStrikesOff),
        LockPlant("told-too-early", "a claim is told to be a lock before that is chosen", _TellsTooEarly),
        LockPlant("renewals-ignored", "an eviction removes a holder that was renewed", _EvictsRenewedHolders),
        LockPlant("earlier-lists", "a list from before a claim releases it", _TrustsEarlierLists),
        LockPlant("dead-holders", "the claims of the dead are kept for ever", _KeepsTheClaimsOfTheDead),
    )
}
