"""Measures what the ring stores for a job, for `mapreduce.engines.ring.leader.room_forecast`.

Pure, except for look-ups in the store.
"""

from __future__ import annotations

from collections.abc import Iterable

from mapreduce.engines.ring.leader.room_forecast import StoredInputs
from mapreduce.packing.specs.spec import JobPlan
from p2p.blocks import RingPath
from p2p.bounds import Recent
from p2p.core.table import JobTable
from p2p.packs import pack_of
from p2p.storage.store import Store

MAX_JOBS = 64  # the files of further jobs are listed again


class JobRoom:
    """What one peer stores for running jobs."""

    def __init__(self, table: JobTable, store: Store) -> None:
        self._table = table
        self._store = store
        self._files = Recent[str, tuple[str, ...]](MAX_JOBS)

    def held_bytes(self, job: str) -> int:
        """Return the size of a job's outputs and inputs here. What is still spare counts as free instead."""
        if job not in self._files and (plan := self._table.plan(job)) is not None:
            self._files[job] = tuple(dict.fromkeys(map(pack_of, _input_sizes(plan) | _side_sizes(plan))))
        keys = (job, *self._files.get(job, ()))
        return sum(self._store.job_bytes(key) for key in keys if key not in self._store.spares)


def stored_inputs(plan: JobPlan) -> StoredInputs:
    """Return the size of the ring files and uploads that a job reads."""
    return StoredInputs(sum(_input_sizes(plan).values()), sum(_side_sizes(plan).values()))


def _input_sizes(plan: JobPlan) -> dict[str, int]:
    splits = (split for step in plan.steps for split in step.splits)
    return _sizes(file.path for split in splits for file in split.files or (split,))


def _side_sizes(plan: JobPlan) -> dict[str, int]:
    return _sizes(one.path for one in plan.side_inputs)


def _sizes(paths: Iterable[str]) -> dict[str, int]:
    found = map(RingPath.parse, dict.fromkeys(paths))
    return {path.file: path.size_bytes for path in found if path is not None}
