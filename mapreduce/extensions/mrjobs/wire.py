"""Encode pairs between the stages of a job, as the engine's keys and values.

mrjob writes every pair as a line, sorts lines by the text before their first tab, and parses them again.  So
a key is sent, and sorted, as the bytes that its protocol writes.  Between two JSON stages, values that are
numbers or strings are sent unencoded, since they would come back the same.  Everything else is encoded as
mrjob does it, so a tuple becomes a list.

Shell: calls the job's protocols, which may be any code.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import groupby
from operator import itemgetter
from typing import Any

from mapreduce.extensions.mrjobs.protocol import StandardJSONProtocol, from_json, to_json

Pair = tuple[Any, Any]
Read = Callable[[bytes], Pair]
Write = Callable[[Any, Any], bytes]

_ATOMS: frozenset[type] = frozenset({int, str, bool, float, type(None)})
# The size of the cache of encoded keys.
MAX_REMEMBERED = 200_000
MAX_REMEMBERED_BYTES = 256  # of one key


class _Written(dict[str, bytes]):
    """{text: its JSON}, made when it is first asked for."""

    def __missing__(self, key: str) -> bytes:
        if len(self) > MAX_REMEMBERED:
            self.clear()
        written = to_json(key)
        if len(written) <= MAX_REMEMBERED_BYTES:
            self[key] = written
        return written


class JsonWire:
    """The encoding between two JSON stages.

    Args:
        is_sorted: Values are sorted by their JSON text, so even numbers and strings are encoded.
    """

    def __init__(self, is_sorted: bool = False) -> None:
        self._atoms: frozenset[type] = frozenset() if is_sorted else _ATOMS

    def sent(self, pairs: Iterable[Pair]) -> Iterator[Pair]:
        """Return the engine's pairs for those of user code."""
        written = _Written()
        atoms = self._atoms
        for key, value in pairs:
            sent_key = written[key] if type(key) is str else to_json(key)
            yield sent_key, value if type(value) in atoms else to_json(value)

    def groups(self, groups: Iterable[tuple[bytes, Iterable[Any]]]) -> Iterator[tuple[Any, Iterator[Any]]]:
        """Return each key with its values as user code gets them, given the engine's sorted groups."""
        return ((from_json(key), map(_read, values)) for key, values in groups)

    def received(self, pairs: Iterable[Pair]) -> Iterator[Pair]:
        """Return the pairs that were sent."""
        return ((from_json(key), _read(value)) for key, value in pairs)

    def line(self, key: bytes, value: Any) -> bytes:
        """Return one of the engine's pairs as a line."""
        return key + b"\t" + (value if type(value) is bytes else to_json(value))


def _read(value: Any) -> Any:
    return from_json(value) if type(value) is bytes else value


class LineWire:
    """For all other stages: a pair is a line, cut at its first tab. Methods as of `JsonWire`."""

    def __init__(self, write: Write, read: Read) -> None:
        self._write = write
        self._read = read

    def sent(self, pairs: Iterable[Pair]) -> Iterator[Pair]:
        write = self._write
        return (cut(write(key, value)) for key, value in pairs)

    def groups(self, groups: Iterable[tuple[bytes, Iterable[Any]]]) -> Iterator[tuple[Any, Iterator[Any]]]:
        # Keys that are written differently may be read as one.
        return grouped(self.received((key, value) for key, values in groups for value in values))

    def received(self, pairs: Iterable[Pair]) -> Iterator[Pair]:
        read = self._read
        return (read(self.line(key, value)) for key, value in pairs)

    def line(self, key: bytes, value: Any) -> bytes:
        return key if value is None else key + b"\t" + value


Wire = JsonWire | LineWire


def grouped(pairs: Iterable[Pair]) -> Iterator[tuple[Any, Iterator[Any]]]:
    """Return each key of sorted pairs with its values."""
    return ((key, map(itemgetter(1), some)) for key, some in groupby(pairs, itemgetter(0)))


def cut(line: bytes) -> Pair:
    """Return a line as one of the engine's pairs."""
    key, tab, value = line.partition(b"\t")
    return key, value if tab else None


def wire_between(write: Write, read: Read, is_sorted: bool) -> Wire:
    """Return how pairs travel between a stage that writes them and one that reads them."""
    if is_method_of(write, StandardJSONProtocol) and is_method_of(read, StandardJSONProtocol):
        return JsonWire(is_sorted)
    return LineWire(write, read)


def is_method_of(method: Any, protocol: type) -> bool:
    """Whether a bound method belongs to exactly this protocol, not to a subclass."""
    return type(getattr(method, "__self__", None)) is protocol
