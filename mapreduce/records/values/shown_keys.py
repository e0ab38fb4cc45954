"""Keys as people should see them in errors, warnings and reports.

The verbs of a dataset shuffle by an encoding of their keys (`mapreduce.records.values.key_bytes`), and
ready-made steps by the tuple of their key columns. A task knows which form its step has, so every text is
made there, by `shown_key`. Views only pass it on.

Equal keys have one encoding, so `1.0` and `True` are shown as `1`, and a time with a zone in UTC.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from datetime import UTC, date, datetime, timedelta
from typing import TYPE_CHECKING, Any, TypeVar

from mapreduce.context import task
from mapreduce.records.values.columns import short_repr

if TYPE_CHECKING:
    from decimal import Decimal

    from mapreduce.steps.operations import Operation


F = TypeVar("F", bound=Callable[..., object])
PAIR_KEY = "#key"  # the column in which a join of pairs has its encoded keys
_INVERTED = bytes(range(255, -1, -1))
_EPOCH = datetime(1970, 1, 1)


def takes_encoded_keys(reducer: F) -> F:
    """Mark a reducer whose keys are encoded if they are bytes."""
    vars(reducer)["takes_encoded_keys"] = True
    return reducer


def original_keys(operation: Operation | None, reducer: object) -> Callable[[Any], Any] | None:
    """Return what makes the user's key of one in a step's shuffle; None if they are the same."""
    if operation is None:
        return decoded if getattr(reducer, "takes_encoded_keys", False) is True else None
    if operation.key == (PAIR_KEY,):
        return lambda key: decoded(_unwrapped(key))
    return _unwrapped


def shown_key(key: Any) -> str:
    """Return the text of a key in the running task's shuffle of pairs; "" if it is none of the user's."""
    return short_repr(key if task._original_key is None else task._original_key(key))


def decoded(key: Any) -> Any:
    """Return a value that prints as the encoded one does. What is no encoding is returned as it is."""
    if type(key) is not bytes:
        return key
    parts = []
    rest = key
    try:
        while rest:  # a sort in mixed directions joins the encodings of its key's parts
            reader = _Reader(rest.translate(_INVERTED) if rest[0] & 0x80 else rest)
            parts.append(reader.value())
            rest = rest[reader.at :]
    except (ValueError, TypeError, LookupError, ArithmeticError, RecursionError):
        return key
    return parts[0] if len(parts) == 1 else tuple(parts) or key


def _unwrapped(key: Any) -> Any:
    if type(key) is int:  # it announces columns; see `mapreduce.steps.plain`
        return _Text("")
    return key[0] if type(key) is tuple and len(key) == 1 else key


class _Text:
    """Prints as a value whose class is not at hand."""

    def __init__(self, text: str) -> None:
        self._text = text

    def __repr__(self) -> str:
        return self._text


class _Reader:
    """Reads one encoded value, and moves `at` behind it."""

    def __init__(self, data: bytes) -> None:
        self.at = 0
        self._data = data

    def value(self) -> Any:
        tag = self._take(1).decode()
        match tag:
            case "\x01":
                return None
            case "s":
                return self._text().decode("utf-8", "surrogatepass")
            case "b":
                return self._text()
            case "N":
                return float("nan")
            case "n" | "m":
                return self._number(is_negative=tag == "m")
            case "t":
                return tuple(self._items())
            case "l":
                return self._items()
            case "S":
                return _Text("{" + ", ".join(map(repr, self._items())) + "}")
            case "M" | "O":
                items = self._items() if tag == "M" else self.value()
                return _Text("{" + ", ".join(f"{key!r}: {value!r}" for key, value in items) + "}")
        return self._time(tag) if tag in "dDTZhH" else self._object(tag)

    def _time(self, tag: str) -> object:
        if tag == "d":
            return date.fromordinal(int.from_bytes(self._take(4)))
        span = timedelta(microseconds=(int.from_bytes(self._take(10)) - (1 << 79)) // 1000)
        if tag == "D":
            return span
        moment = (_EPOCH + span).replace(tzinfo=None if tag in "Th" else UTC)
        return moment.timetz() if tag in "hH" else moment

    def _object(self, tag: str) -> object:
        match tag:
            case "u":
                digits = self._take(16).hex()
                groups = digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:]
                return _Text(f"UUID({'-'.join(groups)!r})")
            case "p":
                _, *names = self.value()
                return _Text(f"Path({'/'.join(names).replace('//', '/')!r})")
            case "e":
                _, kind, name = self.value()
                return _Text(f"{kind}.{name}" if isinstance(name, str) else f"{kind}({name!r})")
            case "o":
                _, kind, *held = self.value()
                return _Text(f"{kind}({', '.join(map(repr, held))})")
        raise ValueError(tag)

    def _number(self, *, is_negative: bool) -> int | float | Decimal:
        data = self._take(8)
        near: float = struct.unpack(">d", data.translate(_INVERTED) if is_negative else data)[0]
        if self._take(1) == b"=":
            near = -near if is_negative else near
            return int(near) if near.is_integer() and abs(near) < 1 << 64 else near
        from decimal import Decimal  # every worker imports this module, and few show such a key

        # A number that is too small for a float has no sign in its head. Its size then begins otherwise.
        is_inverted = not self._data[self.at + 8 : self.at + 9].isdigit()
        tail = self._data[self.at :].translate(_INVERTED) if is_inverted else self._data[self.at :]
        end = tail.index(0, 8)
        self.at += end + 1
        exponent = int.from_bytes(tail[:8]) - (1 << 63)
        exact = Decimal(f"{'-' * is_inverted}0.{tail[8:end].decode()}e{exponent}")
        return int(exact) if end - 8 <= exponent < 100 else exact

    def _items(self) -> list[Any]:
        items = []
        while self._data[self.at]:
            items.append(self.value())
        self.at += 1
        return items

    def _text(self) -> bytes:
        data = self._take(self._data.index(b"\x00\x00", self.at) + 2 - self.at)
        return data[:-2].replace(b"\x00\xff", b"\x00")

    def _take(self, count: int) -> bytes:
        data = self._data[self.at : self.at + count]
        if len(data) < count:
            raise ValueError("it is cut short")
        self.at += count
        return data
