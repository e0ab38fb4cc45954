"""The result of `Job.run`: parts in a temporary directory of this machine, or an output directory.

Shell: reads and removes files.
"""

from __future__ import annotations

import io
import os
import weakref
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Any

from mapreduce.errors import UsageError
from mapreduce.records.shuffle.run_format import read_payloads
from mapreduce.records.values.columns import short_repr
from mapreduce.reports.report.result import Result

if TYPE_CHECKING:
    from mapreduce.reports.traces.trace import JobTrace
    from mapreduce.system.work_directory import WorkDirectory


Part = str | bytes
"""A part of a result: the path of a run, or the run itself."""

# The number of pairs that a result's repr shows.
SHOWN_PAIRS = 5


class SparePart(str):
    """The path of a fetched copy. A taker that will not read the whole result may remove it."""

    __slots__ = ()


def blocks_of(part: Part) -> Iterator[tuple[int, bytes]]:
    """Yield the codec and payload of each block of a part."""
    if part:
        with open(part, "rb") if isinstance(part, str) else io.BytesIO(part) as file:
            yield from read_payloads(file, 0, file.seek(0, os.SEEK_END))


class LocalResult(Result):
    """A result whose files are on this machine.

    Args:
        parts: These runs hold the result's pairs. A function may be given that fetches them.
        work: This directory holds the parts, and is removed with the result.
        output: It is set if the parts were written to an output directory instead.
    """

    def __init__(
        self,
        report: dict[str, Any],
        parts: Sequence[Part] | Callable[[], Sequence[Part]],
        work: WorkDirectory,
        output: str | os.PathLike[str] | None,
        trace: Callable[[], JobTrace],
    ) -> None:
        self._report = report
        self._trace = trace
        self._parts = parts
        self.counters = dict(report["counters"])
        self.output = None if output is None else os.fspath(output)
        self._clean_up = weakref.finalize(self, work.remove)
        if output is not None:
            self._clean_up()

    def _blocks(self) -> Iterator[tuple[int, bytes]]:
        if self.output is not None:
            raise UsageError(f"the output was written to {self.output}; run without output= to iterate it")
        if callable(self._parts) and self._clean_up.alive:
            self._parts = self._parts()
        for part in [""] if callable(self._parts) else self._parts:
            if not self._clean_up.alive:
                raise UsageError("the result was closed and its pairs are gone; iterate it before that")
            yield from blocks_of(part)

    def __repr__(self) -> str:
        report = self._report
        count = f"{report['output_records']:,} pair{'s' if report['output_records'] != 1 else ''}"
        begin = f"<Result of {report['job']}: {count} in {report['wall_s']:.2f} s"
        if self.output is not None:
            return f"{begin}, in {self.output}>"
        if not self._clean_up.alive:
            return f"{begin}, closed>"
        shown = ", ".join(
            f"{short_repr(key)}: {short_repr(value)}" for key, value in islice(self, SHOWN_PAIRS)
        )
        more = ", …" if report["output_records"] > SHOWN_PAIRS else ""
        return f"{begin}: {{{shown}{more}}}>"

    def report(self) -> dict[str, Any]:
        """See `Result.report`."""
        return dict(self._report)

    def trace(self) -> JobTrace:
        """See `Result.trace`."""
        return self._trace()

    def close(self) -> None:
        """See `Result.close`."""
        self._clean_up()
