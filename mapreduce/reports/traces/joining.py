"""The jobs of a session as one job: one line of the history, and one trace."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Sequence

from msgspec.structs import replace

from mapreduce.reports.traces.run_summary import REPLACED, summed_tallies
from mapreduce.reports.traces.session_names import MAX_SESSION_JOBS, SessionJob, session_job_in
from mapreduce.reports.traces.trace import AttemptRecord, JobSummary, JobTrace, Leadership, StageTrace

_COUNT_OF_JOBS = re.compile(r" \([\d,]+( of [\d,]+)? jobs\)$")
_SUMMED = [name for name in JobSummary.__struct_fields__ if JobSummary.__annotations__[name] == "int"]


def with_sessions(jobs: Iterable[JobSummary]) -> list[JobSummary]:
    """Return summaries in which one stands for all jobs of a session; a single job keeps its id."""
    return [_entry(members) for members in _by_session(jobs).values()]


def _entry(jobs: Sequence[JobSummary]) -> JobSummary:
    last = session_job_in(jobs[-1].name)
    if last is None:
        return jobs[-1]
    if len(jobs) == 1 and last.number == 1:
        entry = _joined(last.title, jobs)
        # A script may have outlived the failure of its only job, whose id must still show that.
        return entry if entry.state == jobs[0].state else replace(entry, job_id=last.session)
    count = f"{len(jobs):,} of {last.number:,}" if len(jobs) < last.number else f"{len(jobs):,}"
    return replace(_joined(f"{last.title} ({count} jobs)", jobs), job_id=last.session)


def title_of(name: str) -> str:
    """Return what pages call a session, or its first job, wherever they show it."""
    member = session_job_in(name)
    return member.title if member and member.number == 1 else _COUNT_OF_JOBS.sub("", name)


def session_members(session: str, jobs: Callable[[], Iterable[JobSummary]]) -> list[JobSummary]:
    """Return the last jobs of the session with this id, oldest first."""
    return _by_session(jobs()).get(session, [])[-MAX_SESSION_JOBS:] if len(session) == 8 else []


def session_trace(
    session: str, jobs: Callable[[], Iterable[JobSummary]], trace_of: Callable[[str], JobTrace | None]
) -> JobTrace | None:
    """Return the trace of the session with this id, if it is among some jobs."""
    members = session_members(session, jobs)
    traces = list(filter(None, (trace_of(job.job_id) for job in members)))
    if not traces:
        return None
    trace = joined_traces(_position(members[0]).title, traces)
    return replace(trace, summary=replace(trace.summary, job_id=session))


def _position(job: JobSummary) -> SessionJob:
    """A job without a session counts as a session of its own."""
    return session_job_in(job.name) or SessionJob(job.name, job.job_id, 1)


def _by_session(jobs: Iterable[JobSummary]) -> dict[str, list[JobSummary]]:
    distinct = {job.job_id: job for job in jobs}  # a run may be listed as running, and then as ended
    found: dict[str, list[JobSummary]] = {}
    for job in sorted(distinct.values(), key=lambda job: (_position(job).number, job.started_at_s)):
        found.setdefault(_position(job).session, []).append(job)
    return found


def _deciding(jobs: Sequence[JobSummary]) -> JobSummary:
    """Return the job that has the script's end. Else the one that ends last, as jobs of threads overlap."""
    return max(
        reversed(jobs),
        key=lambda job: (
            job.script_state not in ("", REPLACED),
            job.ended_at_s is None,
            job.ended_at_s or 0.0,
        ),
    )


def _joined(name: str, jobs: Sequence[JobSummary]) -> JobSummary:
    started_at_s = min(job.started_at_s for job in jobs)
    deciding = _deciding(jobs)
    if deciding.script_state == "COMMITTED":
        deciding = replace(deciding, state="COMMITTED", failure=None)
    return replace(
        deciding,
        name=name,
        started_at_s=started_at_s,
        wall_s=max(job.started_at_s - started_at_s + job.wall_s for job in jobs),
        tallies=summed_tallies([job.tallies for job in jobs]),
        **{field: sum(getattr(job, field) for job in jobs) for field in _SUMMED},
    )


def joined_traces(name: str, traces: Sequence[JobTrace]) -> JobTrace:
    """Return a trace in which each job's stages follow those of the job before it.

    It has the state of the script or its last job, and the profile of the job that was sampled for longest.
    """
    first = traces[0]
    summaries = [trace.summary for trace in traces]
    summary = _joined(name, summaries)
    deciding = traces[summaries.index(_deciding(summaries))]
    if len(traces) == 1:
        return replace(first, summary=summary)
    stages: list[StageTrace] = []
    attempts: list[AttemptRecord] = []
    leaders: list[Leadership] = []
    counters: Counter[str] = Counter()
    profile = first.profile
    for number, trace in enumerate(traces, 1):
        shift = len(stages)
        before = tuple(stage.index for stage in stages[-1:])
        for stage in trace.stages:
            after = tuple(index + shift for index in stage.after) or before
            step = f"{number}.{stage.step}"
            stages.append(replace(stage, index=stage.index + shift, step=step, after=after))
        for one in trace.attempts:
            attempts.append(replace(one, stage=one.stage + shift, step=f"{number}.{one.step}"))
        leaders += [replace(one, job=number) for one in trace.leaders]
        counters.update(trace.counters)
        if trace.profile.sampled_s >= profile.sampled_s:
            stacks = tuple(replace(one, stage=one.stage + shift) for one in trace.profile.stacks)
            profile = replace(trace.profile, stacks=stacks)
    return replace(
        deciding,
        summary=summary,
        stages=tuple(stages),
        attempts=tuple(attempts),
        leaders=tuple(one for one in leaders if one.job == len(traces)),
        earlier_leaders=tuple(one for one in leaders if one.job < len(traces)),
        unanswered=tuple(sorted({peer for one in traces for peer in one.unanswered})),
        events=tuple(event for one in traces for event in one.events),
        counters=dict(counters),
        warnings=tuple(dict.fromkeys(text for one in traces for text in one.warnings)),
        is_complete=all(one.is_complete for one in traces),
        profile=profile,
    )
