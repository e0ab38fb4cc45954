"""The formats of a job's output: how pairs become bytes.

    text     key<TAB>value, a line each.  Strings and bytes stand as they are; anything else is JSON.
    jsonl    a JSON array [key, value], a line each.
    msgpack  msgpack arrays [key, value], one behind the other.
    lines, csv  for other programs: see `mapreduce.records.outputs.cells`.

How types are written that JSON does not know, stands in `mapreduce.records.values.json_text`; msgpack has
them in the same forms, but NaN as it is, bytes as bytes, and Decimals as strings.  Nothing is escaped in
`text`: a tab or a newline in a string is there in the line; `jsonl` keeps it apart.  But a line break in a
pair with a key and a value would make two pairs for whoever reads the parts, so see `for_readers`.

*Lone surrogates.*  Python strings may hold code points that UTF-8 cannot say.  Those of `surrogateescape`
(U+DC80 to U+DCFF) stand for bytes that were read, and `text` writes these very bytes.  Other lone
surrogates are written as `surrogatepass` does.  `jsonl` escapes all of them (\\udc80), which is valid JSON
and valid UTF-8; `msgpack` uses `surrogatepass`.

A few hundred pairs are encoded at a time.  Usual types take a short way inside one comprehension; the
rest is asked of the format's library.  Only when that refuses are the pairs looked at one by one, to name
the one that cannot be written.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache, partial
from itertools import chain
from operator import itemgetter
from typing import Any, Final

import msgpack

from mapreduce.errors import BadValue
from mapreduce.records import compiled
from mapreduce.records.values.columns import short_repr
from mapreduce.records.values.kinds import PLAIN_KINDS
from mapreduce.records.values.memory_sizes import next_chunk

Pair = tuple[Any, Any]
# From which pairs can be read again.
FORMATS = ("text", "jsonl", "msgpack")

_ENDINGS = {".txt": "text", ".tsv": "text", ".jsonl": "jsonl", ".ndjson": "jsonl", ".msgpack": "msgpack"}
MSGPACK_PAIR = b"\x92"
UNPACKING: Final = {"strict_map_key": False, "unicode_errors": "surrogatepass"}

# Pairs in one chunk, and its bytes.  Larger chunks gain nothing, leave the caches, and hold so many values in
# memory at once.
CHUNK_PAIRS = 512
CHUNK_BYTES = 64 << 10

_LINE_BREAK = re.compile(rb"[\r\n]")
_SURROGATES = re.compile("[\ud800-\udfff]")
_UNESCAPED_SURROGATES = re.compile("([\ud800-\udc7f\udd00-\udfff]+)")
_is_for_readers = ContextVar("is_for_readers", default=False)


@contextmanager
def for_readers(is_so: bool = True) -> Iterator[None]:
    """Within the block, `text` and `lines` go into parts, and refuse a pair that would take several lines."""
    token = _is_for_readers.set(is_so)
    try:
        yield
    finally:
        _is_for_readers.reset(token)


def encoded(out_format: str, pairs: Iterable[Pair]) -> Iterator[bytes]:
    """Encode pairs.

    Args:
        out_format: It is one of `FORMATS`, "lines" or "csv".

    Yields:
        Bytes of whole pairs, about 64 KiB at a time.

    Raises:
        BadValue: a key or a value cannot be written in this format; the message names the key.
    """
    encode = encoder(out_format)
    remaining = iter(pairs)
    count = CHUNK_PAIRS
    while chunk := list(next_chunk(remaining, count)):
        data = encode(chunk)
        # Where pairs are large, fewer of them are held at a time.
        count = max(1, min(CHUNK_PAIRS, 2 * count, count * CHUNK_BYTES // (len(data) or 1)))
        yield data


def encoder(out_format: str) -> Callable[[list[Pair]], bytes]:
    """Return the function that encodes a list of pairs in a format."""
    if out_format in FORMATS:
        return {"text": encode_text, "jsonl": encode_jsonl, "msgpack": encode_msgpack}[out_format]
    from mapreduce.records.outputs import cells

    def encode_lines(pairs: list[Pair]) -> bytes:
        if compiled.core and (data := compiled.core.encode_lines(pairs)):
            return data
        if data := cells.lines_of_bytes(pairs):
            return data
        if cells.has_none(pairs):
            return _checked_lines(_encode_cells(cells.lines_of, pairs), pairs)
        return encode_text(pairs)

    if out_format not in ("lines", "csv"):
        raise ValueError(f"no output format {out_format!r}")
    return encode_lines if out_format == "lines" else partial(_encode_cells, cells.rows_of)


def format_by_ending(path: str) -> str | None:
    """Return the format that a file's ending names, before that of a compression, if it names one."""
    root, ending = os.path.splitext(path)
    if ending.lower() in (".gz", ".bz2", ".xz", ".lzma", ".zst"):
        ending = os.path.splitext(root)[1]
    return _ENDINGS.get(ending.lower())


def format_by_content(beginning: bytes) -> str:
    """Tell the format of a part by its first bytes; a part of no bytes is a part of any format.

    0x92 cannot begin UTF-8, and begins every msgpack array of two.  A line of `text` has a tab behind its
    key, while JSON has no raw tab.
    """
    if beginning.startswith(MSGPACK_PAIR):
        return "msgpack"
    line = beginning.split(b"\n", 1)[0]
    return "jsonl" if line.startswith(b"[") and b"\t" not in line else "text"


# --- text -------------------------------------------------------------------------------------------


def encode_text(pairs: list[Pair]) -> bytes:
    """Encode pairs as lines  key<TAB>value."""
    if compiled.core and (data := compiled.core.encode_text(pairs)):
        return data  # it declines line breaks
    return _checked_lines(_encode_text(pairs), pairs)


def _checked_lines(data: bytes, pairs: list[Pair]) -> bytes:
    if _is_for_readers.get() and (data.count(b"\n") != len(pairs) or b"\r" in data):
        for key, value in pairs:
            if (
                key is not None
                and value is not None
                and _LINE_BREAK.search(_encode_text([(key, value)])[:-1])
            ):
                raise BadValue(
                    f"the pair of the key {short_repr(key)} has a line break, so its line of text would be "
                    "read as two; write it with --out-format jsonl or out_format='jsonl', or remove the break"
                )
    return data


def _encode_text(pairs: list[Pair]) -> bytes:
    try:
        return _utf8("\n".join(map("\t".join, pairs)) + "\n")
    except TypeError:  # not all are strings
        try:
            return b"\n".join(map(b"\t".join, pairs)) + b"\n"
        except TypeError:  # not all are bytes
            return _encode_cells(_mixed_text, pairs)


def _mixed_text(pairs: list[Pair], text_of: Callable[[Any], str]) -> str:
    return _text_of_alike(pairs) or "".join(
        [
            f"{key}\t{value}\n"
            if type(value) is int and type(key) is str
            else f"{key}\t{_json(value)}\n"
            if type(value) in _NESTED and type(key) is str
            else f"{text_of(key)}\t{text_of(value)}\n"
            for key, value in pairs
        ]
    )


def _text_of_alike(pairs: list[Pair]) -> str | None:
    """Return the lines of pairs whose values are of one type and can be written in one call; else None."""
    kind = type(pairs[0][1])
    if kind not in _ENDS:
        return None
    values = list(map(itemgetter(1), pairs))
    pieces = _json_in_one_call(values, kind) if set(map(type, values)) == {kind} else None
    if pieces is None:
        return None
    keys = list(map(itemgetter(0), pairs))
    if set(map(type, keys)) != {str}:
        keys = list(map(_text_of, keys))
    begin, end = _ENDS[kind]
    return "".join([f"{key}\t{begin}{piece}{end}\n" for key, piece in zip(keys, pieces, strict=True)])


def _text_of(value: Any) -> str:
    kind = type(value)
    if kind is int or kind in _NESTED:
        return _json(value)
    if kind is float and value - value == 0:
        return repr(value)
    from mapreduce.records.values.json_text import (
        text_of,  # few outputs need it, and it would double our own import
    )

    return text_of(value)


def _encode_cells(write: Callable[[list[Pair], Callable[[Any], str]], str], pairs: list[Pair]) -> bytes:
    try:
        return _utf8(write(pairs, _text_of))
    except _REFUSALS as error:
        raise _refused(pairs, _text_of, error) from None


def _utf8(text: str) -> bytes:
    try:
        return text.encode()
    except UnicodeEncodeError:
        pieces = enumerate(_UNESCAPED_SURROGATES.split(text))
        return b"".join(
            one.encode("utf-8", "surrogatepass" if n % 2 else "surrogateescape") for n, one in pieces
        )


# --- JSON -------------------------------------------------------------------------------------------


def encode_jsonl(pairs: list[Pair]) -> bytes:
    """Encode pairs as lines  [key, value]."""
    if compiled.core and (data := compiled.core.encode_jsonl(pairs)):
        return data
    pieces = _json_in_one_call(pairs, tuple)
    if pieces is not None:
        text = "[" + "]\n[".join(pieces) + "]\n"
    else:
        try:
            text = "".join([f"[{_json(key)}, {_json(value)}]\n" for key, value in pairs])
        except _REFUSALS as error:
            raise _refused(pairs, _json, error) from None
    try:
        return text.encode()
    except UnicodeEncodeError:
        # Surrogates stand in strings only, and JSON's escape for one is the name of its code point.
        return _SURROGATES.sub(lambda found: f"\\u{ord(found[0]):04x}", text).encode()


_NESTED: Final = frozenset({list, tuple, dict})
# So few values are written one by one.
FEW_VALUES: Final = 8
# How the JSON of a value begins and ends, for types whose values are written many in one call.
_ENDS = {list: ("[", "]"), tuple: ("[", "]"), dict: ("{", "}"), float: ("", "")}


def _json_in_one_call(values: list[Any], kind: type) -> list[str] | None:
    """Return the JSON of each value without its `_ENDS`; a call for each would take most of the time.

    The JSON of the whole list is cut where one value ends and the next begins.  What looks like that may
    also stand within a value; then there are more pieces than values.

    Returns:
        None where that is so, and where a value is refused: written one by one it is told which.  Also where
        there are only a few values: a look ahead at one that is large would cost as much as writing it.
    """
    if len(values) < FEW_VALUES:
        return None
    begin, end = _ENDS[kind]
    seam = f"{end}, {begin}"
    try:
        if seam in _json(values[0]):
            return None  # the others will be like it
        text = _dumps()(values)
        if not _is_true("{" in text, values):
            return None
        pieces = text[1 + len(begin) : -1 - len(end)].split(seam)
    except _REFUSALS:
        return None
    return pieces if len(pieces) == len(values) else None


@cache
def _dumps() -> Callable[[Any], str]:
    """Return the function that writes a value as JSON."""
    import json

    # Circular values end in a RecursionError, at no cost for all others.
    encoder = json.JSONEncoder(ensure_ascii=False, check_circular=False, allow_nan=False)
    make = getattr(json.encoder, "c_make_encoder", None)
    if make is None:
        return encoder.encode
    # `encode` makes such a C encoder anew for each value that is not a string: two thirds of its time.
    quote = json.encoder.encode_basestring
    write = make(None, encoder.default, quote, None, ": ", ", ", False, False, False)
    return lambda value: "".join(write(value, 0))


def _json(value: Any) -> str:
    if type(value) is int:
        return str(value)
    try:
        text = _dumps()(value)
        if _is_true("{" in text, [value]):
            return text
    except (TypeError, ValueError):  # what json does not know, or writes as no JSON
        pass
    from mapreduce.records.values.json_text import json_of

    return json_of(value)


def _is_true(has_dicts: bool, values: list[Any]) -> bool:
    """Whether the names in the JSON of some values are certain to be as many as the dicts' keys."""
    while has_dicts:
        dicts = [value for value in values if isinstance(value, dict)]
        if len(set(map(type, chain.from_iterable(dicts)))) > 1:
            return False  # 1 and "1" are one name
        values = [
            *chain.from_iterable(map(dict.values, dicts)),
            *chain.from_iterable(value for value in values if isinstance(value, (list, tuple))),
        ]
        has_dicts = not PLAIN_KINDS.issuperset(map(type, values))
    return True


# --- msgpack ----------------------------------------------------------------------------------------


def encode_msgpack(pairs: list[Pair]) -> bytes:
    """Encode pairs as msgpack arrays."""
    if compiled.core and (data := compiled.core.encode_msgpack(pairs)):
        return data

    pairs = list(map(tuple, pairs))
    try:
        array = _packed(pairs)
    except _REFUSALS as error:
        raise _refused(pairs, _packed, error) from None
    # One call for the whole chunk made an array of the pairs; they are what follows its header.
    return array[1 if len(pairs) < 16 else 3 :]


def _packed(value: Any) -> bytes:
    try:
        packed: bytes = msgpack.packb(value, unicode_errors="surrogatepass")
    except TypeError:  # of other types, two keys may get one form, as a date and its text do
        packed = msgpack.packb(value, default=_plain_value, unicode_errors="surrogatepass")
        msgpack.unpackb(packed, use_list=False, object_pairs_hook=_distinct, **UNPACKING)
    return packed


def _distinct(items: list[Pair]) -> frozenset[Pair]:
    """Refuse a map that would lose an entry when it is read. The result is hashable, as it may be a key."""
    if len(dict(items)) < len(items):
        raise ValueError("two keys of a dict are equal in msgpack")
    return frozenset(items)


# --- what cannot be written ---------------------------------------------------------------------------

_REFUSALS = (TypeError, ValueError, OverflowError, RecursionError)


def _plain_value(value: Any) -> Any:
    """Return what msgpack writes for a value that it does not know: a Decimal is a string."""
    from mapreduce.records.values.json_text import plain_of

    plain = plain_of(value)
    return plain if type(plain) in PLAIN_KINDS or isinstance(plain, (list, dict)) else str(plain)


def _refused(pairs: list[Pair], probe: Callable[[Any], Any], error: BaseException) -> BadValue:
    """Find the pair that could not be written and say why."""
    from mapreduce.records.values.coroutines import refuse_held_coroutine

    for key, value in pairs:
        refuse_held_coroutine(value)
        for role, part in (("key", key), ("value", value)):
            try:
                probe(part)
            except _REFUSALS as cause:
                why = "it is nested too deeply" if isinstance(cause, RecursionError) else str(cause)
                of = "" if role == "key" else f" of key {short_repr(key)}"
                return BadValue(f"the {role} {short_repr(part)}{of} cannot be written: {why}")
    return BadValue(f"pairs cannot be written: {error}")
