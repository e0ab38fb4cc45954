"""`Result`, through which a program reads a finished job's output and report, wherever the job ran.

Shell: builds the report page.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Self

if TYPE_CHECKING:
    from mapreduce.records.columns.table import Table
    from mapreduce.reports.traces.trace import JobTrace


class Result(ABC):
    """A finished job's output, which you can iterate.

    `Job.run` returns one. Without `output=` its pairs are stored in a temporary directory, which is removed
    when the result is closed or no longer used. `JobHandle.result` returns a `SwarmResult`, whose pairs stay
    on the ring.

    Attributes:
        counters: It sums `task.counters` over all tasks. If records were skipped, `bad_records` counts them.
        output: The directory or URL that `output=` named, else None.
    """

    counters: dict[str, int]
    output: str | None = None

    def __iter__(self) -> Iterator[tuple[Any, Any]]:
        """Yield (key, value) pairs, in part and key order."""
        from mapreduce.records.shuffle.run_format import decode_block

        for codec, payload in self._blocks():
            keys, _, values = decode_block(codec, payload)
            yield from zip(keys, values, strict=True)

    def to_arrow(self) -> Table:
        """Return all rows as one table; pairs give the columns `key` and `value`. Needs `[arrow]`."""
        from mapreduce.records.columns.table import table_of_result

        return table_of_result(self._blocks())

    @abstractmethod
    def report(self) -> dict[str, Any]:
        """Return the job's times, sizes and counters: the dict that `--report` writes as JSON."""

    def report_html(self) -> str:
        """Return the job's report as a self-contained page, as `--report FILE.html` writes it."""
        from mapreduce.reports.report.page import report_html

        return report_html(self.trace())

    @abstractmethod
    def trace(self) -> JobTrace:
        """Return a record of each attempt, quantiles of each stage, and the heaviest keys."""

    @abstractmethod
    def close(self) -> None:
        """Remove the result's temporary files."""

    @abstractmethod
    def _blocks(self) -> Iterator[tuple[int, bytes]]:
        """Yield the codec and the payload of each block of the parts."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
