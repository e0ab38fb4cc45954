"""A job's progress, from a view of it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from mapreduce.plan import LAUNCH_STEP, task_name
from mapreduce.reports.traces.live import outlook, stage_share, unpack_live
from p2p.client.shortfall import summary
from p2p.messages.jobs import JobView

if TYPE_CHECKING:
    from mapreduce.reports.report.progress import Progress


def is_launch(view: JobView) -> bool:
    """Whether a job is a launched script."""
    return any(stage.name.endswith(f" {LAUNCH_STEP}") for stage in view.stages)


def is_detached(view: JobView) -> bool:
    """Whether a job is a script of `ringreduce python --detach`."""
    return is_launch(view) and view.name.startswith("python ")


def running_stage(view: JobView) -> int | None:
    """Return the index of the first stage that has not ended."""
    unfinished = (n for n, stage in enumerate(view.stages) if stage.total < 0 or stage.done < stage.total)
    return next(unfinished, None)


def running_progress(view: JobView | None) -> Progress | None:
    """Return how far a job is; None if no stage is running."""
    from mapreduce.reports.report.progress import Progress, RunningTask  # a pool follows no job

    if view is None or (number := running_stage(view)) is None:
        return None
    stage = view.stages[number]
    kind, _, step = stage.name.partition(" ")
    lives = [(one, live) for one in view.running if (live := unpack_live(one.live))]
    share = stage_share(
        stage.done, stage.total, [(one.task, live.share_done) for one, live in lives], view.divided
    )
    if view.stage_share is not None and view.stage_share[0] == number:  # tasks differ in size
        share = view.stage_share[1]
    job_s = max(0.0, view.age_s)
    running = [(one.task, live.share_done, live.running_s) for one, live in lives]
    # A stage's event enters the record with its first commit, and each new leader repeats it.
    starts = [one.at_s for one in view.events if one.kind == "stage" and one.subject == str(number)]
    stage_s = view.born_at_s + job_s - min(starts) if starts else max([0.0, *(one[2] for one in running)])
    stage_s = min(job_s, max(0.0, stage_s))
    job = outlook(len(view.stages), number, share, stage_s, running, divided=dict(view.divided))
    return Progress(
        stage=kind,
        step=step,
        done=stage.done,
        total=max(stage.total, 0),
        status=view.task_status,
        stage_number=number + 1,
        stages=len(view.stages),
        job_fraction=job.share_done,
        left_s=None if view.waiting_for or step == LAUNCH_STEP else job.left_s,
        tasks=tuple(RunningTask(task_name(kind, one.task), one.peer, live) for one, live in lives),
        shortfall=summary(view.shortfall),
        divided=tuple((task_name(kind, task), done) for task, done in view.divided),
    )
