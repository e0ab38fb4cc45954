"""Tells a job's leader which peers are absent, and which of the job's blocks only they may hold.

A block is *away* if no peer that answers holds it, and a peer that may return (`p2p.files.absences`) has
reported it. After our own start, the last reports are unknown, so any such peer may hold it. An uploaded
input (a *blob*, `p2p.blobs`) is not away while its client is still sending it.

The leader holds back the tasks that read such blocks, instead of letting them fail
(`mapreduce.engines.ring.leader.absent_peers`).

Sets of blocks are bitmaps: bit n stands for block n. A *pack* stores many small files in one block
(`p2p.packs`). Its bit 0 stands for that block, and bit n for its file n. A *loose* copy of such a file is one
outside the pack.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import cache
from math import inf

from mapreduce.bitmaps import all_below, any_set, in_at_least
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.engines.ring.leader.absent_peers import NOBODY_ABSENT, Absent
from mapreduce.packing.specs.spec import InputSplit, JobPlan
from membership.bounds import NodeId
from p2p.blobs import is_blob
from p2p.blocks import RingPath
from p2p.core.context import Context
from p2p.files.block_replicator import BlockReplicator
from p2p.files.split_holders import block_ranges
from p2p.packs import index_of, is_pack, pack_of


@dataclass(frozen=True, slots=True)
class _AwayBlocks:
    """The blocks of a job's inputs that are away, as a bitmap for each file."""

    by_file: dict[str, int]
    has_side_file: bool

    def hold_up(self, split: InputSplit | None) -> bool:
        """Whether a task needs one of them to begin. Every task needs the side files."""
        ranges = () if split is None else block_ranges(split)
        return self.has_side_file or any(_has_any(self.by_file, path, blocks) for path, blocks in ranges)


def absent_for(
    context: Context, replicator: BlockReplicator, record: JobRecord, plan: JobPlan, now: float
) -> Absent:
    """Return the absences that concern a job."""
    took_part = _took_part(context, replicator, record)
    # Unlike a blob, a file that a user has put is also awaited from peers that left before the job began.
    any_holders = {*took_part, *replicator.absences.awaited_by_jobs}
    if not any_holders:
        return NOBODY_ABSENT
    answering = context.member_ids().difference(context.view.silent, replicator.holdings.broken)
    by_file: dict[str, int] = {}
    holders: set[NodeId] = set()
    loose = cache(replicator.holdings.loose_files)
    for row in replicator.inputs.of(record.job):
        if is_blob(row.file) and replicator.is_leased(row.file, now):
            continue
        # Find the blocks that no answering peer holds, and then the absent peers that had them.
        lacking = all_below(row.blocks) & ~replicator.holdings.with_copies(row.file, 1, answering)
        is_missing_pack = bool(lacking) and is_pack(row.file)
        if is_missing_pack:  # all its files are lacking, except those that an answering peer has loose
            lacking = ~1 & ~in_at_least(1, (loose(node).get(row.file, 0) for node in answering))
        for node in took_part if is_blob(row.file) else any_holders:
            held = replicator.holdings.last_bits(node, row.file)
            if is_missing_pack:
                held |= loose(node).get(row.file, 0)
            if away := lacking & held:
                by_file[row.file] = by_file.get(row.file, 0) | away
                holders.add(node)
    side_files = filter(None, (RingPath.parse(one.path) for one in plan.side_inputs))
    has_side_file = any(_has_any(by_file, path, path.blocks(0, -1)) for path in side_files)
    return Absent(
        awaited=frozenset(node for node, until in took_part.items() if until > now),
        holders=frozenset(holders),
        blocks=_AwayBlocks(by_file, has_side_file) if by_file else None,
    )


def _took_part(context: Context, replicator: BlockReplicator, record: JobRecord) -> dict[NodeId, float]:
    """Return the absent peers that may hold the job's own data, and when the wait for each ends."""
    returning = replicator.absences.returning
    restarts_s = [event.at_s for event in record.events if event.kind == "restart"]
    if restarts_s:  # an operator has given up the peers that were absent then
        return returning.gone_after(restarts_s[-1] - context.clock.offset_s, restarts_s[-1])
    if record.job in replicator.stored_at_start or not context.clock.is_sure:  # a power cut can upset clocks
        return returning.gone_after(-inf, record.born_at_s)
    return returning.gone_after(record.born_at_s - context.clock.offset_s, record.born_at_s)


def _has_any(by_file: dict[str, int], path: RingPath, blocks: range) -> bool:
    # A packed file's only block is the bit at its index. Any other file has index 0.
    away = by_file.get(pack_of(path.file), 0) >> index_of(path.file)
    return any_set(away, blocks)
