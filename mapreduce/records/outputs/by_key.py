"""One file for each key, made as `mapreduce.records.outputs.dividing` describes.

The attempts of such a job write runs of pairs (`mapreduce.records.shuffle.run_format`), so that its result
can still be iterated. Publishing first rewrites each run as sections, by the names of its keys' files.

*Names.*  A file is called as `text` writes its key, with everything but a-z, 0-9, "-", "_", "." as %XX, the
bytes of UTF-8.  So names are the same everywhere, differ on file systems that ignore case, and `unquote` of
`urllib.parse` gives the key back.  Also written so are characters that would make a name mean something: one
of "._-" in front, a dot at the end, the dot of an ending that readers go by, the first letter of a device
of Windows.  Names that would be too long are cut and end in "~" and a checksum of the key.  The empty key is
"%". `_SUCCESS` holds a JSON line [name, key] for each file.

*Bounds.*  More than MAX_FILES keys fail the job: directories with more are slow to list and to copy, and
mostly the key was a mistake.

Shell: writes files.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from functools import partial
from itertools import takewhile
from typing import Any, BinaryIO, Final

from xxhash import xxh3_64_hexdigest

from mapreduce.errors import BadValue, OutputError
from mapreduce.records.outputs.dividing import DividedOutput
from mapreduce.records.outputs.file_plans import RunTrial, WriteFile, read_range, write_joined
from mapreduce.records.outputs.formats import encode_jsonl, encode_text, encoder
from mapreduce.records.outputs.part_workers import Workers
from mapreduce.records.outputs.publishing import Destination
from mapreduce.records.outputs.sections import Index, spills_of, write_sections
from mapreduce.records.outputs.styles import Style
from mapreduce.records.shuffle.run_format import read_blocks

MAX_FILES: Final = 10_000
# Most file systems allow 255; an ending and a checksum come on top.
MAX_NAME_BYTES: Final = 200

_ESCAPED = re.compile(rb"[^a-z0-9._-]")
_MEANT = re.compile(
    rb"^[._-]"
    rb"|\.$"
    rb"|\.(?=(gz|bz2|xz|lzma|zst|zip|tar|txt|tsv|csv|jsonl|ndjson|msgpack)$)"
    rb"|^(con|prn|aux|nul|com\d|lpt\d)(?=$|\.)"
)


class KeyedOutput(DividedOutput):
    """Divides parts into a file for each key."""

    def __init__(self, place: Destination, style: Style, workers: Workers | None = None) -> None:
        super().__init__(place, style, workers)
        self._names: set[str] = set()

    def commit(self, part: int, attempt: int) -> bool:
        """Take a part. Without workers it gets its sections now, while the job goes on.

        Raises:
            OutputError: there are too many keys.
            BadValue: a value cannot be written in this format.
            EnvironmentFailed: the disk is full, or fails.
        """
        is_new = part not in self._committed
        has_won = super().commit(part, attempt)
        if is_new and self._workers is None and self._size_of(part):
            self._rewrite(partial(_write_as_sections, self._style), [part])
            packed = Index.packed_in(partial(read_range, self._local_path(part)), self._size_of(part))
            self._names.update(section.name for section in Index.of(packed).sections)
            self._check_count(len(self._names))
        return has_won

    def _make_sections(self, parts: list[int]) -> None:
        if self._workers is None:
            return
        rewrite = partial(_write_as_sections, self._style)
        staged = [part for part in parts if self._staged(part)]
        self._rewrite(rewrite, [part for part in parts if not self._staged(part)])
        try:
            self._rewrite(rewrite, staged)
        except BadValue:  # perhaps only this process has the class of a value
            self._workers = None
            self._rewrite(rewrite, staged)

    def _check_count(self, names: int) -> None:
        if names > MAX_FILES:
            raise OutputError(
                f"more than {MAX_FILES:,} keys, and --by-key or by_key=True writes a file for each; "
                "omit the option, or use fewer keys"
            )

    def _writer(self, _layouts: list[bytes], _run_trial: RunTrial) -> WriteFile:
        return partial(write_joined, self._style.compress)

    def _entry(self, name: str, _number: int, label: bytes) -> tuple[str, bytes]:
        return name + self._style.ending, label


def _write_as_sections(style: Style, path: str, target: BinaryIO) -> None:
    """Rewrite a run. It stops at too many keys, which the publisher then sees in the index."""
    encode = encoder(style.format)
    labels: dict[str, bytes] = {}

    def encoded(keys: list[Any], values: list[Any]) -> Iterator[tuple[str, bytes]]:
        for name, pairs in _by_name(keys, values).items():
            if name not in labels:
                labels[name] = encode_jsonl([(name + style.ending, pairs[0][0])])
            if style.format == "lines":  # the name says the key
                pairs = [(key if value is None else None, value) for key, value in pairs]
            yield name, encode(pairs)

    with open(path, "rb") as file:
        blocks = takewhile(lambda _: len(labels) <= MAX_FILES, read_blocks(file, 0, os.path.getsize(path)))
        chunks = ((b"", encoded(keys, values)) for keys, _, values in blocks)
        write_sections(spills_of(chunks), target, labels, os.path.dirname(path))


def _by_name(keys: list[Any], values: list[Any]) -> dict[str, list[tuple[Any, Any]]]:
    by_name: dict[str, list[tuple[Any, Any]]] = {}
    names: dict[Any, str] = {}
    for key, value in zip(keys, values, strict=True):
        spelled = key if type(key) is str else (key, repr(key))  # 1, 1.0 and True are equal
        name = names.get(spelled) or names.setdefault(spelled, file_name(key))
        by_name.setdefault(name, []).append((key, value))
    return by_name


def file_name(key: Any) -> str:
    """Return the name of a key's file, without the ending of a compression; see the top of this module."""
    text = encode_text([(key, "")])[:-2]
    name = _ESCAPED.sub(_escaped, text)
    name = _MEANT.sub(lambda found: _escaped(found) + found[0][1:], name)
    if len(name) > MAX_NAME_BYTES:
        name = re.sub(rb"%.?$", b"", name[:MAX_NAME_BYTES]) + b"~" + xxh3_64_hexdigest(text).encode()
    return name.decode() or "%"


def _escaped(found: re.Match[bytes]) -> bytes:
    return b"%%%02X" % found[0][0]
