"""What a launched script has printed last, and why it has failed, for the trace of its job."""

from __future__ import annotations

import re
from typing import Any

from mapreduce.reports.traces.amendments import Amendment
from mapreduce.reports.traces.head import MAX_TRACEBACK_CHARS
from mapreduce.system.excerpts import last_drawn
from mapreduce.system.masks import Mask

# Far more than is stored, since the mask would miss a secret that is cut.
KEPT_BYTES = 8 * MAX_TRACEBACK_CHARS
_TRACEBACK = re.compile(
    r"^Traceback \(most recent call last\):\n(?: .*\n)+([\w.<>]+(?:: .*)?)$", re.MULTILINE
)


class LastWords:
    """Takes the rows of one life; see `mapreduce.extensions.each_and_launch.command_rows`."""

    def __init__(self) -> None:
        self._output = self._stderr = b""
        self._exit_code = 0
        self._failure = ""

    def take(self, row: Any) -> None:
        """Note a row."""
        match row:
            case "stdout", data:
                self._output = (self._output + data)[-KEPT_BYTES:]
            case "stderr", data:
                self._output = (self._output + data)[-KEPT_BYTES:]
                self._stderr = (self._stderr + data)[-KEPT_BYTES:]
            case "exit", code:
                self._exit_code = code
            case "failed", owner, reason:
                self._failure = self._failure or f"{owner.decode(errors='replace')}: {reason}"

    def amendment(self, mask: Mask) -> Amendment:
        """Return what the trace is to keep."""
        error = self._failure.partition("\n")[0]
        traceback = _text(self._stderr) if self._exit_code else ""
        if self._exit_code:
            raised = _TRACEBACK.findall(traceback)[-1:]
            error = ": ".join([f"the script ended with exit code {self._exit_code}", *raised])
        return Amendment(error=error, traceback=traceback, output=_text(self._output)).masked(mask)


def _text(printed: bytes) -> str:
    return b"\n".join(map(last_drawn, printed.split(b"\n"))).decode(errors="replace")
