"""Gives a worker the script's logging levels, and forwards the records for which the script has a handler.

Theory
------
Forwarding replaces `Logger.callHandlers`. A handler on the root logger would miss loggers that do not
propagate, and would turn a task's own `basicConfig` into a no-op.

A worker may have handlers too. One is a *twin* if the script has one with the same destination on the same
logger, as when a module configures logging while it is imported. A handler that a task adds later, as
for a log of its own, must also write to the same file. A forwarded record must appear once:

=============================================  ===========================================================
the worker's handler                           the record goes to
=============================================  ===========================================================
writes to the console, on the root logger      the script only: `logging.info` adds such a handler unasked
writes to a `StringIO`, or is no twin          both
is a `QueueHandler` and no twin                the worker's handlers only: the program forwards by itself
is a twin that buffers, or of the user's class the worker's twin, since the task may read it back
is any other twin                              the script's twin
=============================================  ===========================================================

A filter may read the task's state, such as the current item. So the filters of a silent handler run here, and
the script's twin takes their word (`log_records.Filtering`).

Shell: reads and changes the loggers of this process.
"""

from __future__ import annotations

import io
import logging
import os
import sys
import warnings
from contextlib import ExitStack, suppress
from weakref import WeakValueDictionary

from mapreduce.packing.user_code.inherited import log_outlet
from mapreduce.packing.user_code.inherited.log_records import (
    Filtering,
    destination,
    encode,
    fields_of,
    filter_names,
    handlers_of,
)
from mapreduce.packing.user_code.inherited.logging_setup import LoggingSetup
from mapreduce.packing.user_code.whose_code import is_users_module

_undo = ExitStack()  # a session's worker serves one job after another
# By their ids, since a handler may be unhashable.
_of_imports: WeakValueDictionary[int, logging.Handler] = WeakValueDictionary()
_before_imports: WeakValueDictionary[int, logging.Handler] = WeakValueDictionary()
_is_importing = True


def present_logging() -> LoggingSetup:
    """Return how this process has configured `logging`."""
    manager = logging.root.manager
    named = _named_loggers()
    levels = {logger.name: logger.level for logger in named if logger.level != logging.NOTSET}
    if logging.root.level != logging.WARNING or logging.root.handlers:
        levels[logging.root.name] = logging.root.level
    handlers = {}
    for logger in (logging.root, *named):
        effective = [handler for handler in logger.handlers if not isinstance(handler, logging.NullHandler)]
        if effective:
            handlers[logger.name] = [destination(handler) for handler in effective]
            handlers[logger.name] += [place for handler in effective for place in _places(handler)]
    return LoggingSetup(
        levels=levels,
        handlers=handlers,
        unpropagated=[logger.name for logger in named if not logger.propagate],
        disabled_level=manager.disable,
        captures_warnings=getattr(warnings.showwarning, "__module__", "") == "logging",
    )


def adopt_logging(setup: LoggingSetup, *, is_loaded: bool) -> None:
    """Configure this worker as the script is, before and after a job is loaded."""
    _note_imports(is_over=is_loaded)
    _undo.close()
    for name, level in setup.levels.items():
        logger = logging.getLogger(name)
        _undo.callback(logger.setLevel, logger.level)
        logger.setLevel(level)
    if setup.disabled_level:
        _undo.callback(logging.disable, logging.NOTSET)
        logging.disable(setup.disabled_level)
    if setup.captures_warnings:
        _undo.callback(logging.captureWarnings, False)
        logging.captureWarnings(True)
    if setup.handlers:
        _begin_forwarding(setup)


def _named_loggers() -> list[logging.Logger]:
    return [one for one in list(logging.root.manager.loggerDict.values()) if isinstance(one, logging.Logger)]


def _note_imports(*, is_over: bool) -> None:
    global _is_importing  # noqa: PLW0603  # a process loads one job at a time
    present = {id(one): one for logger in (logging.root, *_named_loggers()) for one in logger.handlers}
    if is_over:
        _of_imports.update({key: one for key, one in present.items() if key not in _before_imports})
    else:
        _before_imports.update(present)
    _is_importing = not is_over


def _begin_forwarding(setup: LoggingSetup) -> None:
    call_own_handlers = logging.Logger.callHandlers

    def call_handlers(self: logging.Logger, record: logging.LogRecord) -> None:
        if not _forward(setup, self, record):
            call_own_handlers(self, record)

    _undo.callback(setattr, logging.Logger, "callHandlers", call_own_handlers)
    logging.Logger.callHandlers = call_handlers  # type: ignore[method-assign]


def _forward(setup: LoggingSetup, logger: logging.Logger, record: logging.LogRecord) -> bool:
    """Deliver a record as the table above says. Return False if it is for the worker's handlers only."""
    send = log_outlet.connected()
    if send is None or not _script_handles(setup, logger.name):
        return False
    own_handlers = []
    silent = []
    served = []
    for holder, handler in handlers_of(logger):
        is_twin = _is_twin(handler, setup.handlers.get(holder, []))
        if holder == logging.root.name and _is_console(handler):
            silent.append((holder, handler))
        elif not is_twin and _is_standard(handler, "QueueHandler"):
            return False
        elif not is_twin or isinstance(getattr(handler, "stream", None), io.StringIO):
            own_handlers.append(handler)
        elif _may_be_read_back(handler):
            own_handlers.append(handler)
            served.append((holder, destination(handler)))
        else:
            silent.append((holder, handler))
    try:
        fields = fields_of(record)
        filtered = [Filtering(logger.name, "", filter_names(logger))] if logger.filters else []
        filtered += [_run_filters(holder, handler, record) for holder, handler in silent if handler.filters]
        send(encode(fields, served, filtered))
    except Exception:  # as in any handler, a record that cannot be formatted does not fail the caller
        logging.Handler().handleError(record)
    for handler in own_handlers:
        if record.levelno >= handler.level:
            handler.handle(record)
    return True


def _is_twin(handler: logging.Handler, of_script: list[str]) -> bool:
    if destination(handler) not in of_script:
        return False
    if id(handler) in _of_imports or (_is_importing and id(handler) not in _before_imports):
        return True
    places = _places(handler)
    return not places or any(place in of_script for place in places)


def _places(handler: logging.Handler) -> list[str]:
    """Return the spellings of where a handler writes; none if its class says all that is known."""
    target = getattr(handler, "target", None)
    if _is_standard(handler, "MemoryHandler") and target is not None:
        return _places(target)
    if not isinstance(handler, logging.StreamHandler):
        return []
    stream = getattr(handler, "stream", None)
    path = getattr(handler, "baseFilename", None) or getattr(stream, "name", None)
    if path in ("<stdout>", "<stderr>") or any(stream is console for console in (sys.stdout, sys.stderr)):
        return []
    if not isinstance(path, str | os.PathLike):
        return ["at an unnamed stream"]
    with suppress(OSError):  # the current directory is gone
        return [f"at {os.path.abspath(path)}", f"at {os.path.relpath(path)}"]  # the second holds on a peer
    return []


def _run_filters(holder: str, handler: logging.Handler, record: logging.LogRecord) -> Filtering:
    not_run = Filtering(holder, destination(handler), filter_names(handler), verdict=None)
    if record.levelno < handler.level:
        return not_run
    before = fields_of(record)
    try:
        verdict: object = handler.filter(record)
    except Exception:  # it may need state that only the script has
        return not_run
    passed = verdict if isinstance(verdict, logging.LogRecord) else record
    after = fields_of(passed)
    changes = {name: value for name, value in after.items() if name not in before or before[name] != value}
    return not_run._replace(verdict=bool(verdict), changes=changes, is_copy=passed is not record)


def _script_handles(setup: LoggingSetup, name: str) -> bool:
    while name:
        if name in setup.handlers:
            return True
        if name in setup.unpropagated or not logging.getLogger(name).propagate:
            return False
        name = name.rpartition(".")[0]
    return logging.root.name in setup.handlers


def _is_console(handler: logging.Handler) -> bool:
    return type(handler) is logging.StreamHandler and handler.stream in (sys.__stdout__, sys.__stderr__)


def _is_standard(handler: logging.Handler, class_name: str) -> bool:
    """Test for a class of `logging.handlers` without importing that module, which is slow."""
    return isinstance(handler, getattr(sys.modules.get("logging.handlers"), class_name, ()))


def _may_be_read_back(handler: logging.Handler) -> bool:
    if isinstance(handler, logging.StreamHandler) or _is_standard(handler, "MemoryHandler"):
        return False
    return _is_standard(handler, "BufferingHandler") or is_users_module(type(handler).__module__)
