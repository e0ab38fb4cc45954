"""Which parts of an input a sample reads.

Exports are ordered by time, so their beginning says little of their end. A sample has three parts:

==============  ============================================================================================
beginnings      about `SAMPLE_BYTES` in all, of up to `SAMPLE_FILES` files
further files   the beginning of every other local file; each whole, if the input has at most `SAMPLE_BYTES`
stretches       whole lines at even distances in all that is left of the local files, up to the last line
==============  ============================================================================================

The last two have about `FURTHER_BYTES` each. They leave remote files out, where each would cost a request.

Shell: reads files.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from functools import cache
from typing import NamedTuple, TypeVar

from mapreduce.plan import Split
from mapreduce.records.inputs.input_errors import reading
from mapreduce.records.inputs.names import is_on_peers, is_remote, is_ring
from mapreduce.records.inputs.split_planning import InputSource
from mapreduce.records.inputs.streams import open_stored

T = TypeVar("T")

# An input of up to so many bytes is sampled whole. This bounds the wait in `read_csv`.
SAMPLE_BYTES = 4 << 20
SAMPLE_FILES = 64
FURTHER_BYTES = 1 << 20
# Of a larger input, no more files are opened.
MAX_LOCAL_FILES = 1024
BATCH_BYTES = 16 << 10
MIN_BATCH_BYTES = 1 << 10
STRETCH_BYTES = 16 << 10


class Beginning(NamedTuple):
    """About so many bytes at the start of a file."""

    file: InputSource
    size_bytes: int

    @property
    def batch_bytes(self) -> int:
        """How much to read at a time, so that little more is read."""
        return max(MIN_BATCH_BYTES, min(BATCH_BYTES, self.size_bytes))


class Stretch(NamedTuple):
    """Some whole lines of a file, and the offset of the first."""

    file: InputSource
    start: int
    lines: bytes

    @property
    def split(self) -> Split:
        """What a reader takes to read these lines."""
        end = min(self.start + len(self.lines), self.file.size_bytes)  # the last line may have no end
        return Split(path=self.file.path, name=self.file.name, start=self.start, end=end)

    def whole_rows(self, delimiter: str, quote: str, *, may_be_one_field: bool) -> Stretch | None:
        """Return the rows of CSV among these lines; None unless their quotes show where the first begins.

        The first line may be within a quoted field, whose text could pass for rows. So the lines are matched
        both ways against RFC 4180, which is strict enough to rule one of them out.

        Args:
            delimiter, quote: Each must be an ASCII character.
            may_be_one_field: The file has fields of several lines, so all these lines might be inside one
                field.
        """
        rows = _rows_pattern(delimiter, quote)
        if quote.encode() not in self.lines:
            return None if may_be_one_field else self
        readings = []
        if (outside := rows.fullmatch(self.lines)) and outside["first"]:
            readings.append((0, outside.end("rest")))
        if (inside := rows.fullmatch(quote.encode() + self.lines)) and inside["first"]:
            readings.append((inside.end("first") - 1, inside.end("rest") - 1))
        if len(readings) != 1:
            return None
        ((start, end),) = readings
        return Stretch(self.file, self.start + start, self.lines[start:end]) if start < end else None


@cache
def _rows_pattern(delimiter: str, quote: str) -> re.Pattern[bytes]:
    """Match whole rows, and then perhaps a row whose last field is still open."""
    delimiter, quote = re.escape(delimiter), re.escape(quote)
    opened = f"{quote}(?:[^{quote}]++|{quote}{quote})*+"
    field = rf"(?:{opened}{quote}|[^{quote}{delimiter}\r\n]*+)"
    fields = f"(?:{field}{delimiter})*+"
    row = rf"{fields}{field}\r?\n"
    return re.compile(f"(?P<first>{row})?+(?P<rest>(?:{row})*+)(?:{fields}{opened})?".encode())


def needs_peers(path: str) -> bool:
    """Whether only peers can open an input."""
    return is_ring(path) or is_on_peers(path)


def evenly_spaced(files: Sequence[T], count: int = SAMPLE_FILES) -> Sequence[T]:
    """Choose files at even distances. The last is among them, because new columns appear there."""
    if len(files) <= count:
        return files
    return [files[number * (len(files) - 1) // (count - 1)] for number in range(count)]


def beginnings(files: Sequence[InputSource]) -> list[Beginning]:
    """Return the first part of a sample."""
    chosen = evenly_spaced(files)
    total_bytes = sum(file.size_bytes for file in chosen) or 1
    shares = (max(1 / len(chosen), file.size_bytes / total_bytes) for file in chosen)
    return [
        Beginning(file, int(share * SAMPLE_BYTES) + 1) for file, share in zip(chosen, shares, strict=True)
    ]


def further_beginnings(files: Sequence[InputSource]) -> list[Beginning]:
    """Return the second part."""
    chosen = set(evenly_spaced(files))
    others = [file for file in files if file not in chosen and not is_remote(file.path)]
    if sum(file.size_bytes for file in files) <= SAMPLE_BYTES:
        # The bound is for compressed files.
        return [Beginning(file, max(file.size_bytes + 1, SAMPLE_BYTES // len(others))) for file in others]
    some = evenly_spaced(others, MAX_LOCAL_FILES - SAMPLE_FILES)
    return [Beginning(file, FURTHER_BYTES // len(some)) for file in some]


def stretches(read: Sequence[Beginning]) -> Iterator[Stretch]:
    """Yield the third part, given what has been read of the local files that can be entered anywhere.

    Raises:
        InputError: a file cannot be read.
    """
    left_bytes = sum(max(0, file.size_bytes - read_bytes) for file, read_bytes in read)
    # They overlap a little if few bytes are left, since each loses the lines at its ends.
    count = min(FURTHER_BYTES // STRETCH_BYTES, -(-2 * left_bytes // STRETCH_BYTES))
    ends = [left_bytes * number // count for number in range(count, 0, -1)]
    passed_bytes = 0
    for file, read_bytes in read:
        passed_bytes += max(0, file.size_bytes - read_bytes)
        while ends and ends[-1] <= passed_bytes:
            if stretch := _lines_before(file, file.size_bytes - (passed_bytes - ends.pop())):
                yield stretch


def _lines_before(file: InputSource, end: int) -> Stretch | None:
    offset = max(0, end - STRETCH_BYTES)
    with open_stored(file.path, file.name) as stored, reading(file.name):
        stored.seek(offset)
        data = stored.read(end - offset)
    if end == file.size_bytes and not data.endswith(b"\n"):
        data += b"\n"
    start, stop = data.find(b"\n") + 1, data.rfind(b"\n") + 1
    return Stretch(file, offset + start, data[start:stop]) if start < stop else None
