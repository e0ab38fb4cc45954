"""What a trace keeps of a pool's calls: *spans*, which every view shows as the attempts of the pool's job.

A span is one slow batch of calls, or the quick batches of one function that a peer has run in a stretch of
time. `p2p.extensions.calls.client.call_log` makes them. Those that have ended are rows of the journal, and
the others are the running attempts of the head.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress

import msgspec

from mapreduce.reports.traces.trace import AttemptRecord, AttemptState, StageTrace
from membership.bounds import Finite, MaybeNode, Text, UInt


class Span(msgspec.Struct, kw_only=True, array_like=True):
    """Calls on one peer. New fields go last.

    Attributes:
        number: It is unique within the job.
        first_call: The span's first call has this position among all calls of the pool, from 1.
        started_at_s: It is by the script's monotonic clock, until the leader converts it to the ring's time.
        calls, calls_s: This many calls have ended, and together they took this long.
        unfinished: This many calls of a running batch have not ended.
        busy_s, cpu_s: The span's batches took this much time, including any initializer, and processor time.
        waiting_s: By the samples of their stacks, the batches slept this long.
        line: The calls spent most time in this line of user code. For a running batch, only recent time
            counts.
        ordinal: The spans that have ended are numbered from 1. A gap shows that a report was lost.
    """

    number: UInt = 0
    peer: MaybeNode
    function: Text
    first_call: UInt = 1
    state: AttemptState = "running"
    started_at_s: Finite = 0.0
    duration_s: Finite = 0.0
    calls: UInt = 0
    calls_s: Finite = 0.0
    unfinished: UInt = 0
    busy_s: Finite = 0.0
    cpu_s: Finite = 0.0
    waiting_s: Finite = 0.0
    bytes_in: UInt = 0
    bytes_out: UInt = 0
    memory_bytes: UInt = 0
    memory_limit_bytes: UInt = 0
    line: Text = ""
    failure: Text = ""
    ordinal: UInt = 0


def pack_span(span: Span) -> bytes:
    """Encode a span for a journal or a head."""
    return msgspec.msgpack.encode(span)


def unpack_spans(packed: Iterable[bytes]) -> Iterator[Span]:
    """Decode spans, and skip other bytes."""
    for data in packed:
        with suppress(msgspec.DecodeError, UnicodeError, TypeError):
            yield msgspec.msgpack.decode(data, type=Span)


def attempt_of(span: Span, stage: StageTrace) -> AttemptRecord:
    """Return a span as an attempt, whose records are its calls."""
    size = span.calls + span.unfinished
    others = f" and {size - 1:,} more" if size > 1 else ""
    attempt = AttemptRecord(
        task=f"calls-{span.number:05d}",
        attempt=1,
        peer=span.peer,
        state=span.state,
        step=stage.step,
        kind=stage.kind,
        stage=stage.index,
        index=span.number,
        attempt_id=span.number,
        input=f"{span.function} #{span.first_call}{others}",
        granted_at_s=span.started_at_s,
        started_at_s=span.started_at_s,
        duration_s=round(span.duration_s, 6),
        cpu_s=round(span.cpu_s, 6),
        cpu_share=round(span.cpu_s / span.busy_s, 3) if span.busy_s > 0 else None,
        records_in=span.calls,
        records_out=span.calls,
        bytes_in=span.bytes_in,
        bytes_out=span.bytes_out,
        status=span.line,
        failure=span.failure or None,
    )
    if span.state == "running":
        if span.memory_limit_bytes:  # a call that holds the GIL reports no figures
            attempt.share_done = span.calls / max(1, size)
        attempt.memory_bytes = span.memory_bytes
        attempt.memory_limit_bytes = span.memory_limit_bytes
        return attempt
    attempt.peak_memory_bytes = span.memory_bytes
    attempt.ended_at_s = span.started_at_s + span.duration_s
    if span.state == "committed":
        attempt.mapped_at_s = attempt.committed_at_s = attempt.ended_at_s
    return attempt
