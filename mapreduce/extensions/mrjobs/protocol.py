"""Stands in for `mrjob.protocol`: each *protocol* converts between pairs and lines.

Shell: opens pickles that the job itself has written.
"""

from __future__ import annotations

import json
import pickle
from collections.abc import Callable
from typing import Any

from mapreduce.extensions.mrjobs.util import safeeval, text_of

__all__ = [
    "BytesProtocol",
    "BytesValueProtocol",
    "JSONProtocol",
    "JSONValueProtocol",
    "PickleProtocol",
    "PickleValueProtocol",
    "RapidJSONProtocol",
    "RapidJSONValueProtocol",
    "RawProtocol",
    "RawValueProtocol",
    "ReprProtocol",
    "ReprValueProtocol",
    "SimpleJSONProtocol",
    "SimpleJSONValueProtocol",
    "StandardJSONProtocol",
    "StandardJSONValueProtocol",
    "TextProtocol",
    "TextValueProtocol",
    "UltraJSONProtocol",
    "UltraJSONValueProtocol",
    "from_json",
    "to_json",
]


_quoted = json.encoder.encode_basestring_ascii


class _KeyAndValue:
    """Key and value are written alike, with a tab between them."""

    _loads: Callable[[bytes], Any]
    _dumps: Callable[[Any], bytes]
    _last_key: tuple[bytes, Any] = (b"", None)

    def read(self, line: bytes) -> tuple[Any, Any]:
        """Return a line's key and value."""
        written, value = line.split(b"\t", 1)
        last, key = self._last_key
        if written != last or not last:
            key = self._loads(written)
            self._last_key = written, key
        return key, self._loads(value)

    def write(self, key: Any, value: Any) -> bytes:
        """Return the line of a key and a value, without its newline."""
        return self._dumps(key) + b"\t" + self._dumps(value)


class _Value:
    """The value alone is written; the key is read as None."""

    _loads: Callable[[bytes], Any]
    _dumps: Callable[[Any], bytes]

    def read(self, line: bytes) -> tuple[None, Any]:
        """Return None and a line's value."""
        return None, self._loads(line)

    def write(self, key: Any, value: Any) -> bytes:  # noqa: ARG002  # all protocols are called alike
        """Return the line of a value, without its newline."""
        return self._dumps(value)


def to_json(value: Any) -> bytes:
    """Encode a value as JSON, with fast paths for strings and integers."""
    kind = type(value)
    if kind is str:
        return _quoted(value).encode()
    return b"%d" % value if kind is int else json.dumps(value).encode()


def from_json(data: bytes) -> Any:
    """Return the value of some JSON."""
    if data[:1] == b'"' and data.find(b"\\") < 0 and data.find(b'"', 1) == len(data) - 1 and data.isascii():
        return data[1:-1].decode()
    return json.loads(data.decode())


class _Json:
    _loads: Callable[[bytes], Any] = staticmethod(from_json)
    _dumps: Callable[[Any], bytes] = staticmethod(to_json)


class _Pickle:
    def _loads(self, value: bytes) -> Any:
        return pickle.loads(value.decode("unicode_escape").encode("latin-1"))

    def _dumps(self, value: Any) -> bytes:
        return pickle.dumps(value).decode("latin-1").encode("unicode_escape")


class _Repr:
    def _loads(self, value: bytes) -> Any:
        return safeeval(value)

    def _dumps(self, value: Any) -> bytes:
        return repr(value).encode()


class StandardJSONProtocol(_Json, _KeyAndValue):
    """Key and value as JSON."""


class StandardJSONValueProtocol(_Json, _Value):
    """The value as JSON."""


class PickleProtocol(_Pickle, _KeyAndValue):
    """Key and value as escaped pickles."""


class PickleValueProtocol(_Pickle, _Value):
    """The value as an escaped pickle."""


class ReprProtocol(_Repr, _KeyAndValue):
    """Key and value as Python writes them."""


class ReprValueProtocol(_Repr, _Value):
    """The value as Python writes it."""


class BytesProtocol:
    """Key and value are bytes; what is None is left out, and so is the tab."""

    def read(self, line: bytes) -> tuple[Any, Any]:
        """Return a line's key and value; without a tab all is key."""
        key, tab, value = line.partition(b"\t")
        return key, value if tab else None

    def write(self, key: Any, value: Any) -> bytes:
        """Return the line of a key and a value, without its newline."""
        return b"\t".join(part for part in (key, value) if part is not None)


class BytesValueProtocol(_Value):
    """The value is the line, as bytes."""

    def _loads(self, value: bytes) -> Any:
        return value

    def _dumps(self, value: Any) -> bytes:
        # `bytes` would turn a number into that many zeros; `join` refuses it.
        return b"".join([value]) if hasattr(value, "__index__") else bytes(value)


class TextProtocol(BytesProtocol):
    """Like `BytesProtocol`, but with text: UTF-8, falling back to Latin-1."""

    def read(self, line: bytes) -> tuple[Any, Any]:
        """Return a line's key and value; without a tab all is key."""
        key, tab, value = text_of(line).partition("\t")
        return key, value if tab else None

    def write(self, key: Any, value: Any) -> bytes:
        """Return the line of a key and a value, without its newline."""
        return b"\t".join(part.encode() for part in (key, value) if part is not None)


class TextValueProtocol(_Value):
    """The value is the line, as text: UTF-8, falling back to Latin-1."""

    def _loads(self, value: bytes) -> Any:
        return text_of(value)

    def _dumps(self, value: Any) -> bytes:
        text: bytes = value.encode()
        return text


JSONProtocol = StandardJSONProtocol
JSONValueProtocol = StandardJSONValueProtocol
RawProtocol = TextProtocol
RawValueProtocol = TextValueProtocol
# In mrjob these use other JSON libraries, which read the same values.
RapidJSONProtocol = SimpleJSONProtocol = UltraJSONProtocol = StandardJSONProtocol
RapidJSONValueProtocol = SimpleJSONValueProtocol = UltraJSONValueProtocol = StandardJSONValueProtocol
