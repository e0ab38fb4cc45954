"""The head of a trace: what is known of a job as a whole.

A stored trace is a set of numbered *parts*: the head (number 0) and the journal of each leadership (numbered
by its ballot).  The head is plain data, so that writing it needs no import of
`mapreduce.reports.traces.trace`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, TypedDict

import msgpack

HEAD: Final = 0
MAX_TRACEBACK_CHARS: Final = 8_192
Parts = Mapping[int, bytes | bytearray]


class _Optional(TypedDict, total=False):
    traceback: str
    output: str
    warnings: list[str]
    running: list[tuple[int, bytes]]
    divided: list[tuple[int, float]]
    stage_share: tuple[int, float]


class Head(_Optional):
    """A job without its attempts.

    Attributes:
        summary: It holds the fields of `mapreduce.reports.traces.trace.JobSummary`.
        stages: Each is (kind, step, tasks done, tasks or -1).
        events: Each is (time, kind, peer, text).
        traceback: A failed job has one, cut to its last `MAX_TRACEBACK_CHARS` characters. Releases before 0.3
            wrote none.
        output: A launched script has printed this last.
        warnings: The job's tasks have given these.
        running: It lists a running job's attempt ids with their packed `mapreduce.reports.traces.live.Live`.
        divided: It lists the divided tasks of the running stage, with the share of each that is done.
        stage_share: It gives the index of the running stage, and the share of its input that is done.
    """

    summary: dict[str, Any]
    stages: list[tuple[str, str, int, int]]
    events: list[tuple[float, str, str, str]]
    counters: dict[str, int]
    versions: dict[str, str]


def pack_head(head: Head) -> bytes:
    """Encode a head; a counter beyond 64 bits becomes a text."""
    packed: bytes = msgpack.packb(head, unicode_errors="backslashreplace", default=str)
    return packed


def unpack_head(data: bytes | bytearray) -> Head:
    """Decode a head.

    Raises:
        ValueError: these bytes are none.
    """
    head: Head = msgpack.unpackb(data)
    if not isinstance(head, dict) or not head.keys() >= Head.__required_keys__:
        raise ValueError("not the head of a trace")
    return head
