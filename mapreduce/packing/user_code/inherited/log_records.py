"""A worker's log record as JSON, and its replay in the script. Nothing here knows how records travel.

As with `logging.handlers.QueueHandler`, the worker formats the message and the traceback. A record holds only
plain values, so peers can mask it and clients can read it without opening a pickle. User code can forge
one, so whatever is no record is ignored.

Shell: calls the handlers of this process.
"""

from __future__ import annotations

import json
import logging
import os
from collections.abc import Callable, Iterator, Sequence
from copy import copy
from typing import Any, NamedTuple

from mapreduce.system.terminal import footer_hidden

MAX_RECORD_BYTES = 256 << 10
CUT_FIELD_CHARS = 4_000
_CUT = " (cut: the log record is too long) "
_SERVED = "ringreduce.served"
_FILTERED = "ringreduce.filtered"
_NOT_SENT = frozenset({"args", "asctime", "exc_info", "message", "relativeCreated", *dir(logging.LogRecord)})
_REQUIRED = {"name": str, "msg": str, "levelname": str, "levelno": int, "created": float, _SERVED: list}


class Filtering(NamedTuple):
    """What the worker's filters of one handler or logger have made of a record. The script skips them.

    Attributes:
        holder: It names the logger.
        destination: It names the handler's destination, or is "" for the logger itself.
        names: They identify the filters; see `filter_names`.
        verdict: It says whether the record has passed, and is None if the filters have not run.
        changes: The filters have set these fields.
        is_copy: The filters have replaced the record, so later handlers do not see the changes.
    """

    holder: str
    destination: str
    names: list[str]
    verdict: bool | None = True
    changes: dict[str, Any] = {}  # noqa: RUF012  # only read
    is_copy: bool = False


def filter_names(filterer: logging.Filterer) -> list[str]:
    """Return what is equal for the filters that the same code has made in two processes."""
    return [getattr(one, "__qualname__", type(one).__qualname__) for one in filterer.filters]


def handlers_of(logger: logging.Logger) -> Iterator[tuple[str, logging.Handler]]:
    """Yield the handlers that a logger's records reach, each after the name of the logger that holds it."""
    for handler in list(logger.handlers):
        yield logger.name, handler
    if logger.propagate and logger.parent is not None:
        yield from handlers_of(logger.parent)


def destination(handler: logging.Handler) -> str:
    """Return what is equal for two handlers that the same code has made in two processes."""
    if isinstance(handler, logging.FileHandler):
        return f"file {os.path.basename(handler.baseFilename)}"  # the folder differs on a peer
    return type(handler).__qualname__


def fields_of(record: logging.LogRecord) -> dict[str, Any]:
    """Return a record as plain values. Those that JSON lacks become their `str`.

    Raises:
        Exception: the message cannot be formatted.
    """
    fields = {name: _plain(value) for name, value in vars(record).items() if name not in _NOT_SENT}
    fields["msg"] = record.getMessage()
    if record.processName == "MainProcess":
        fields["processName"] = f"Worker-{record.process}"
    if record.exc_info and not record.exc_text:
        fields["exc_text"] = logging.Formatter().formatException(record.exc_info)
    return fields


def encode(
    fields: dict[str, Any], served: Sequence[tuple[str, str]] = (), filtered: Sequence[Filtering] = ()
) -> bytes:
    """Return a record's fields as a JSON object.

    Args:
        served: It has the logger and `destination` of each handler that `replay` must skip.

    Raises:
        ValueError: the record is too long even when it is cut.
    """
    fields = fields | {_SERVED: served}
    if filtered:
        fields[_FILTERED] = filtered
    encoded = _dumped(fields)
    if len(encoded) > MAX_RECORD_BYTES:
        encoded = _dumped({name: _cut(value) for name, value in fields.items()})
    if len(encoded) > MAX_RECORD_BYTES:
        raise ValueError("the log record has too many fields")
    return encoded


def rewritten(encoded: bytes, rewrite: Callable[[str], str]) -> bytes:
    """Apply a function to a record's texts, except those that decide which handlers get it."""
    fields = _decoded(encoded)
    try:
        for name in fields.keys() - {"name", "levelname", _SERVED}:
            fields[name] = _rewritten_value(fields[name], rewrite)
        return _dumped(fields)
    except RecursionError:
        return b""


def as_text(encoded: bytes) -> str:
    """Return a record in the default format of `logging`, for readers other than the script."""
    fields = _decoded(encoded)
    if not fields:
        return ""
    lines = [logging.BASIC_FORMAT % (fields | {"message": fields["msg"]})]
    lines += [str(fields[name]) for name in ("exc_text", "stack_info") if fields.get(name)]
    return "\n".join(lines).encode(errors="backslashreplace").decode()


def replay(encoded: bytes) -> None:
    """Hand a record to the filters and handlers of this process. The worker has checked the level."""
    fields = _decoded(encoded)
    if not fields:
        return
    served = fields.pop(_SERVED)
    filtered = fields.pop(_FILTERED, None)
    logger = logging.getLogger(fields["name"])
    record = logger.makeRecord(logger.name, fields["levelno"], "", 0, fields["msg"], (), None)
    record.relativeCreated += (fields["created"] - record.created) * 1000
    if not record.levelname.startswith("Level "):  # the script may have named the level
        del fields["levelname"]
    _update(record, fields)
    try:
        filterings = [Filtering(*one) for one in filtered] if isinstance(filtered, list) else []
        with footer_hidden():
            _handle(logger, record, served, filterings)
    except Exception:  # a faulty filter or handler must not cost the job's result
        logging.Handler().handleError(record)


def _update(record: logging.LogRecord, fields: dict[str, Any]) -> None:
    vars(record).update({name: value for name, value in fields.items() if name not in _NOT_SENT})


def _handle(
    logger: logging.Logger, record: logging.LogRecord, served: list[object], filterings: list[Filtering]
) -> None:
    of_logger = next((one for one in filterings if not one.destination), None)
    passed = None if logger.disabled else _filtered(logger, record, of_logger)
    if passed is None:
        return
    handlers = list(handlers_of(logger))
    of_twins = _paired(handlers, filterings)
    for holder, handler in handlers:
        if passed.levelno < handler.level or [holder, destination(handler)] in served:
            continue
        filtering = of_twins.get(id(handler))
        if filtering is None or filtering.verdict is None:
            handler.handle(passed)
        elif (accepted := _filtered(handler, passed, filtering)) is not None:
            handler.acquire()
            try:
                handler.emit(accepted)
            finally:
                handler.release()


def _paired(handlers: list[tuple[str, logging.Handler]], filterings: list[Filtering]) -> dict[int, Filtering]:
    """Return each filtering by the id of its handler. Among equal destinations, the filters' names decide."""
    pairs: dict[int, Filtering] = {}
    for filtering in filterings:
        held = (one for holder, one in handlers if holder == filtering.holder and id(one) not in pairs)
        alike = [one for one in held if destination(one) == filtering.destination]
        with_same_filter = [one for one in alike if set(filter_names(one)) & set(filtering.names)]
        if alike:
            pairs[id((with_same_filter or alike)[0])] = filtering
    return pairs


def _filtered(
    filterer: logging.Filterer, record: logging.LogRecord, on_worker: Filtering | None
) -> logging.LogRecord | None:
    """Return the record after the filters that the worker has not run; None if it is rejected."""
    remaining = filterer
    if on_worker is not None:
        if not on_worker.verdict:
            return None
        record = copy(record) if on_worker.is_copy else record
        _update(record, on_worker.changes)
        remaining = logging.Filterer()
        named = zip(filter_names(filterer), filterer.filters, strict=True)
        remaining.filters = [one for name, one in named if name not in on_worker.names]
    verdict: object = remaining.filter(record)
    if isinstance(verdict, logging.LogRecord):  # from Python 3.12 on, a filter may replace the record
        return verdict
    return record if verdict else None


def _dumped(fields: dict[str, object]) -> bytes:
    return json.dumps(fields, separators=(",", ":")).encode()


def _decoded(encoded: bytes) -> dict[str, Any]:
    """Return a record's fields, or none if it is no record."""
    try:
        fields = json.loads(encoded)
    except (ValueError, RecursionError):
        return {}
    if isinstance(fields, dict) and all(type(fields.get(name)) is kind for name, kind in _REQUIRED.items()):
        return fields
    return {}


def _plain(value: object) -> object:
    if value is None or isinstance(value, (str, int, float)):
        return value
    try:
        return json.loads(json.dumps(value, default=str))
    except (TypeError, ValueError):  # keys that JSON lacks, or a cycle
        return str(value)


def _cut(value: object) -> object:
    text = str(value)
    if len(text) <= CUT_FIELD_CHARS:
        return value
    half = CUT_FIELD_CHARS // 2
    return text[:half] + _CUT + text[-half:]


def _rewritten_value(value: object, rewrite: Callable[[str], str]) -> object:
    if isinstance(value, str):
        return rewrite(value)
    if isinstance(value, list):
        return [_rewritten_value(item, rewrite) for item in value]
    if isinstance(value, dict):
        return {rewrite(key): _rewritten_value(item, rewrite) for key, item in value.items()}
    return value
