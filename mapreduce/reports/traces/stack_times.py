"""Sums sampled time by call stack, for a job's profile.

Tasks, peers and journals each hold a `StackTimes` and hand it on in packed form, which has a size limit. To
fit, the lightest stacks lose their callers first, so that hot lines keep their time; then they lose their
line too. The total of each *part* of the work, such as "user" or "reading", is never lost.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

import msgpack

PARTS: Final = ("user", "reading", "shuffle", "writing", "other")
MAX_PACKED_BYTES: Final = 32 << 10
MAX_STACKS: Final = 2_000
MAX_FRAMES: Final = 64
MAX_S: Final = 1e12

Frame = tuple[str, int, str, bool]
"""File, line, function, and whether that is the user's own code rather than a library."""
Stack = tuple[str, tuple[Frame, ...]]
"""One of `PARTS`, and for "user" the frames, outermost first."""
_Times = dict[Stack, list[float]]


def hot_frame(frames: tuple[Frame, ...]) -> Frame | None:
    """Return the user's innermost frame."""
    return next((frame for frame in reversed(frames) if frame[3]), None)


class StackTimes:
    """Seconds by stack, for at most `MAX_STACKS` stacks.

    Attributes:
        times: It maps each stack to [seconds of computing, seconds of waiting].
    """

    def __init__(self) -> None:
        self.times: _Times = {}

    def add(self, stack: Stack, busy_s: float, waiting_s: float) -> None:
        """Add time to a stack."""
        _add(self.times, stack, (busy_s, waiting_s))
        if len(self.times) > MAX_STACKS:
            self.times = _folded(self.times, len(self.times) // 4)

    def add_packed(self, data: bytes, rename: Callable[[str], str] = str) -> None:
        """Add what `take` returned, with other names for files.  Other bytes add nothing."""
        try:
            table, rows, *_ = msgpack.unpackb(data)
            frames = [(rename(str(row[0])), int(row[1]) % 2**31, str(row[2]), bool(row[3])) for row in table]
            found = [
                ((PARTS[part], tuple(frames[at] for at in stack[:MAX_FRAMES])), busy / 1000, waiting / 1000)
                for part, stack, busy, waiting, *_ in rows
            ]
        except (ValueError, TypeError, LookupError, OverflowError):
            return
        for stack, busy_s, waiting_s in found:
            if 0 <= busy_s < MAX_S and 0 <= waiting_s < MAX_S:
                self.add(stack, busy_s, waiting_s)

    def hottest_line(self) -> str:
        """Return the user's line in the heaviest stack that has one, as in "job.py:4"; else ""."""
        for (_, frames), _ in _heaviest_first(self.times):
            if frame := hot_frame(frames):
                file, line, *_ = frame
                return f"{file.rpartition('/')[2]}:{line}"
        return ""

    def take(self, max_bytes: float = MAX_PACKED_BYTES) -> bytes:
        """Return all times packed, and forget them; b"" if there are none.  The parts alone always fit."""
        times, self.times = self.times, {}
        if not times:
            return b""
        kept = len(times)
        packed = _packed(times)
        while len(packed) > max_bytes and kept:
            kept //= 2
            times = _folded(times, kept)
            packed = _packed(times)
        return packed


def _add(times: _Times, stack: Stack, more: Iterable[float]) -> None:
    times[stack] = [a + b for a, b in zip(times.get(stack, (0.0, 0.0)), more, strict=True)]


def _folded(times: _Times, kept: int) -> _Times:
    """Keep half so many stacks whole, and of the others so many lines."""
    whole: _Times = {}
    lines: _Times = {}
    for rank, (stack, seconds) in enumerate(_heaviest_first(times)):
        if rank < kept // 2:
            whole[stack] = seconds
        else:
            frame = hot_frame(stack[1])
            _add(lines, (stack[0], (frame,) if frame else ()), seconds)
    for rank, (stack, seconds) in enumerate(_heaviest_first(lines)):
        _add(whole, stack if rank < kept else (stack[0], ()), seconds)
    return whole


def _heaviest_first(times: _Times) -> list[tuple[Stack, list[float]]]:
    return sorted(times.items(), key=lambda item: -sum(item[1]))


def _packed(times: _Times) -> bytes:
    numbers: dict[Frame, int] = {}
    rows = []
    for (part, frames), seconds in times.items():
        stack = [numbers.setdefault(frame, len(numbers)) for frame in frames]
        rows.append((PARTS.index(part), stack, *(round(1000 * one) for one in seconds)))
    packed: bytes = msgpack.packb((list(numbers), rows), unicode_errors="backslashreplace")
    return packed
