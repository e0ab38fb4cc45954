"""Two ways to read the stack of a running thread from another thread.

Python code can read a stack only while it holds the GIL, and the running thread gives the GIL up only at
calls and at the ends of loops.  A call into C is charged to its own line.  But a slow operator, such as
`word in long_list`, is charged to the next such point.  `NativeReader` reads without the GIL and has no such
bias.  It needs Linux and the extension built from `stacks.c`; `PythonReader` works everywhere.

`NativeReader` also asks the kernel whether the thread sleeps at that moment.  `PythonReader` can only compare
processor time with the time that has passed, so on a crowded machine it takes some computing for waiting.

Shell: reads clocks, stacks and the environment.
"""

from __future__ import annotations

import os
import struct
import sys
from _thread import allocate_lock, get_ident
from collections.abc import Iterator
from contextlib import suppress
from time import monotonic, process_time
from types import FrameType
from typing import Any

from mapreduce.reports.traces.rounds import repeat

CodeLocation = tuple[str, int, str]
"""File, line, function."""
Sample = tuple[tuple[CodeLocation, ...], float, float]
"""A stack, innermost first; the seconds that it stands for; those among them in which it computed."""

INTERVAL_S = 0.04
KEPT_FRAMES = 128  # of a deeper stack: the innermost half and the outermost half
MAX_WALKED = 2_048
MAX_KNOWN_PLACES = 20_000
_TIMES = struct.Struct("qq")
_FRAME = struct.Struct("PP")

_native: Any = None
if os.environ.get("RINGREDUCE_PURE_PYTHON", "").lower() in ("", "0", "false", "no", "off"):
    with suppress(ImportError):
        _native = __import__("mapreduce.reports.traces._stacks", fromlist=["watch"])


def reader_of_this_thread(state_file: int) -> NativeReader | PythonReader:
    """Return the best reader for the calling thread; another thread must call its `run`.

    Args:
        state_file: It is a descriptor of the thread's `stat` file in /proc, or -1.
    """
    watch = _native.watch(state_file) if _native and state_file >= 0 else None  # a sandbox may forbid it
    return PythonReader() if watch is None else NativeReader(watch)


class NativeReader:
    """Samples in C, as addresses; `take` looks up their names."""

    def __init__(self, watch: object) -> None:
        self._watch = watch
        self._places: dict[tuple[int, ...], CodeLocation | None] = {}

    def run(self) -> None:
        """Sample until stopped."""
        _native.run(self._watch, INTERVAL_S)

    def switch(self, *, is_active: bool, is_stopped: bool = False) -> None:
        """Say whether a task runs, and whether `run` is to return."""
        _native.switch(self._watch, is_active, is_stopped)

    def take(self) -> Iterator[Sample]:
        """Yield the samples since the last call."""
        for packed in _native.take(self._watch):
            wall_ns, busy_ns = _TIMES.unpack_from(packed)
            places = map(self._place, _FRAME.iter_unpack(packed[_TIMES.size :]))
            yield tuple(filter(None, places)), wall_ns / 1e9, busy_ns / 1e9

    def _place(self, addresses: tuple[int, ...]) -> CodeLocation | None:
        if addresses not in self._places:
            if len(self._places) >= MAX_KNOWN_PLACES:
                self._places.clear()
            place = None
            match _native.describe(*addresses):
                case str(file), str(function), bytes(table), first_line, offset:
                    place = file, line_at(table, first_line, offset), function
            self._places[addresses] = place
        return self._places[addresses]


def line_at(table: bytes, first_line: int, offset: int) -> int:
    """Return the line of the instruction at a byte offset, from a code object's `co_linetable`.

    An entry begins with the only byte that has its high bit set: 4 bits of form, 3 bits of length.  An
    instruction without a line gets that of the one before.
    """
    line = first_line
    end = 0
    for at, byte in enumerate(table):
        if byte < 128:
            continue
        form = byte >> 3 & 15
        if 10 <= form <= 12:
            line += form - 10
        elif form in (13, 14):  # a signed number follows, in groups of 6 bits
            number = 0
            for index, group in enumerate(table[at + 1 : at + 6]):
                number |= (group & 63) << 6 * index
                if not group & 64:
                    break
            line += -(number >> 1) if number & 1 else number >> 1
        end += 2 * ((byte & 7) + 1)
        if offset < end:
            return max(line, 0)
    return max(first_line, 0)


class PythonReader:
    """Samples with `sys._current_frames`.  A sample stands for all the time since the one before."""

    def __init__(self) -> None:
        self._thread = get_ident()
        self._samples: list[Sample] = []
        self._is_active = False
        self._last = monotonic(), process_time()
        self._running = allocate_lock()
        self._running.acquire()

    def run(self) -> None:
        """Sample until stopped."""
        repeat(self._sample, INTERVAL_S, self._running)

    def _sample(self) -> float:
        """Take a sample; return the pause until the next, which is longer for a deep stack."""
        (wall_s, cpu_s), self._last, depth = self._last, (monotonic(), process_time()), 0
        if self._is_active:
            with suppress(MemoryError):
                # `repeat` has paused collection, so these reads need no guard from `mapreduce.frames`.
                stack = walk(sys._current_frames().get(self._thread))
                depth = len(stack)
                del stack[KEPT_FRAMES // 2 : -KEPT_FRAMES // 2]
                self._samples.append((tuple(stack), self._last[0] - wall_s, self._last[1] - cpu_s))
        return INTERVAL_S * (1 + depth // 200)

    def switch(self, *, is_active: bool, is_stopped: bool = False) -> None:
        """Say whether a task runs, and whether `run` is to return."""
        self._is_active = is_active
        if is_stopped:
            self._running.release()

    def take(self) -> Iterator[Sample]:
        """Yield the samples since the last call."""
        while self._samples:
            yield self._samples.pop()


def walk(frame: FrameType | None) -> list[CodeLocation]:
    """Return the stack from this frame outwards."""
    stack: list[CodeLocation] = []
    while frame is not None and len(stack) < MAX_WALKED:
        stack.append(location_of(frame))
        frame = frame.f_back
    return stack


def location_of(frame: FrameType) -> CodeLocation:
    """Return where a frame is."""
    code = frame.f_code
    line = frame.f_lineno or line_at(code.co_linetable, code.co_firstlineno, frame.f_lasti)
    return code.co_filename, line, code.co_qualname
