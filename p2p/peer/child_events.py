"""Routes what a peer's child processes report to the parts of its engine."""

from __future__ import annotations

from typing import assert_never

from mapreduce.engines.protocol.failures import blame_disk
from p2p.peer.parts import EngineParts
from p2p.tasks import events as t


def route_child_event(parts: EngineParts, event: t.RunnerEvent, now: float) -> None:
    """Take a child's news of its attempt, or of a job that it has checked."""
    match event:
        case t.BatchNews(job=job, attempt=attempt):
            if event.is_last:
                parts.locks.attempt_ended(job, attempt, now)
            parts.extensions.batch_reported(event, now)
        case t.TaskFinished(job=job, attempt=attempt, output=output):
            if not parts.worker.is_launch(job):  # no other life may begin before this one is committed
                parts.locks.attempt_ended(job, attempt, now)
            parts.queue.perform(parts.worker.on_task_done(job, attempt, output, now))
        case t.TaskFailed(job=job, attempt=attempt, failure=failure, missing=missing):
            parts.locks.attempt_ended(job, attempt, now)
            if parts.store.is_full():
                failure = blame_disk(failure)
            parts.extensions.batch_failed(job, attempt, failure, now)
            parts.queue.perform(
                parts.worker.on_task_failed(
                    job, attempt, failure, now, missing=missing, call=event.call, restart=event.restart
                )
            )
        case t.TapeSaved(job=job, attempt=attempt, number=number, output=output):
            parts.queue.perform(parts.worker.on_task_saved(job, attempt, number, output, now))
        case t.BatchUndone(job=job, attempt=attempt):
            parts.locks.attempt_ended(job, attempt, now)
            parts.extensions.batch_cancelled(job, attempt, now)
        case t.WorkerLost():
            pass  # its shared folder has closed
        case t.WorkerNews() | t.WorkerLeft():
            parts.extensions.worker_said(event)
        case t.LockAsked():
            parts.locks.asked(event, now)
        case t.BlockWanted():
            parts.ring_inputs.bring(event, now)
        case t.Status(job=job, text=text):
            parts.worker.on_task_status(job, text[:1024])
        case t.RestOffered(job=job, attempt=attempt):
            parts.queue.perform(parts.worker.on_rest_offered(job, attempt, now))
        case t.TemplateLost(text=text):
            parts.context.warn(text)
        case t.Sampled():
            if not parts.extensions.takes_samples(event):
                parts.worker.on_task_progress(event.job, event.attempt, event.live, event.stacks)
        case t.Checked(job=job, error=error, write_error=write_error):
            parts.vetting.checked(job, error, write_error)
        case _:
            assert_never(event)
