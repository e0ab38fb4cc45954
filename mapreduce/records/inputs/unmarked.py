"""Refuses UTF-16 that neither a byte order mark nor `encoding=` names.

Zero bytes are valid in other encodings, so no decoder would complain. But logs also get them from crashes and
from C strings, and those stay. What is refused is a line end in UTF-16, wherever it stands, and a file that
begins as UTF-16, since that may have no line end. Text without a zero byte costs one search for that byte.
"""

from __future__ import annotations

import re

from mapreduce.errors import InputError
from mapreduce.records.inputs.names import shown

# No match of `_LINE_END` looks at more.
CONTEXT_BYTES = 8
# A letter's high byte is 00 in Latin, and 03 to 06 or 0E in Greek, Cyrillic, Hebrew, Arabic and Thai.
_LINE_END = rb"""(?sx) [\r\n] (?:
    (?<= \r\0\n ) \0 | (?<= \0\r\0\n )                  # that of Windows, in either byte order
  | (?<= [^\0] [\0\3-\6\x0e] . ) \0 [^\0]               # between two characters
  | (?<= (?: [\0\3-\6\x0e] [^\0\r\n] ){3} \0 . )        # behind three characters
)"""
_NO_HIGH_BYTES = bytes([*b"\n\r", *range(0x20, 0x100)])


class LineEndCheck:
    """Searches the successive pieces of a file for a line end in UTF-16.

    Args:
        codec: The file is decoded with this. Nothing is refused in UTF-16 itself.
        offset: The first piece begins at this byte of the file.
    """

    def __init__(self, name: str, codec: str, offset: int = 0) -> None:
        self._name = name
        self._is_needed = _is_bytewise(codec)
        self._offset = offset
        self._before = b""

    def feed(self, data: bytes, stop: int | None = None) -> None:
        """Raise `InputError` for such a line end. The next piece begins at `stop`; b"" ends them."""
        if not self._is_needed:
            return
        before = self._before
        if (b"\0" in data or b"\0" in before) and (found := re.search(_LINE_END, before + (data or b"."))):
            at = self._offset - len(before) + found.start()
            raise InputError(
                f"{shown(self._name)}, byte {at:,}: a line end in UTF-16. If the whole file is UTF-16, set "
                "encoding=, as in --encoding utf-16-le or --encoding utf-16-be. If only a part is, as after "
                "PowerShell's >>, save the file in one encoding"
            )
        stop = len(data) if stop is None else stop
        self._before = (before + data[max(0, stop - CONTEXT_BYTES) : stop])[-CONTEXT_BYTES:]
        self._offset += stop


def check_whole_text(data: bytes, name: str, codec: str) -> None:
    """Raise `InputError` if all of a file's bytes hold a line end in UTF-16."""
    if b"\0" in data:
        check = LineEndCheck(name, codec)
        check.feed(data)
        check.feed(b"")


def check_beginning(head: bytes, name: str, codec: str) -> None:
    """Raise `InputError` if a file without a mark begins with wide characters that `codec` does not name."""
    if head and codec in ("utf-16", "utf-32"):
        raise InputError(
            f"{shown(name)}: not valid {codec} (no byte order mark); choose the byte order, as in "
            f"--encoding {codec}-le, or leave the encoding out if it is UTF-8"
        )
    if b"\0" not in head or len(head) < 4 or len(head) % 2 or bytes(8) in head:
        return
    high_bytes = {
        "utf-32-le": head[2::4] + head[3::4],
        "utf-32-be": head[0::4] + head[1::4],
        "utf-16-le": head[1::2],
        "utf-16-be": head[0::2],
    }
    for wide, high in high_bytes.items():
        small = high.translate(None, _NO_HIGH_BYTES)
        if 4 * len(small) <= 3 * len(high) or 16 * high.count(0) <= len(high):
            continue
        if wide == codec:
            return
        # Only a line end contradicts another wide codec: in the other byte order, it is no character.
        if _is_bytewise(codec) or "\n" in head.decode(wide, "ignore"):
            raise InputError(
                f"{shown(name)}: looks like {wide[:6].upper()} without a byte order mark; "
                f"set encoding=, as in --encoding {wide}, or save it as UTF-8"
            )


def _is_bytewise(codec: str) -> bool:
    return "\n".encode(codec) == b"\n"
