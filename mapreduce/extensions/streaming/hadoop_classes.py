"""Hadoop's built-in mappers and reducers, as functions from lines to lines."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import groupby

from mapreduce.errors import JobDefinitionError, UsageError


def identity(lines: Iterable[bytes]) -> Iterable[bytes]:
    """Return the lines unchanged."""
    return lines


@dataclass(frozen=True)
class FieldSelection:
    """Chooses fields of each line for a key and a value, as `cut` does.

    Attributes:
        separator: It separates the fields of a line.
        key, value: They list indexes of fields, from 0. A negative number selects all fields from an index
            on: -1 those from 0, -2 those from 1, and so on.
        joins: Each line is a key and a value, and the tab between them also separates fields.
    """

    separator: bytes
    key: tuple[int, ...]
    value: tuple[int, ...]
    joins: bool = False

    @classmethod
    def of(cls, separator: bytes, spec: str, joins: bool) -> FieldSelection:
        """Parse a specification such as `6,5,1-3:0-`.

        Raises:
            UsageError: it is invalid.
        """
        key, _, value = spec.partition(":")
        try:
            return cls(separator, _indexes(key), _indexes(value), joins)
        except ValueError:
            expected = "fields for the key and for the value, as in 6,5,1-3:0-"
            raise UsageError(f"{spec!r}: expected {expected}") from None

    def __call__(self, lines: Iterable[bytes]) -> Iterator[bytes]:
        """Yield the selected fields of each line."""
        for line in lines:
            whole = line.replace(b"\t", self.separator, 1) if self.joins else line
            fields = whole.split(self.separator)
            chosen = [self._chosen(fields, indexes) for indexes in (self.key, self.value) if indexes]
            yield b"\t".join(chosen)

    def _chosen(self, fields: list[bytes], indexes: tuple[int, ...]) -> bytes:
        found: list[bytes] = []
        for index in indexes:
            found += fields[-index - 1 :] if index < 0 else fields[index : index + 1] or [b""]
        return self.separator.join(found)


def _indexes(text: str) -> tuple[int, ...]:
    found: list[int] = []
    for part in filter(None, text.split(",")):
        first, dash, last = part.partition("-")
        if dash and not last:
            found.append(-int(first) - 1)
        else:
            found += range(int(first), int(last or first) + 1)
    return tuple(found)


def aggregate(lines: Iterable[bytes]) -> Iterator[bytes]:
    """Aggregate sorted lines KIND:KEY<tab>VALUE into KEY<tab>RESULT.

    Raises:
        JobDefinitionError: a kind is unknown, or a value is not a number.
    """
    for head, some in groupby(lines, key=lambda line: line.partition(b"\t")[0]):
        kind, colon, key = head.partition(b":")
        text = head.decode(errors="replace")
        how = _AGGREGATES.get(kind.decode(errors="replace")) if colon else None
        if how is None:
            expected = f"KIND:KEY, where KIND is one of {', '.join(_AGGREGATES)}"
            raise JobDefinitionError(
                f"-reducer aggregate: the mapper wrote the key {text!r}; expected {expected}"
            )
        try:
            result = how(line.partition(b"\t")[2] for line in some)
        except ValueError as error:
            raise JobDefinitionError(f"-reducer aggregate, key {text!r}: {error}") from None
        yield key + b"\t" + (result if isinstance(result, bytes) else str(result).encode())


def _histogram(values: Iterator[bytes]) -> str:
    """Return the number of distinct values, and min, median, max, mean and deviation of their counts."""
    counts: Counter[bytes] = Counter()
    for value in values:
        text, tab, count = value.rpartition(b"\t")
        counts[text if tab else value] += int(count) if tab else 1
    numbers = sorted(counts.values())
    mean = sum(numbers) / len(numbers)
    deviation = math.sqrt(sum((number - mean) ** 2 for number in numbers) / len(numbers))
    figures = len(numbers), numbers[0], numbers[len(numbers) // 2], numbers[-1], mean, deviation
    return "\t".join(map(str, figures))


_AGGREGATES: Mapping[str, Callable[[Iterator[bytes]], object]] = {
    "DoubleValueSum": lambda values: math.fsum(map(float, values)),
    "LongValueMax": lambda values: max(map(int, values)),
    "LongValueMin": lambda values: min(map(int, values)),
    "LongValueSum": lambda values: sum(map(int, values)),
    "StringValueMax": max,
    "StringValueMin": min,
    "UniqValueCount": lambda values: len(set(values)),
    "ValueHistogram": _histogram,
}
