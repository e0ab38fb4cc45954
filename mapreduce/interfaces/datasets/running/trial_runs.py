"""Lets `take` try a costly function on a few rows, where its tasks would otherwise pass a whole split.

Only a job's last step stops once it has given enough rows, and not even that one with `skip:N`. So a trial
reads only the first records, and twice as many while they give too few rows. A cache makes that cheap.
A function with threads or `async` ends its step, and gets trials even without one. Those grow faster, and end
sooner, since each pays again.

Shell: runs jobs.
"""

from __future__ import annotations

from collections.abc import Iterator

from mapreduce.interfaces.datasets.chains import Chain
from mapreduce.interfaces.datasets.rules.step_graph import stages_of
from mapreduce.interfaces.sessions.session import Session
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.reports.report.result import Result

__all__ = ["trial_results"]

SEARCHED_RECORDS = 100_000  # a filter may drop many before the next one reaches a cache
UNCACHED_RECORDS = 10_000


def trial_results(session: Session, job: PlannedJob, count: int) -> Iterator[Result]:
    """Yield ever longer beginnings of the result of a job of maps, until no more rows reach its caches."""
    stages = [stage for step in job.steps.values() for stage in stages_of(step)]
    by_row = (
        one.cached or one.takes_single_rows or one.call.method == "per_row" or one.call.is_ours
        for one in stages
    )
    caches = [stage.cached for stage in stages if stage.cached]
    # Each of several tasks would begin calls for all rows that are wanted.
    is_exact = not caches and all(stage.call.method == "map" for stage in stages)
    if _stops_by_itself(session, job) and not is_exact:
        return
    if not all(by_row):  # a shorter batch might give other rows
        return
    if not caches:
        yield from _uncached_results(session, job, count)
        return
    counters = [name for one in caches for name in (one.reused_counter, one.computed_counter)]
    before, passed = -1, 0
    while passed > before or count < SEARCHED_RECORDS:
        result = session.run(job, limit=count)
        before, passed = passed, sum(result.counters.get(name, 0) for name in counters)
        yield result
        count *= 2 if passed > before else 4


def _uncached_results(session: Session, job: PlannedJob, count: int) -> Iterator[Result]:
    while True:
        result = session.run(job, limit=count)
        attempts = result.trace().attempts
        records = sum(one.records_in or 0 for one in attempts if not one.stage and one.state == "committed")
        yield result
        if records < count or 4 * count > UNCACHED_RECORDS:
            return
        count *= 4


def _is_costly(step: PlannedStep) -> bool:
    return step.has_caches or any(stage.call.overlap for stage in stages_of(step))


def _stops_by_itself(session: Session, job: PlannedJob) -> bool:
    mappers = [step.mapper for step in job.steps.values() if _is_costly(step)]
    skips = session.options.get("on_bad_record") not in (None, "fail")
    return not skips and all(isinstance(one, Chain) and one.limit is not None for one in mappers)
