"""Reports a slow upload in lines of text, for callers that have no progress display of their own."""

from __future__ import annotations

import time
from collections.abc import Callable

from mapreduce.system.plain_text import size_text
from mapreduce.system.warning_lines import DelayLine

FIRST_LINE_S = 2.0
LINE_EVERY_S = 5.0


class ProgressLines:
    """Gives `tell` a line now and then. A quick upload gives none."""

    def __init__(
        self,
        tell: Callable[[str], object],
        label: str = "sending",
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._label = label
        self._tell = tell
        self._clock = clock
        self._sent_bytes = 0
        self._due_at: float | None = None

    def reach(self, sent_bytes: int, total_bytes: int) -> None:
        """As `add`, for a caller that counts the bytes itself."""
        self.add(sent_bytes - self._sent_bytes, total_bytes)

    def add(self, more_bytes: int, total_bytes: int) -> None:
        """Count bytes that were sent. After the last of `total_bytes`, the next upload may begin."""
        now = self._clock()
        self._sent_bytes += more_bytes
        if not 0 < self._sent_bytes < total_bytes:
            self._sent_bytes = 0
            self._due_at = None
        elif self._due_at is None:
            self._due_at = now + FIRST_LINE_S
        elif now >= self._due_at:
            self._due_at = now + LINE_EVERY_S
            self._tell(DelayLine(f"{self._label}: {size_text(self._sent_bytes)} of {size_text(total_bytes)}"))
