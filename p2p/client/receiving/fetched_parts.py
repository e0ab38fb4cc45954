"""Fetches the parts of a result while its job runs, and the rest when it has ended.

A committed part is final unless all its copies are lost, or the work runs a second time: in a successor
(`p2p.client.resubmitting.rules`), or on the other side of a partition. Each part is handed over once. If a
task that reads the job's input runs again, either output is right. Behind a shuffle, parts of two runs may
not fit together, so the run fails if the final parts have other rows than were handed over. A successor hands
over no part before that is checked.

A successor leaves out the tasks whose parts were handed over. If the program waits for the whole result, its
counters must be exact too, and peers tell only their sums. So the successor then leaves out the parts of the
last moment at which exactly the counted tasks had arrived.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import zip_longest
from typing import TYPE_CHECKING

from mapreduce.engines.local.results import Part, SparePart, blocks_of
from mapreduce.errors import JobError
from mapreduce.records.outputs.part_writing import writing
from p2p.client.receiving.part_streams import PartStreams, are_worth_streams, connector
from p2p.client.resubmitting.remainder import Arrived
from p2p.client.results import ResultGone
from p2p.errors import NoPeerReached
from p2p.messages import jobs as q

if TYPE_CHECKING:
    from p2p.client.job_client import JobClient


_OnPart = Callable[[int, Part], object] | None


class FetchedParts:
    """The parts that have arrived. Small ones stay in memory.

    Args:
        directory: The large parts are stored there.
        on_part: See the option of that name.
    """

    def __init__(self, directory: str, on_part: _OnPart) -> None:
        self._directory = directory
        self._on_part = on_part
        self._parts: dict[int, tuple[bytes, Part]] = {}  # with their digests
        self._handed: dict[int, Part] = {}
        self._counted = Arrived()
        self._left_out: frozenset[int] = frozenset()  # of the present job
        self._has_shuffle = False  # in any of the jobs: a successor may only read a kept one
        self._has_counters = False
        self._holds_back = False
        self._streams: PartStreams | None = None

    @property
    def has_handed_over(self) -> bool:
        """Whether the program has got a part."""
        return bool(self._handed)

    @property
    def lacks_counters(self) -> bool:
        """Whether `arrived` has tasks whose counters are unknown, after a loss between two fetches."""
        return self._has_counters and not self._counted.tasks.issuperset(self._handed)

    def arrived(self) -> Arrived:
        """Return what a successor need not compute, if the job's tasks are independent."""
        if self._on_part is None:
            return self._counted
        return replace(self._counted, tasks=frozenset(self._handed), is_in_use=self.has_handed_over)

    def start_over(self, *, leaves_out: bool) -> Arrived:
        """Prepare for a successor, and return the tasks that it leaves out."""
        self._counted = self.arrived() if leaves_out else Arrived()
        self._left_out = self._counted.tasks
        known = {number: (b"", part) for number, part in self._handed.items()} | self._parts
        self._parts = {part: known[part] for part in self._left_out}
        self._holds_back = bool(self._handed) and not leaves_out
        return self._counted

    def fetch_committed(self, client: JobClient, view: q.JobView, check: Callable[[q.JobView], None]) -> None:
        """Fetch what a running job has committed. A part that cannot be read now is tried again later.

        `check` gets a view that covers the parts which have come since `view`, before they are handed over.
        """
        if view.state.is_final or not view.stages or self._holds_back:
            return
        self._has_shuffle |= len(view.stages) > 1
        if view.stages[-1].done <= len(self._parts):
            return
        had = sum(1 << part for part in self._parts)
        ask = q.AskParts(number=0, job=view.job, first=0, had=had.to_bytes(had.bit_length() // 8 + 1))
        answer = client.ask(ask, q.PartsAre)
        if self._on_part is not None and answer.total > view.stages[-1].done:
            check(client.view(view.job))
        sums = answer.sums
        self._has_counters |= sums is not None and bool(sums.counters)
        fresh = [row for row in answer.rows if row.part not in self._parts]
        with suppress(ResultGone, NoPeerReached):
            self._fetch(client, view.job, fresh, self._on_part, rounds=1)
        # Unless tasks were taken back, commits only add tasks, so equal numbers mean equal sets.
        if sums is not None and answer.total == len(self._parts) and not view.totals.maps_run_again:
            tasks = frozenset(self._parts)
            self._counted = Arrived(tasks, sums.counters, sums.output_bytes, sums.output_records)

    def fetch_rest(self, client: JobClient, view: q.JobView) -> list[Part]:
        """Return all parts of a job that has succeeded, in order."""
        self._has_shuffle |= len(view.stages) > 1
        self._has_counters |= bool(view.counters)
        rows = client.parts(view.job)
        digests = {part: digest for part, (digest, _) in self._parts.items()}
        lacking = [
            row for row in rows if row.part not in self._left_out and digests.get(row.part) != row.digest
        ]
        replaced = [row for row in lacking if row.part in self._handed]
        self._fetch(client, view.job, replaced, None)
        if self._has_shuffle:
            for row in replaced:
                self._check_unchanged(view.job, row.part)
        self._fetch(client, view.job, [row for row in lacking if row.part not in self._handed], self._on_part)
        return [self._parts[row.part][1] for row in rows]

    def close(self) -> None:
        """Fetch no more. The parts stay."""
        if self._streams is not None:
            self._streams.close()
            self._streams = None

    def _check_unchanged(self, job: str, part: int) -> None:
        """Compare the rows, because digests also cover the names of the attempts."""
        blocks = zip_longest(blocks_of(self._handed[part]), blocks_of(self._parts[part][1]))
        if any(old != new for old, new in blocks):
            raise JobError(
                f"job {job[:12]} computed part {part} again after its rows were read, and got other rows: "
                "use collect() with code that is not deterministic, or more replicas"
            )

    def _fetch(
        self, client: JobClient, job: str, rows: Sequence[q.PartRow], on_part: _OnPart, **options: int
    ) -> None:
        small = client.read_small_parts(job, rows)
        large = [row for row in rows if row.part not in small]
        if self._streams is None and are_worth_streams(large):
            self._streams = PartStreams(connector(client), self._directory)
        if self._streams is not None:
            self._streams.add(job, large)
        for row in rows:
            part: Part | None = small.get(row.part) if row.attempt and row.size_bytes else b""
            if part is None and self._streams is not None:
                part = self._streams.path_of(row)
                self._streams.forget(row)
            if part is None:
                part = os.path.join(self._directory, f"part-{row.part:05d}-{job[:12]}-{row.digest.hex()}")
                with writing(part), open(part, "wb") as file:
                    client.write_part(job, row, file, **options)
            self._parts[row.part] = row.digest, part
            if on_part is not None:
                self._handed[row.part] = part
                is_spare = isinstance(part, str) and not self._has_shuffle
                on_part(row.part, SparePart(part) if is_spare else part)
