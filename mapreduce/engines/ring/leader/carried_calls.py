"""What the leader of a carrier job knows of its calls: only what their script tells it.

News may be lost, doubled or late. Each has the whole counts and all open spans, so the newest replaces the
others. Ended spans are repeated in several news, and written once by each leader. Nothing but views depends
on any of this.
"""

from __future__ import annotations

from msgspec.structs import replace

from mapreduce.engines.protocol.call_news import MAX_OPEN_SPANS, CallNews
from mapreduce.engines.protocol.messages import HeldAttempt
from mapreduce.engines.protocol.task_pool import Phase
from mapreduce.packing.specs.bounds import MAX_MEASURES_BYTES
from mapreduce.plan import CALLS_COUNTER, ENDED_CALLS_COUNTER, FAILED_CALLS_COUNTER
from mapreduce.reports.traces.call_spans import Span, pack_span, unpack_spans
from mapreduce.reports.traces.journal import Journal
from membership.bounds import NodeId

MAX_COUNT = 2**63 - 1  # of a counter in the record


class CarriedCalls:
    """What one leadership knows of a carrier's calls. `counters` are empty until the first news."""

    def __init__(self, journal: Journal) -> None:
        self.counters: dict[str, int] = {}
        self.status = ""
        self._journal = journal
        self._serial = 0
        self._written = 0
        self._open: list[Span] = []

    def take(self, news: CallNews) -> None:
        """Take news, at the journal's time."""
        if news.serial <= self._serial:
            return
        self._serial = news.serial
        self.status = news.status
        self.counters = {
            CALLS_COUNTER: min(news.calls, MAX_COUNT),
            ENDED_CALLS_COUNTER: min(news.ended, MAX_COUNT),
            FAILED_CALLS_COUNTER: min(news.failed, MAX_COUNT),
        }
        offset_s = self._journal.at_s - news.at_s
        for span in unpack_spans(news.ended_spans[max(0, self._written - news.spans_before) :]):
            self._journal.calls(pack_span(_shifted(span, offset_s)))
        self._written = news.spans_before + len(news.ended_spans)
        self._open = [_shifted(span, offset_s) for span in unpack_spans(news.open_spans[:MAX_OPEN_SPANS])]
        self._journal.sampled(news.stacks)

    def running(self) -> list[tuple[NodeId, HeldAttempt]]:
        """Return the open spans as running attempts."""
        return [
            (span.peer, HeldAttempt(task=0, attempt=span.number, phase=Phase.RUNNING, live=packed))
            for span, packed in zip(self._open, map(pack_span, self._open), strict=True)
            if len(packed) <= MAX_MEASURES_BYTES
        ]

    def end(self) -> None:
        """Write the spans that the job's end leaves open."""
        for span in self._open:
            state = "cancelled" if span.state == "running" else span.state
            self._journal.calls(pack_span(replace(span, state=state)))
        self._open = []


def _shifted(span: Span, offset_s: float) -> Span:
    return replace(span, started_at_s=span.started_at_s + offset_s)
