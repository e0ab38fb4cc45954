"""The message by which a script tells its job's leader how its calls are going.

A *carrier* is the job under which a pool or an executor runs calls. The script sends those straight to the
workers, so the leader (`mapreduce.engines.ring.leader.leader_counts`) knows only what this message says. A
*span* is an entry of the job's trace.
"""

from __future__ import annotations

from msgspec import Struct

from mapreduce.packing.specs.bounds import Measures
from membership.bounds import Finite, Many, Text, UInt

MAX_OPEN_SPANS = 64


class CallNews(Struct, frozen=True, kw_only=True, array_like=True):
    """The state of a carrier's calls.

    Attributes:
        serial: It grows with each message.
        at_s: The script's clock showed this time. The spans are timed by the same clock.
        calls, ended, failed: They count the calls that were submitted, have ended, and have ended with an
            error.
        spans_before: This many spans ended before the first of `ended_spans`.
        ended_spans, open_spans: Each item is one span, as `pack_span` encodes it.
        stacks: These call stacks were sampled since the previous message.
        status: It tells the user what holds the calls up.
    """

    serial: UInt
    at_s: Finite
    calls: UInt
    ended: UInt
    failed: UInt
    spans_before: UInt
    ended_spans: Many[Measures]
    open_spans: Many[Measures]
    stacks: Measures
    status: Text = ""
