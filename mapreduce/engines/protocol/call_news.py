"""What a script tells the leader of a carrier job; see `mapreduce.engines.ring.leader.carried_calls`."""

from __future__ import annotations

from msgspec import Struct

from mapreduce.packing.specs.bounds import Measures
from membership.bounds import Finite, Many, Text, UInt

__all__ = ["MAX_OPEN_SPANS", "CallNews"]

MAX_OPEN_SPANS = 64


class CallNews(Struct, frozen=True, kw_only=True, array_like=True):
    """The state of a carrier's calls.

    Attributes:
        serial: It grows with each message.
        at_s: the script's clock, by which the spans are timed.
        calls, ended, failed: how many were submitted, have ended, and have ended with an error.
        spans_before: how many spans have ended before `ended_spans`.
        ended_spans, open_spans: Each item is one span, as `pack_span` encodes it.
        stacks: sampled since the last news.
        status: what holds the calls up, in words.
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
