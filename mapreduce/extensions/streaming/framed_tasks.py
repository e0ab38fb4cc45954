"""The mapper and reducer for programs that exchange binary pairs; see `streaming.binary_pairs`.

Elements travel as they were written, and are sorted by their bytes.

Shell: runs the programs of a job.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any, ClassVar

from mapreduce.extensions.streaming.binary_pairs import FORMS, pairs_in
from mapreduce.extensions.streaming.line_blocks import SplitInfo
from mapreduce.extensions.streaming.tasks import TaskSetup
from mapreduce.records.values.keys import Pair


@dataclass(frozen=True)
class _Framed:
    """The common part of both tasks.

    Attributes:
        form: It is a key of `FORMS`.
        program: It holds the words of the command. If it is empty, pairs are passed on unchanged.
        is_last: The task's pairs are the job's output, and are written as text.
    """

    form: str
    program: tuple[str, ...]
    setup: TaskSetup
    is_last: bool = False

    def run(
        self, program: tuple[str, ...], data: Iterable[bytes], role: str, part: SplitInfo | None
    ) -> Iterator[tuple[bytes, bytes]]:
        """Run a program over binary pairs; gives its pairs."""
        if program:
            data = self.setup.run_raw(program, data, role, part)
        return pairs_in(FORMS[self.form], data)

    def given(self, pairs: Iterable[tuple[bytes, bytes]]) -> Iterator[Pair]:
        """Return pairs as the engine takes them."""
        text = FORMS[self.form].text
        bare = FORMS[self.form].bare
        if not self.is_last:
            return ((bare(key), value) for key, value in pairs)
        return ((text(key) + b"\t" + text(value), None) for key, value in pairs)


@dataclass(frozen=True)
class FramedMapTask(_Framed):
    """A mapper for the engine.

    Attributes:
        combiner: This command runs over the mapper's sorted pairs before the shuffle.
    """

    combiner: tuple[str, ...] = ()

    __batch__: ClassVar[str] = "split"

    def __call__(self, records: Iterator[Any]) -> Iterator[Pair]:
        """Map a split."""
        part = next(records)
        pairs = self.run(self.program, map(self._encoded, records), "mapper", part)
        if self.combiner:
            bare = FORMS[self.form].bare
            in_order = map(b"".join, sorted(pairs, key=lambda pair: bare(pair[0])))
            pairs = self.run(self.combiner, in_order, "combiner", part)
        yield from self.given(pairs)

    def _encoded(self, block: bytes | list[tuple[int | bytes, bytes]]) -> bytes:
        """Encode a block of lines, or of (key, value) from `KeyedLines(as_pairs=True)`."""
        of_line = FORMS[self.form].of_line
        if isinstance(block, bytes):
            return b"".join(map(of_line, block.split(b"\n")[:-1]))
        return b"".join(of_line(value, key) for key, value in block)


@dataclass(frozen=True)
class FramedReduceTask(_Framed):
    """A reducer for the engine."""

    __batch__: ClassVar[str] = "partition"

    def __call__(self, groups: Iterator[tuple[bytes, Iterable[bytes]]]) -> Iterator[Pair]:
        """Reduce a partition."""
        whole = FORMS[self.form].whole
        data = (whole(key) + value for key, values in groups for value in values)
        yield from self.given(self.run(self.program, data, "reducer", None))
