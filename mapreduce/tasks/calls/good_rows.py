"""Keeps some rows that have worked, so that any process of a machine can check them; see `holds`.

Shell: shares a file with the stage's other attempts on this machine, and opens the pickles of its own job.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from mapreduce.context import task
from mapreduce.errors import BadValue
from mapreduce.fragments import MAX_GOOD_ROW_BYTES
from mapreduce.tasks.calls.exact_pickles import opened, pickle_of_row
from mapreduce.tasks.calls.row_snapshots import RowSnapshot
from mapreduce.tasks.calls.stage_files import StageFiles
from mapreduce.tasks.ranges.guards import readable_counters

GOOD_ROWS = 3  # a process shares so many, and a check tries so many: one may have gone bad

GoodRow = tuple[str | None, RowSnapshot]
"""A row or a batch behind its `task.input_path`."""


class GoodRows:
    """The good rows of the function with this name, as one process knows them.

    Attributes:
        latest: It has succeeded last in this process.
        wants_more: This process has not shared enough yet.
    """

    def __init__(self, files: StageFiles, name: str) -> None:
        self.latest: GoodRow | None = None
        self.wants_more = True
        self._files = files  # One of them has the pickles of the rows.
        self._name = f"good rows.{name}"  # It is that file.
        self._shared = 0  # This process has shared so many.
        self._exist = False  # The file has been seen.

    def __iter__(self) -> Iterator[GoodRow]:
        if self.latest is not None and self.latest[1].is_complete:
            yield self.latest
        for pickled in self._files.read(self._name, []):
            path, row = opened(pickled)
            yield path, RowSnapshot(row)

    @property
    def exist(self) -> bool:
        """Whether some row has worked, be it one that cannot be called again."""
        self._exist = self._exist or self._files.read(self._name) is not None
        return self._exist

    def share(self, rows: Sequence[GoodRow], *, may_repeat: bool) -> None:
        """Tell the other processes that these rows have worked."""
        self._exist = True
        self._shared += len(rows)
        self.wants_more = self._shared < GOOD_ROWS
        pickles = []
        for path, argument in rows:
            if argument.is_complete and may_repeat:
                with suppress(BadValue, MemoryError):
                    pickles.append(pickle_of_row((path, argument.copy())))
        known = self._files.read(self._name, [])
        self._files.write(self._name, list(dict.fromkeys(pickles + known))[:GOOD_ROWS])

    def for_other_machines(self) -> bytes:
        """Return a `FailedCall.good_row`, or b"" if none is small enough."""
        packed = (pickle_of_row((self._name, one)) for one in self._files.read(self._name, []))
        return next((one for one in packed if len(one) <= MAX_GOOD_ROW_BYTES), b"")

    def take_from_other_machine(self, packed: bytes) -> None:
        """Use such a row if it is of this function, and none is known here."""
        name, pickled = opened(packed)
        if name == self._name and not self.exist:
            self._files.write(name, [pickled])


@contextmanager
def leaving_nothing(path: str | None) -> Iterator[None]:
    """Enclose a check of a row from this file."""
    counts, cursor = dict(readable_counters()), task._input.cursor()
    report, task._report_skipped = task._report_skipped, None
    if path is not None:
        task.input_path = path
    try:
        yield
    finally:
        task._report_skipped = report
        task._input.return_to(cursor)
        readable_counters().clear()
        readable_counters().update(counts)
