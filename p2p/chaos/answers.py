"""Compares the *answers* of two runs of `ringreduce chaos`: what each has printed and written.

Files are compared as streams, so an answer may be of any size. To compare lines in any order, their digests
are added up. Only the search for repeated lines in standard output needs memory for each line.
"""

from __future__ import annotations

import filecmp
import os
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import zip_longest
from pathlib import Path

import xxhash

from mapreduce.system.plain_text import plain

PRINTED = "standard output"
WRITTEN = "written"  # stands for a marker file, whose content differs in each run
MAX_LINE_BYTES = 1 << 20
MAX_SEARCHED_BYTES = 32 << 20  # a larger output is searched for repeated lines only on request
SHOWN_CHARS = 100
SHOWN_BEFORE = 30  # of the first byte that differs
_PART = re.compile(r"part-\d+")


@dataclass(frozen=True, slots=True, kw_only=True)
class Answer:
    """The outcome of one run.

    Attributes:
        files: It maps each name to the file that now has its bytes, or else to words such as "deleted".
        messages: This file holds the run's standard error, which is not compared.
    """

    exit_code: int
    messages: Path
    files: Mapping[str, Path | str]
    counters: Mapping[str, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Difference:
    """One point at which two answers differ, and what each has there.

    Attributes:
        is_of_order: Both have the same lines, in a different order.
        is_of_repeats: Both print the same lines, but the second prints some more often.
    """

    place: str
    first: str
    second: str
    is_of_order: bool = False
    is_of_repeats: bool = False


@dataclass(slots=True, kw_only=True)
class Extent:
    """How much of an answer is compared, and how much is ignored.

    Attributes:
        paths: It counts the changes without content, such as deleted files.
        markers: It counts the empty files, of which only the names matter. A job's empty parts are not
            counted.
    """

    printed_bytes: int = 0
    files: int = 0
    file_bytes: int = 0
    paths: int = 0
    markers: int = 0
    counters: int = 0
    ignored: Counter[str] = field(default_factory=Counter)  # by "file", "line" and "counter"

    @property
    def is_empty(self) -> bool:
        """Whether nothing is compared but the exit code."""
        return not (self.printed_bytes or self.file_bytes or self.paths or self.markers or self.counters)

    @property
    def is_all_ignored(self) -> bool:
        """Whether the answer has content, and none of it is compared."""
        return bool(self.ignored) and self.is_empty


@dataclass(frozen=True, slots=True, kw_only=True)
class Comparison:
    """How answers are compared.

    Attributes:
        ignore: Lines, file names and counters that match one of these patterns are not compared.
        any_order: The lines of a file may come in any order.
        repeated_prints: The second answer may print lines again, and in any order.
    """

    ignore: tuple[re.Pattern[str], ...] = ()
    any_order: bool = False
    repeated_prints: bool = False

    def ignores(self, text: str) -> bool:
        """Whether a line or a name is left out."""
        return any(pattern.search(text) for pattern in self.ignore)

    def differences(self, first: Answer, second: Answer) -> list[Difference]:
        """Return the first difference of each file and counter."""
        if first.exit_code != second.exit_code:
            return [Difference("exit code", str(first.exit_code), str(second.exit_code))]
        found = []
        for name in sorted({*first.files, *second.files}, key=lambda name: (name != PRINTED, name)):
            is_wanted = name == PRINTED or not self.ignores(name)
            if is_wanted and (one := self._of_file(name, first.files.get(name), second.files.get(name))):
                found.append(one)
        for name in sorted({*first.counters, *second.counters}):
            values = first.counters.get(name, 0), second.counters.get(name, 0)
            if values[0] != values[1] and not self.ignores(name):
                found.append(Difference(f"counter {name}", f"{values[0]:,}", f"{values[1]:,}"))
        return found

    def extent(self, answer: Answer) -> Extent:
        """Measure what `differences` looks at."""
        extent = Extent()
        folders = {os.path.dirname(name) for name in answer.files}  # their content counts instead
        for name, file in answer.files.items():
            if name == PRINTED and isinstance(file, Path):
                extent.printed_bytes = self._compared_bytes(file, extent.ignored)
            elif file == WRITTEN or name in folders:
                continue
            elif self.ignores(name):
                extent.ignored["file"] += 1
            elif isinstance(file, Path):
                extent.files += 1
                extent.file_bytes += self._compared_bytes(file, extent.ignored)
                if not file.stat().st_size and not _PART.match(os.path.basename(name)):
                    extent.markers += 1
            else:
                extent.paths += 1
        for name in answer.counters:
            if self.ignores(name):
                extent.ignored["counter"] += 1
            else:
                extent.counters += 1
        return extent

    def _compared_bytes(self, path: Path, ignored: Counter[str]) -> int:
        size_bytes = path.stat().st_size
        for line in _all_lines(path) if self.ignore else ():
            if self._ignores_line(line):
                ignored["line"] += 1
                size_bytes -= len(line)
        return size_bytes

    def _of_file(self, name: str, first: Path | str | None, second: Path | str | None) -> Difference | None:
        if not isinstance(first, Path) or not isinstance(second, Path):
            return None if first == second else Difference(name, _state(first), _state(second))
        if filecmp.cmp(first, second, shallow=False):
            return None
        is_of_order = self._sum_of(first) == self._sum_of(second)
        is_of_repeats = name == PRINTED and not is_of_order and self._has_only_repeats(first, second)
        if self.any_order and is_of_order:
            return None
        if self.repeated_prints and name == PRINTED and (is_of_order or is_of_repeats):
            return None
        if self.any_order:
            summaries = self._summary(first), self._summary(second)
            return Difference(f"{name}, in any order", *summaries, is_of_repeats=is_of_repeats)
        for (number, one), (other_number, other) in zip_longest(
            self._lines(first), self._lines(second), fillvalue=(0, b"")
        ):
            if one != other:
                place = f"{name}, line {number or other_number:,}"
                return Difference(place, _shown(one, other), _shown(other, one), is_of_order, is_of_repeats)
        return None

    def _has_only_repeats(self, first: Path, second: Path) -> bool:
        """Whether the second file has every line of the first at least as often, and no other."""
        if not self.repeated_prints and max(first.stat().st_size, second.stat().st_size) > MAX_SEARCHED_BYTES:
            return False
        once, again = Counter(self._digests(first)), Counter(self._digests(second))
        return once.keys() == again.keys() and once <= again

    def _lines(self, path: Path) -> Iterator[tuple[int, bytes]]:
        for number, line in enumerate(_all_lines(path), 1):
            if not self._ignores_line(line):
                yield number, line

    def _ignores_line(self, line: bytes) -> bool:
        return bool(self.ignore) and self.ignores(line.decode(errors="replace").rstrip("\r\n"))

    def _digests(self, path: Path) -> Iterator[int]:
        return (xxhash.xxh3_128_intdigest(line.removesuffix(b"\n")) for _, line in self._lines(path))

    def _sum_of(self, path: Path) -> int:
        return sum(self._digests(path))

    def _summary(self, path: Path) -> str:
        count = sum(1 for _ in self._lines(path))
        return f"{count:,} lines with the digest {self._sum_of(path) % (1 << 32):08x}"


def _all_lines(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        yield from iter(partial(file.readline, MAX_LINE_BYTES), b"")


def _state(entry: Path | str | None) -> str:
    if isinstance(entry, Path):
        return f"{entry.stat().st_size:,} bytes"
    return entry or "not written"


def _shown(line: bytes, other: bytes) -> str:
    """Return the piece of a line in which it begins to differ from another."""
    if not line:
        return "(the end)"
    same = next((at for at, (one, two) in enumerate(zip_longest(line, other)) if one != two), 0)
    start = same - SHOWN_BEFORE if same > SHOWN_CHARS - SHOWN_BEFORE else 0
    text = line[start : start + SHOWN_CHARS].decode(errors="replace").removesuffix("\n")
    more = "…" if len(line) > start + SHOWN_CHARS + 1 else ""
    return ("…" if start else "") + "\t".join(map(plain, text.split("\t"))) + more
