"""What a peer logs: lines to stderr, with a time and a level, as text or as JSON.

A line that cannot be written immediately is counted and dropped, so a slow log reader cannot block the peer.
"""

from __future__ import annotations

import json
import logging
import os
import select
import time
from typing import Final

from mapreduce.system.own_secrets import own_mask
from mapreduce.system.plain_text import plain

TEXT: Final = "text"
JSON: Final = "json"
MAX_LINE_BYTES: Final = 4_000  # below PIPE_BUF: a pipe that is ready takes it whole


class _Lines(logging.Handler):
    """Writes lines to a descriptor without ever waiting for it; escapes control characters."""

    def __init__(self, form: str, descriptor: int) -> None:
        super().__init__()
        self._form = form
        self._descriptor = descriptor
        self._dropped = 0
        self._mask = own_mask()

    def format(self, record: logging.LogRecord) -> str:
        """Return a record as one line."""
        seconds = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
        stamp = f"{seconds}.{record.msecs:03.0f}Z"
        text = plain(self._mask.text(record.getMessage()))
        if self._form == TEXT:
            return f"{stamp} {record.levelname} {record.name} {text}"[:MAX_LINE_BYTES]
        fields = {"time": stamp, "level": record.levelname, "peer": record.name, "text": text}
        line = json.dumps(fields, ensure_ascii=False)
        while len(line.encode("utf-8", "replace")) >= MAX_LINE_BYTES:
            fields["text"] = fields["text"][: len(fields["text"]) // 2]
            line = json.dumps(fields, ensure_ascii=False)
        return line

    def emit(self, record: logging.LogRecord) -> None:
        """Write one line if that would not block."""
        if self._dropped:
            record.msg = f"{record.msg} ({self._dropped} lines before this one were lost)"
        line = self.format(record).encode("utf-8", "replace")[: MAX_LINE_BYTES - 1] + b"\n"
        try:
            _, ready, _ = select.select([], [self._descriptor], [], 0)
            if ready:
                os.write(self._descriptor, line)
                self._dropped = 0
                return
        except (OSError, ValueError):  # the reader is gone, or the descriptor is too high for select
            pass
        self._dropped += 1


def peer_logger(name: str, form: str = TEXT, descriptor: int = 2) -> logging.Logger:
    """Return the logger for a peer.

    Args:
        name: Each line has this name of the peer.
        form: It is "text" or "json".
        descriptor: The lines are written to it.
    """
    logger = logging.Logger(name, logging.INFO)  # not among the process's own: user code may set these up
    logger.addHandler(_Lines(form, descriptor))
    return logger
