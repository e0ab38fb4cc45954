"""Shows a launched script's lines while it runs, and leaves them out when its result is printed.

Live lines come from the log: both streams together, masked, perhaps with gaps, and also from lives that are
lost later. So they go to standard error. Standard output gets the committed life's bytes at the end. If it
shares its destination with standard error, it gets only the lines that were not shown.

With `>FILE 2>&1`, live lines would spoil the only copy. So they stop at the first one that is masked, follows
a gap or comes from another life, and the result supplies the rest in order.

Shell: writes to stderr.
"""

from __future__ import annotations

import os
import re
import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any

from mapreduce.system import terminal
from mapreduce.system.excerpts import LEFT_OUT, WholeLines, has_notice, last_drawn
from mapreduce.system.masks import MASK
from mapreduce.system.own_secrets import own_mask
from mapreduce.system.plain_text import coloured_lines

MAX_REMEMBERED = 1_000_000  # different lines; a terminal shows further ones again at the end


def streams_are_merged() -> bool:
    """Whether standard output and standard error lead to the same terminal, file or pipe."""
    try:
        return os.path.sameopenfile(sys.stdout.fileno(), sys.stderr.fileno())
    except (AttributeError, OSError, ValueError):
        return False


class ScriptOutput:
    """The lines of one launch that the user has seen."""

    def __init__(self, *, is_merged: bool) -> None:
        self._is_merged = is_merged
        self._must_be_exact = is_merged and not sys.stderr.isatty()
        self._has_stopped = False
        self._life: int | None = None
        self._shown: Counter[int] = Counter()  # by hash

    def show(self, text: str, life: int) -> None:
        """Show whole lines from the log."""
        if self._life is None:
            self._life = life
        shown = []
        for line in text.split("\n"):
            if self._has_stopped:
                break
            has_room = len(self._shown) < MAX_REMEMBERED
            if self._must_be_exact and not (has_room and life == self._life and _is_intact(line)):
                self._has_stopped = True
                shown.append(f"{LEFT_OUT}the rest follows at the end; 'ringreduce logs' has it now)\n")
                break
            if has_room:
                self._shown[hash(line)] += 1
            shown.append(f"{coloured_lines(line)}\n")
        terminal.write(sys.stderr, "".join(shown).encode())

    def unseen(self, rows: Iterable[Any]) -> Iterator[Any]:
        """Pass the rows of `each_and_launch.command_rows` on, without lines that their destination has."""
        if not self._shown:
            yield from rows
            return
        streams = {"stderr": WholeLines()}
        if self._is_merged:
            streams["stdout"] = WholeLines()
        for row in rows:
            match row:
                case name, data if name in streams:
                    yield name, self._unseen_lines(name, streams[name].add(data))
                case "exit", _:
                    for name, lines in streams.items():
                        yield name, self._unseen_lines(name, lines.rest())
                    yield row
                case _:
                    yield row

    def _unseen_lines(self, stream: str, data: bytes) -> bytes:
        if stream == "stderr":  # as it was shown
            data = own_mask().printed(data)
        unseen = []
        for line in re.findall(rb"[^\n]*\n|[^\n]+", data):
            key = hash(last_drawn(line.removesuffix(b"\n")).decode(errors="replace"))
            if self._shown[key]:
                self._shown[key] -= 1
            else:
                unseen.append(line)
        return b"".join(unseen)


def _is_intact(line: str) -> bool:
    is_changed = MASK in line or "\ufffd" in line or has_notice(line)
    return not is_changed and coloured_lines(line) == line
