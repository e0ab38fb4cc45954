"""Hands a leaving peer's tasks, records, results and blocks to the others, and counts what is left."""

from __future__ import annotations

from collections.abc import Sequence
from math import inf

from mapreduce.bitmaps import numbers_in
from mapreduce.engines.ring.replicas.placement import DRAINING, can_hold
from mapreduce.system.plain_text import some_of
from membership.bounds import NodeId
from membership.view import Status
from p2p.core.service import LeftHere
from p2p.files.catalogue import INPUTS
from p2p.jobs.groups import is_needed
from p2p.jobs.results.waiting import stays_until_fetched
from p2p.packs import is_pack, packed_id
from p2p.peer.parts import EngineParts

SCRIPTS_LIMIT_S = 12.0  # of the 20 s that a peer has after SIGTERM


class Handover:
    """The engine's side of a leave, whether by SIGTERM or by `ringreduce drain`."""

    def __init__(self, parts: EngineParts) -> None:
        self._parts = parts
        self._began_at = inf
        self._scripts_until = inf

    def begin(self, now: float) -> None:
        """Let launched scripts save their files first, while they hold their locks and we take blocks."""
        self._scripts_until = now + SCRIPTS_LIMIT_S
        self._parts.runner.scripts.announce_leave()
        if self._parts.runner.scripts.have_saved:
            self._hand_over(now)

    def _hand_over(self, now: float) -> None:
        """Start nothing new, and copy the stored data to other peers."""
        parts = self._parts
        self._began_at = now
        parts.extensions.drain(now)
        parts.queue.guard(None, lambda now: parts.queue.perform(parts.worker.drain(now)), now)
        parts.ring_files.drain(now)
        parts.results.drain(now)
        # A peer that is alone leaves within this turn; its leaders must first record that this is no crash.
        parts.leading.on_view(parts.swim.view, now)

    def is_complete(self, now: float) -> bool:
        """Whether nothing would be missed if the peer left now."""
        parts = self._parts
        waits_for_scripts = self._scripts_until < inf and self._began_at == inf
        if waits_for_scripts:
            if parts.runner.scripts.have_saved or now >= self._scripts_until:
                self._hand_over(now)
            return False
        others = [member.id for member in parts.swim.view.ring_members if can_hold(member)]
        if not others:
            return True  # no peer can take over, as when all leave at once
        has_blocks_elsewhere = parts.ring_files.has_handed_over(now)
        is_free = parts.worker.may_leave and has_blocks_elsewhere and parts.results.has_handed_over()
        is_free = is_free and parts.admission.has_handed_over(now) and parts.extensions.has_delivered(now)
        return is_free and not is_needed(
            parts.context, parts.table, parts.registers, parts.lifetimes, now - self._began_at, now
        )

    def end(self) -> None:
        """Warn of data that leaves with this peer, unless all peers leave."""
        parts = self._parts
        others = [member for member in parts.swim.view if member.id != parts.context.me]
        has_takers = any(map(can_hold, others))
        if (results := parts.results.to_hand_over) and has_takers:
            parts.context.warn(
                f"leaves before {results:,} results are handed over; the other peers restore them from their "
                "copies. 'ringreduce drain' takes all the time it needs"
            )
        staying = [one for one in others if one.status is not Status.LEFT and DRAINING not in dict(one.meta)]
        if not staying:
            return
        running = [member.id for member in staying if member.status.in_ring]
        only_here = self._files_only_here(running)
        if not running:
            only_here += [f"job {job[:12]}" for job in parts.store.jobs if self._has_result(job)]
        if only_here:
            only_here.sort(key=lambda name: name.startswith(INPUTS))  # the list is cut short
            # `ringreduce down` finds this line in the log by its first words (`p2p.extensions.hosts.agent`).
            parts.context.warn(
                f"leaves with the only reachable copy of {some_of(only_here)}: "
                "keep its data, and start it again to use them"
            )

    def has_last_copy(self, others: Sequence[NodeId], now: float) -> bool:
        """Whether a file, a cache or an unfetched result may be on none of these peers, but here."""
        parts = self._parts
        if parts.files.spools.on_disk():
            return True
        if not all(parts.results.is_held_by(job, others) for job in parts.unfetched.jobs()):
            return True
        if others and parts.ring_files.has_handed_over(now):
            return any(map(_is_users, self._files_only_here(others)))
        plans = (parts.table.plan(job) for job in parts.store.jobs if parts.lifetimes.runs(job))
        if any(plan is not None and stays_until_fetched(plan) for plan in plans):
            return True  # its submitter may be gone, and it continues if the peer starts again
        return any(_is_users(entry.name) for entry in parts.ring_files.catalogue.entries())

    def _files_only_here(self, others: Sequence[NodeId]) -> list[str]:
        files = self._parts.ring_files
        names = []
        mine = dict(files.blocks.mine)
        for pack in filter(is_pack, files.blocks.mine):
            only_here = mine.pop(pack) & ~1 & ~files.blocks.holdings.with_copies(pack, 1, others)
            mine.update({packed_id(pack, index): 1 for index in numbers_in(only_here)})
        for file, bits in mine.items():
            for node in others:
                bits &= ~files.blocks.holdings.bits(node, file)
            if bits and (entry := files.catalogue.of_file(file)) is not None:
                names.append(entry.name)
        return sorted(names)

    def _has_result(self, job: str) -> bool:
        return self._parts.table.plan(job) is not None and self._parts.lifetimes.is_over(job)

    def left_here(self) -> LeftHere:
        """Count what would be missed if the peer left now."""
        parts = self._parts
        acceptor = parts.registers.acceptor
        worker = parts.worker
        running = {name for name in worker.jobs if worker.held_count(name)}
        for key in acceptor:
            vote = acceptor.get(key)
            job = key.rpartition("/")[2]
            is_kept_here = vote is not None and parts.registers.me in vote.record.members
            is_over = (vote is not None and vote.record.terminal) or parts.lifetimes.is_over(job)
            if is_kept_here and not is_over and not parts.table.is_gone(job):
                running.add(job)
        plans = (parts.table.plan(job) for job in {*parts.store.jobs, *running})
        replicas = [plan.replicas for plan in plans if plan is not None]
        replicas += [entry.replicas for entry in parts.ring_files.catalogue.entries()]
        return LeftHere(
            tasks=sum(worker.held_count(name) for name in running),
            jobs=len(running),
            results=parts.results.to_hand_over,
            blocks=parts.ring_files.blocks.to_hand_over(),
            replicas=max(replicas, default=0),
        )


def _is_users(name: str) -> bool:
    """Whether a ring file is more than what a client can send or compute again."""
    return not name.startswith(INPUTS)
