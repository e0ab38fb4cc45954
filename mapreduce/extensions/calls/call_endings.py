"""What the user sees of a call that has ended: its result, its error and its output.

Shell: opens pickles, and prints.
"""

from __future__ import annotations

import logging
import re
import sys
from concurrent.futures import BrokenExecutor, CancelledError, InvalidStateError
from contextlib import suppress
from copy import copy
from io import TextIOWrapper
from typing import Any, assert_never

from mapreduce.errors import EnvironmentFailed, JobError, RanTooLong, TaskFailed
from mapreduce.extensions.calls.call_mapper import MISDIRECTED, NOT_LOADED, RETURNED, Outcome
from mapreduce.extensions.calls.direct.decisions import Overdue
from mapreduce.extensions.calls.direct.owner import MAX_LOSSES
from mapreduce.extensions.calls.direct.result_files import open_result
from mapreduce.extensions.calls.direct.sites import Died, Refused, SiteLost
from mapreduce.extensions.calls.unread import Receiver
from mapreduce.packing.user_code.pickles import opened
from mapreduce.system import terminal
from mapreduce.system.masks import Mask
from mapreduce.system.plain_text import plain_lines

_OF_JOB = r"^(job '\d+'|step 'calls'(, task map-\d+)?|the job(?=:| cannot))"
_IN_INPUT = re.compile(r" at items/\d+[^:]*(?=:)")


class RemoteTraceback(Exception):
    """Shows where a worker has raised an exception."""


def settle(future: Receiver, outcome: Outcome, mask: Mask) -> None:
    """End a future with what its call has returned or raised."""
    if outcome.kind in (NOT_LOADED, MISDIRECTED):  # a standard pool would have had neither error
        future.give_up(_raised(outcome, mask))
        return
    if outcome.kind != RETURNED:
        _fail(future, _raised(outcome, mask))
        return
    try:
        result = open_result(outcome.value)
    except BaseException as error:  # unpickling runs any code, and the future must end
        _fail(future, error)
        return
    try:
        future.set_result(result)
    except InvalidStateError:  # the script has ended it itself
        return


def pass_on(future: Receiver, has_returned: bool, value: Any) -> None:
    """End a future with the result or exception that a standard worker has sent."""
    if not has_returned:
        _fail(future, value)
        return
    with suppress(InvalidStateError):  # the script has ended it itself
        future.set_result(value)


def give_up(future: Receiver, error: BaseException) -> None:
    """End the future of a call that has no outcome."""
    is_known = isinstance(error, CancelledError | BrokenExecutor) and not isinstance(error, TaskFailed)
    if is_known:  # the script's wish, or its logged mistake
        _fail(future, error)
    else:
        future.give_up(error)


def _fail(future: Receiver, error: BaseException) -> None:
    with suppress(InvalidStateError):  # the script has ended it itself
        future.set_exception(error)


def _raised(outcome: Outcome, mask: Mask) -> BaseException:
    try:
        pickled, frames = opened(outcome.value)
        error: BaseException = opened(pickled)
        with suppress(ImportError, OSError):  # the script may have used up its file descriptors
            from mapreduce.reports.report.tracebacks import with_source_lines

            frames = with_source_lines(frames)
        traceback = plain_lines(mask.text(frames))
        error.__cause__ = RemoteTraceback(f'\n"""\n{traceback}"""')
        mask.error(error, is_result=True)
    except BaseException as unopened:
        return unopened
    return error


def broken_pool(outcome: Outcome, mask: Mask) -> BaseException:
    """Log an initializer's exception as the standard library does, and return the error of further calls."""
    from concurrent.futures.process import BrokenProcessPool

    cause = _raised(outcome, mask)
    logging.getLogger("concurrent.futures").critical("Exception in initializer:", exc_info=cause)
    error = BrokenProcessPool("the initializer has failed, so the executor takes no more calls")
    error.__cause__ = cause
    return error


def error_of(
    call: str, cause: Died | Overdue | SiteLost | Refused | BaseException, mask: Mask
) -> BaseException:
    """Return the error of a call that has no outcome. `call` is its function and arguments."""
    match cause:
        case Died(error=BaseException() as raised):
            return in_words_of_calls(call, raised)
        case Died():
            from mapreduce.extensions.calls import crashes

            return _with_details(crashes.TaskFailed, f"the call {call} failed: {cause.reason}", cause, mask)
        case Overdue():
            text = f"the call {call} ran longer than {cause.limit_s:g} s, its limit (--max-runtime)"
            return _with_details(RanTooLong, text, cause.death, mask)
        case SiteLost():
            return TaskFailed(
                f"the call {call} lost its peer {MAX_LOSSES} times (last: {cause.why}); "
                "check the network, and whether the call exhausts the machine's memory"
            )
        case Refused():
            return EnvironmentFailed(mask.text(f"no worker can run the call {call}: {cause.why}"))
        case BaseException():
            return in_words_of_calls(call, cause)
        case _:
            assert_never(cause)


def _with_details(kind: type[TaskFailed], summary: str, death: Died, mask: Mask) -> TaskFailed:
    error = kind(mask.text(summary), mask.text(death.details))
    if error.details:
        error.add_note(error.details.rstrip())
    return error


def in_words_of_calls(call: str, error: BaseException) -> BaseException:
    """Return an error without the job, step or `setup()` that the user of an executor has never seen."""
    if not isinstance(error, JobError):
        return error
    text = _IN_INPUT.sub("", str(error))
    text = re.sub(_OF_JOB, lambda _: f"the call {call}", text)
    text = text.replace("in setup()", "in the function or in an initializer")
    if text == str(error):
        return error
    reworded = copy(error)  # calls of other functions may share it
    reworded.args = (text,)
    reworded.__cause__ = error.__cause__
    return reworded


def show_output(descriptor: int, data: bytes) -> None:
    """Write a call's output byte for byte; a stream that takes only text gets escapes for other bytes."""
    stream = sys.stdout if descriptor == 1 else sys.stderr
    with suppress(AttributeError, OSError, ValueError):  # the stream is missing or closed
        if isinstance(stream, TextIOWrapper):
            stream.flush()
            terminal.write(stream, data)
        else:
            terminal.write(stream, data.decode(errors="backslashreplace"))
