"""An attempt of `aggregate` or `top` on Python rows, in which no Python code of ours runs for a plain row.

Shell: runs user code on files.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain
from operator import itemgetter
from typing import Any

from mapreduce.plan import Split
from mapreduce.records.columns.plain_rows import columns_of_block
from mapreduce.records.readers.batches import Batch
from mapreduce.records.shuffle.run_format import ROWS_CODEC, read_payloads
from mapreduce.records.values.keys import Pair
from mapreduce.steps.plain import Group
from mapreduce.steps.plain_summaries import AggregateForm, SummaryForm
from mapreduce.tasks.attempts.combined_rows import passed_states
from mapreduce.tasks.attempts.row_attempt import MappedBatch, PlainAttempt, rows_among

__all__ = ["SummaryAttempt"]


class SummaryAttempt(PlainAttempt):
    """Takes the arguments of `Attempt`."""

    _form: SummaryForm[Any]

    def _file_pairs(self, file: Split) -> Iterator[Pair]:
        if getattr(self._planned_step.mapper, "reads_states", False):
            stored = chain.from_iterable(self._counted(some.records) for some in self._batches((file,)))
            return passed_states(stored, self._setup.partitions)
        if not self._has_python_mapper:
            return super()._file_pairs(file)

        def pure(items: Iterator[Any]) -> Iterator[Pair]:
            return chain.from_iterable(self._pairs(file.name, *some) for some in rows_among(items))

        fields = self._fields
        self._form.csv_columns = (*fields.numeric, *fields.counted, *fields.doubtful)
        if not self._reads_columns:
            return self._form.pairs(self._mapped_items(file), pure)

        def pairs_of(some: Batch) -> Iterable[Pair]:
            self._inside = iter(self._counted(some.records))
            if isinstance(some, MappedBatch):
                return some.pairs
            return self._form.pairs(map(itemgetter(1), self._inside), pure)

        return chain.from_iterable(map(pairs_of, self._batches((file,))))

    @property
    def _reads_columns(self) -> bool:
        """Whether a dataset's aggregate gets the stored columns of a join or a summary, with no function."""
        mapper: Any = self._planned_step.mapper
        is_direct = bool(getattr(mapper, "only_gives", "")) and mapper.reads == "NAMED"
        return is_direct and isinstance(self._form, AggregateForm) and self._slice is None

    def _part_batches(self, split: Split) -> Iterator[Batch]:
        if not self._reads_columns:
            yield from super()._part_batches(split)
            return
        with open(split.path, "rb") as file:
            for codec, payload in read_payloads(file, split.start, split.end - split.start, whole=False):
                yield self._batch_of_columns(split.name, codec, payload)

    def _batch_of_columns(self, name: str, codec: int, payload: bytes) -> Batch:
        assert isinstance(self._form, AggregateForm)
        if codec == ROWS_CODEC:
            names, columns = columns_of_block(payload, self._form.operation.needed)
            if (pairs := self._form.pairs_of_columns(names, columns)) is not None:
                return MappedBatch(name, len(payload), max(map(len, columns.values())), pairs)
        mapper: Any = self._planned_step.mapper
        rows: Batch = mapper.batch_of_block(name, codec, payload)
        return rows

    def _adds(self) -> bool | bytes:
        return isinstance(self._form, AggregateForm) and self._form.codes

    def _combine(self, keys: list[Any], columns: Iterable[Iterable[Any]]) -> list[list[Pair]]:
        mapping = self._batch, self._inside  # a round may end in the middle of a batch
        self._batch = None
        given = self._form.combined(zip(self._entered_keys(keys), columns, strict=False))
        self._batch, self._inside = mapping
        return given

    def _reduced_stream(self, groups: Iterator[Group]) -> Iterator[Pair]:
        return self._form.reduced(groups)
