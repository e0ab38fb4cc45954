"""The one writer of the terminal: text flows at the cursor, and a footer, such as a bar, stands below it.

The cursor never rests in the footer, and only what follows the cursor is erased. So no text is lost, not
even an unfinished line, or one that another thread or process has written. Such a writer may run into the
footer, though. Ours hide it first, with `write` or `footer_hidden`.

Shell: writes to stdout and stderr.
"""

from __future__ import annotations

import os
import stat
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TextIO

# The reader of a pipe, such as `grep`, may pass our text on to the terminal a moment later.
PIPE_PAUSE_S = 0.5
_DOWN = "\x1bD"  # unlike a line break, it keeps the column
_UP = "\x1b[A"
_SAVE_CURSOR = "\x1b7"
_RESTORE_CURSOR = "\x1b8"
# The line, then the screen from the next column on: tmux moves a wholly erased screen into its scrollback.
ERASE_REST = f"\x1b[K{_SAVE_CURSOR}\x1b[C\x1b[J{_RESTORE_CURSOR}"


@dataclass(slots=True)
class _Footer:
    stream: TextIO | None = None
    lines: Sequence[str] = ()
    writers: int = 0
    hidden_until: float = 0.0
    # Not held while others write: they may block on a pipe, or take the locks of logging.
    lock: threading.RLock = field(default_factory=threading.RLock)

    def draw(self) -> None:
        if self.stream is None or self.writers or time.monotonic() < self.hidden_until:
            return
        self.stream.write(footer_text(self.lines))
        self.stream.flush()

    def erase(self) -> None:
        if self.stream is not None and not self.writers:
            self.stream.write(ERASE_REST)
            self.stream.flush()

    def leave_to_parent(self) -> None:
        self.stream = None
        self.lock = threading.RLock()


_footer = _Footer()
os.register_at_fork(after_in_child=_footer.leave_to_parent)


def footer_text(lines: Sequence[str]) -> str:
    """Return what draws lines below the cursor, and leaves the cursor where it was."""
    # Scroll first, since a saved position does not move with the text.
    room = _DOWN * len(lines) + _UP * len(lines)
    text = "".join(f"\r\n{line}" for line in lines)
    return f"{ERASE_REST}{room}{_SAVE_CURSOR}{text}{_RESTORE_CURSOR}"


def show_footer(stream: TextIO, lines: Sequence[str]) -> None:
    """Replace the footer by lines that fit the terminal's width and height."""
    with _footer.lock:
        _footer.stream = stream
        _footer.lines = lines
        _footer.draw()


def remove_footer() -> None:
    """Erase the footer, if there is one."""
    with _footer.lock:
        try:
            _footer.erase()
        finally:
            _footer.stream = None


@contextmanager
def footer_hidden() -> Iterator[None]:
    """Hide the footer while the block writes and flushes."""
    with _footer.lock:
        _footer.erase()
        _footer.writers += 1
    try:
        yield
    finally:
        with _footer.lock:
            _footer.writers -= 1
            _footer.draw()


def write(stream: TextIO, data: str | bytes) -> None:
    """Write to a stream that may end on the terminal, and flush it."""
    with footer_hidden():
        if isinstance(data, bytes):
            stream.buffer.write(data)
        else:
            stream.write(data)
        stream.flush()
        if _footer.stream is not None and _is_pipe(stream):
            _footer.hidden_until = time.monotonic() + PIPE_PAUSE_S


def _is_pipe(stream: TextIO) -> bool:
    try:
        return stat.S_ISFIFO(os.fstat(stream.fileno()).st_mode)
    except (OSError, ValueError):
        return False
