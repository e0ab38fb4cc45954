"""The configuration of `logging` as plain values, which need no import of `logging`."""

from __future__ import annotations

from typing import NamedTuple


class LoggingSetup(NamedTuple):
    """How the script has configured `logging`. Loggers go by their names.

    Attributes:
        levels: Only levels that differ from the default are listed.
        handlers: For each logger with handlers, it lists their `log_records.destination`, and then their
            files.
        unpropagated: These loggers pass no record on to their parents.
        disabled_level: The script has passed this to `logging.disable`.
        captures_warnings: The script has passed this to `logging.captureWarnings`.
    """

    levels: dict[str, int]
    handlers: dict[str, list[str]]
    unpropagated: list[str]
    disabled_level: int = 0
    captures_warnings: bool = False
