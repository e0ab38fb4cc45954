"""Decides which failed attempts may be retried, and words the error that ends a job. Both engines use it."""

from __future__ import annotations

from msgspec.structs import replace

from mapreduce.engines.protocol.outcome import Failure, FailureKind, StageKind
from mapreduce.errors import Cause, JobDefinitionError
from mapreduce.fallback_counts import NOTHING_WORKS
from mapreduce.plan import task_name

INPUT_GONE = FailureKind.INPUT_GONE
NOT_BEGUN = FailureKind.NOT_BEGUN

# Codes for a failed transfer. They travel as its whole `reason`, so their values never change.
NOT_HELD = "the output is not here any more"
"""The sender lacks the output."""
NO_ROOM = "the peer's disk is full"
"""The receiver cannot store it. A task that fails for this reason gets `Cause.NO_ROOM`."""

# How the C libraries word ENOSPC and EDQUOT. A command that fails gives us only its text.
_NO_SPACE_TEXTS = ("no space left on device", "quota exceeded")
_RETRIED = (FailureKind.USER_CODE, FailureKind.DIED, FailureKind.ENVIRONMENT_FAILED)


def is_innocent(failure: Failure) -> bool:
    """Whether a failure is not the task's fault and does not count as an attempt."""
    return failure.kind in (INPUT_GONE, FailureKind.INPUT_NOT_HERE, NOT_BEGUN, FailureKind.DISCARDED)


def is_discarded(failure: Failure) -> bool:
    """Whether an attempt is treated as lost: `ringreduce chaos` dropped it, or it had an extra slot."""
    return failure.kind == FailureKind.DISCARDED


def may_retry(failure: Failure) -> bool:
    """Whether another attempt could succeed."""
    return is_innocent(failure) or failure.kind in _RETRIED


def is_for_lack_of_room(failure: Failure) -> bool:
    """Whether a peer could not store an attempt's input, or what the attempt wrote."""
    return failure.cause is Cause.NO_ROOM


def is_of_loading(failure: Failure) -> bool:
    """Whether a process could not load the job. An attempt that has begun has measures."""
    has_begun = bool(failure.measures) or failure.cause is Cause.REPORT_TOO_LARGE
    return failure.kind == JobDefinitionError.__name__ and not has_begun


def blame_disk(failure: Failure) -> Failure:
    """Return the failure of an attempt on a full peer, with `Cause.NO_ROOM` if a write found no space."""
    text = f"{failure.message}\n{failure.details}".lower()
    if not any(words in text for words in _NO_SPACE_TEXTS):
        return failure
    return replace(failure, message=f"{failure.message}; {NO_ROOM}", cause=Cause.NO_ROOM)


def of_extra_slot(failure: Failure) -> Failure:
    """Return the failure of an attempt in an extra slot: discarded, if its neighbours may be the cause."""
    if failure.kind not in _RETRIED or is_for_lack_of_room(failure):
        return failure
    message = f"{failure.message} (in an extra slot, so the attempt does not count)"
    return replace(failure, kind=FailureKind.DISCARDED, message=message)


def final_failure(
    failure: Failure, step: str, kind: StageKind, task: int, tried: int, max_attempts: int
) -> Failure:
    """Turn a task's last failure into the job's, naming step, task, attempt and peer."""
    where = f"step {step!r}, task {task_name(kind, task)}"
    at = f" at {failure.position}" if failure.position else ""
    on = f" on {failure.node}" if failure.node else ""
    if failure.kind in (FailureKind.USER_CODE, FailureKind.DIED):
        details = failure.details
        if failure.kind == FailureKind.DIED and details:
            details = "the last it printed:\n" + details
        message = f"{where}, attempt {tried} of {max_attempts}{on}{at}: {failure.message}"
        return replace(failure, kind=FailureKind.TASK_FAILED, message=message, details=details)
    if failure.kind == FailureKind.INPUT_ERROR:
        return failure  # it names the file and the position itself
    return replace(failure, message=f"{where}{on}{at}: {failure.message}", step=step)


def held_failure(failure: Failure, step: str, why: str) -> Failure:
    """Turn the failure of a held row into the job's. Its message ends with the function's error."""
    at = f" at {failure.position}" if failure.position else ""
    on = f" on {failure.node}" if failure.node else ""
    message = f"step {step!r}{on}{at}: {why}: {failure.message}"
    cause = Cause.NOTHING_WORKS if why == NOTHING_WORKS else failure.cause
    return replace(failure, kind=FailureKind.TASK_FAILED, message=message, cause=cause)
