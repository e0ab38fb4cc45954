"""Shortens a long text to its beginning and its end, since what is printed first and last tells most.

Both consist of whole lines, and a notice stands between them.  Only a line that is longer than all that is
kept is cut, with a notice of its own.
"""

from __future__ import annotations

LEFT_OUT = "(more was printed than is shown: "
CUT = b" (this line is long and goes on)"
CUT_BEFORE = b"(the end of a long line) "
MAX_LINE_BYTES = 1 << 20


def has_notice(line: str) -> bool:
    """Whether a line says that something is left out or cut."""
    return line.startswith((LEFT_OUT, CUT_BEFORE.decode())) or line.endswith(CUT.decode())


def last_drawn(text: bytes) -> bytes:
    """Keep only the last state of each line that carriage returns redraw, as tqdm's do."""
    if b"\r" not in text:
        return text
    lines = []
    for line in text.split(b"\n"):
        start = line.rstrip(b"\r").rfind(b"\r") + 1
        lines.append(line[start:])
    return b"\n".join(lines)


class WholeLines:
    """Holds a line back until it ends, or exceeds `MAX_LINE_BYTES`."""

    def __init__(self, *, drops_redrawn: bool = False) -> None:
        self._drops_redrawn = drops_redrawn
        self._begun = b""

    def add(self, data: bytes) -> bytes:
        """Take more text, and return the lines that it completes, with their line breaks."""
        text = self._begun + data
        if self._drops_redrawn:
            text = last_drawn(text)
        lines, newline, self._begun = text.rpartition(b"\n")
        if len(self._begun) > MAX_LINE_BYTES:
            self._begun = b""
            return text
        return lines + newline

    def rest(self) -> bytes:
        """Take the unfinished line."""
        begun, self._begun = self._begun, b""
        return begun


class Excerpt:
    """Takes a text piece by piece; in memory are its end and a line that has begun.

    Args:
        head_bytes, tail_bytes: This much is retained of the beginning and of the end.
    """

    def __init__(self, head_bytes: int, tail_bytes: int) -> None:
        self._head_bytes = self._room = head_bytes
        self._tail_bytes = tail_bytes
        self._begun = b""  # a line of the beginning that has no end yet
        self._tail: bytearray | None = None  # None while there is room in the beginning
        self._left_out = 0

    @property
    def is_head_full(self) -> bool:
        """Whether further lines come only from `rest`."""
        return self._tail is not None

    def add(self, data: bytes) -> bytes | None:
        """Take more of the text, and return the whole lines of the beginning that it completes, if any."""
        if self._tail is not None:
            self._to_tail(data)
            return None
        data = self._begun + data
        lines, newline, after = data[: self._room].rpartition(b"\n")
        if len(data) <= self._room:
            self._begun = after
            self._room -= len(lines) + len(newline)
            return lines if newline else None
        self._begun = b""
        self._tail = bytearray()
        if newline:
            self._to_tail(data[len(lines) + 1 :])
            return lines
        if self._room <= self._head_bytes // 2:
            self._to_tail(data)
            return None
        self._to_tail(data[self._room :])
        return data[: self._room] + CUT

    def rest(self) -> bytes | None:
        """Return what `add` has not: the end of the text, behind a notice where something is left out."""
        if self._tail is None:
            return self._begun or None
        end = bytes(self._tail).removesuffix(b"\n")
        left_out = self._left_out + max(0, len(end) - self._tail_bytes)
        end = end[-self._tail_bytes :]
        if not left_out:
            return end
        first, newline, others = end.partition(b"\n")
        if newline:
            left_out, end = left_out + len(first) + 1, others
        else:
            end = CUT_BEFORE + end
        return f"{LEFT_OUT}{left_out:,} bytes are left out here)\n".encode() + end

    def _to_tail(self, data: bytes) -> None:
        assert self._tail is not None
        self._tail += data
        if len(self._tail) > 2 * self._tail_bytes:
            surplus = len(self._tail) - self._tail_bytes - 1  # a line break at the end does not count
            self._left_out += surplus
            del self._tail[:surplus]
