"""A job's trace as the data that its page draws, in the report and in the dashboard."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
from msgspec.structs import astuple, replace

from mapreduce.reports.report.critical_path import critical_path
from mapreduce.reports.traces.event_kinds import ROUTINE_KINDS
from mapreduce.reports.traces.joining import title_of
from mapreduce.reports.traces.run_summary import run_summary, users_counters
from mapreduce.reports.traces.trace import AttemptRecord, JobSummary, JobTrace, StageTrace
from mapreduce.system.peer_names import name_of

MAX_HOT_LINES = 200
_LEAST_STAGE_S = 1e-6  # a stage without a duration would fall off the end of the longest path


def page_data(trace: JobTrace) -> dict[str, Any]:
    """Return the trace as JSON values, with the duration of each stage and the critical path.

    Each attempt is a list in the order of `attempt_fields`, a third of the size of an object. Counters are
    text, because JavaScript rounds integers above 2**53.
    """
    # Routine events repeat what the attempts show.
    events = sorted((one for one in trace.events if one.kind not in ROUTINE_KINDS), key=lambda one: one.at_s)
    data: dict[str, Any] = msgspec.to_builtins(replace(trace, attempts=(), events=tuple(events)))
    until_s = trace.summary.started_at_s + trace.summary.wall_s
    for stage, shown in zip(trace.stages, data["stages"], strict=True):
        shown |= {"name": stage.name, "duration_s": _duration_s(stage, until_s)}
    data["summary"] = summary_data(trace.summary)
    data["profile"]["lines"] = data["profile"]["lines"][:MAX_HOT_LINES]
    peers = sorted({*_peers_in(trace), *(one.peer for one in events)})
    return data | {
        "peer_names": [[peer, name_of(peer)] for peer in peers if name_of(peer) != peer],
        "critical_path": _critical_path(trace.stages, until_s),
        "counters": [[name, f"{value:,}"] for name, value in users_counters(trace.counters)],
        "attempt_fields": AttemptRecord.__struct_fields__,
        "attempts": [astuple(attempt) for attempt in trace.attempts],
    }


def summary_data(job: JobSummary) -> dict[str, Any]:
    """Return what a page's head, or a row of a list, shows of a run."""
    run = run_summary(job)
    shown = {"title": title_of(job.name), "shown_state": run.state, "text": run.text}
    return msgspec.structs.asdict(job) | run._asdict() | shown | {"state": job.state}


def _peers_in(trace: JobTrace) -> Iterator[str]:
    yield from trace.unanswered
    yield from (one.peer for one in (*trace.earlier_leaders, *trace.leaders))
    for one in trace.attempts:
        yield from (one.peer, one.home, *one.copied_to, *one.holders)


def _duration_s(stage: StageTrace, until_s: float) -> float | None:
    if stage.started_at_s is None:
        return None
    return max(0.0, (stage.ended_at_s or until_s) - stage.started_at_s)


def _critical_path(stages: Sequence[StageTrace], until_s: float) -> list[int]:
    seconds = {stage.index: _duration_s(stage, until_s) or _LEAST_STAGE_S for stage in stages}
    return critical_path(
        [{"name": one.index, "after": one.after, "seconds": seconds[one.index]} for one in stages]
    )
