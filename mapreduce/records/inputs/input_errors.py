"""Errors that name the input, made from whatever opening or reading it raises."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, BinaryIO

from mapreduce.errors import EnvironmentFailed, InputError, JobError
from mapreduce.records.inputs.damage import damaged
from mapreduce.records.inputs.names import is_in_archive, is_url, one_line, shown
from mapreduce.system.plain_text import plain

_UNREADABLE = "is_unreadable"
_ARCHIVED = "the object is archived (as in S3 Glacier); restore it first, or leave it out of the inputs"


@contextmanager
def reading(name: str) -> Iterator[None]:
    """Turn what opening or reading `name` raises into an error that names it.

    Raises:
        InputError: the file is missing, may not be read, has changed on its server, or is damaged.
        EnvironmentFailed: any other failure of the system or of a server; it may be transient.
    """
    try:
        yield
    except (JobError, MemoryError):
        raise
    except FileNotFoundError as error:
        missing = "bucket" if _s3_code(error) == "NoSuchBucket" else "file"
        raise _unreadable(f"{shown(name)}: no such {missing}") from None
    except PermissionError as error:
        raise _unreadable(f"{shown(name)}: {_why_refused(error)}") from None
    except IsADirectoryError:
        raise _unreadable(f"{shown(name)}: is a directory") from None
    except Exception as error:
        if is_url(name):
            raise _url_failure(name, error) from error
        if not isinstance(error, OSError):
            raise
        raise EnvironmentFailed(f"{shown(name)}: cannot be read: {error.strerror or error}") from error


def is_failed_read(error: Exception) -> bool:
    """Whether a file's bytes could not be had. Other errors are about its content, and never change."""
    if isinstance(error, OSError):
        return error.errno is not None  # libraries report bad content without one
    return isinstance(error, EnvironmentFailed | MemoryError) or getattr(error, _UNREADABLE, False)


def _why_refused(error: PermissionError) -> str:
    code = _s3_code(error)  # not the store's text, which may repeat a key
    if code == "InvalidObjectState":
        return _ARCHIVED
    if code:
        return f"no permission to read it (the store answers {code}); check the keys and their rights"
    return "no permission to read it"


def _unreadable(message: str) -> InputError:
    error = InputError(message)
    setattr(error, _UNREADABLE, True)
    return error


def read_from(file: BinaryIO, name: str, size_bytes: int) -> bytes:
    """Read from the input `name`, with the errors of `reading`."""
    with reading(name):
        return file.read(size_bytes)


@contextmanager
def as_permission_errors() -> Iterator[None]:
    """Raise `PermissionError` for the status 403, as s3fs does; gcsfs and adlfs do not."""
    try:
        yield
    except Exception as error:
        if _store_status(error) == 403:
            raise PermissionError(str(error)) from error
        raise


def _store_status(error: Exception) -> object:
    """Return the HTTP status in an error of gcsfs or of Azure's client."""
    if str(error).startswith("Forbidden: "):
        return 403
    is_googles = any(kind.__name__ in ("HttpError", "GoogleAPICallError") for kind in type(error).__mro__)
    return getattr(error, "code" if is_googles else "status_code", None)


def file_changed(name: str) -> InputError:
    """Return the error for a file whose version is not the one that the job began to read."""
    remedy = "run the job again, or on a copy"
    return _unreadable(
        f"{shown(name)}: the file has changed on its server while the job was reading it; {remedy}"
    )


def _url_failure(name: str, error: Exception) -> JobError:
    kinds = {kind.__name__ for kind in type(error).__mro__}  # their libraries are slow to import
    if is_in_archive(name) and _is_of_member(error):
        return damaged(f"{shown(name)}: damaged in its archive ({one_line(error)})")
    if "HTTPError" in kinds and isinstance(getattr(error, "code", None), int):
        return _http_failure(name, error)
    if _store_status(error) in (401, 403):  # its text tells a missing role from a firewall
        return _unreadable(f"{shown(name)}: no permission to read it: {one_line(error)}")
    if "FileExpired" in kinds or _s3_code(error) == "PreconditionFailed":
        return file_changed(name)
    if isinstance(error, ImportError):
        return _unreadable(f"{shown(name)}: a package is missing: {one_line(error)}")
    reason = getattr(error, "reason", None)
    cause = reason if isinstance(reason, Exception) else error
    text = cause.strerror if isinstance(cause, OSError) else None
    if type(cause).__name__ == "IncompleteRead":
        text = "the connection closed before the end of the file"
    text = text or f"{type(cause).__name__}: {one_line(cause)}".removesuffix(": ")
    return EnvironmentFailed(f"{shown(name)}: cannot be read: {plain(text)}")


def _is_of_member(error: Exception) -> bool:
    """Whether zipfile has found a wrong checksum, or its decompressor invalid data."""
    return type(error).__module__ in ("zlib", "_lzma") or type(error).__name__ == "BadZipFile"


def _http_failure(name: str, error: Any) -> JobError:
    error.close()
    if error.code in (404, 410):
        return _unreadable(f"{shown(name)}: no such file")
    if error.code in (401, 403):
        return _unreadable(f"{shown(name)}: no permission to read it (HTTP {error.code})")
    return EnvironmentFailed(f"{shown(name)}: cannot be read: HTTP {error.code} {plain(str(error.reason))}")


def _s3_code(error: Exception) -> object:
    """Return S3's name of an error.  s3fs raises an `OSError` whose cause has the response."""
    response = getattr(error.__cause__, "response", None)
    return response.get("Error", {}).get("Code") if isinstance(response, Mapping) else None
