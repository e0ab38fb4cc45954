"""Shows what ssh prints during a login that takes long.

A server may send a link in its banner, and wait until the user has signed in there. Quick logins stay silent:
their banners would bury a command's own lines.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from mapreduce.system.line_starts import say
from mapreduce.system.plain_text import plain

SLOW_S = 3.0
POLL_S = 0.2
MAX_SHOWN_BYTES = 8 << 10
_ROUTINE = "Warning: Permanently added"


class SlowLogin:
    """One login, whose ssh writes its messages to the file behind `descriptor`."""

    def __init__(self, host: str, descriptor: int, now: float) -> None:
        self._host = host
        self._descriptor = descriptor
        self._slow_at = now + SLOW_S
        self._shown_bytes = 0

    def show_news(self, now: float) -> None:
        """Print the new lines, if the login is slow by now."""
        if now < self._slow_at:
            return
        news = os.pread(self._descriptor, MAX_SHOWN_BYTES - self._shown_bytes, self._shown_bytes)
        lines = news[: news.rfind(b"\n") + 1]
        self._shown_bytes += len(lines)
        for line in lines.decode(errors="replace").splitlines():
            if line.strip() and not line.startswith(_ROUTINE):
                say(plain(f"{self._host}: {line}"))

    @contextmanager
    def shown(self) -> Iterator[None]:
        """Let a thread show the news, while the block waits for the login."""
        is_over = threading.Event()

        def watch() -> None:
            while not is_over.wait(POLL_S):
                self.show_news(time.monotonic())

        thread = threading.Thread(target=watch, daemon=True)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()
