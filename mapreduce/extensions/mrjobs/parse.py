"""Stands in for `mrjob.parse`: parses a job's standard error, and URLs.

Shell: takes URLs apart with the library that opens them.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from io import BytesIO
from typing import Any
from urllib.parse import quote, urlparse

from mapreduce.extensions.mrjobs.py2 import to_unicode

__all__ = ["is_s3_uri", "is_uri", "parse_mr_job_stderr", "parse_s3_uri", "to_uri", "urlparse"]

_COUNTER = re.compile(rb"reporter:counter:([^,]*),([^,]*),(-?\d+)")
_S3_URI = re.compile(r"(?i:s3[an]?)://([^/?#]*)/([^?#]*)")
_STATUS = re.compile(rb"reporter:status:(.*)")


def is_uri(uri: str) -> bool:
    """Tell whether a path is a URL that may name a file."""
    return "://" in uri and bool(urlparse(uri).scheme)


def is_s3_uri(uri: str) -> bool:
    """Tell whether `parse_s3_uri` accepts a URL."""
    return _S3_URI.match(uri) is not None


def parse_s3_uri(uri: str) -> tuple[str, str]:
    """Return the bucket and the key of an S3 URL.

    Raises:
        ValueError: it is not of the form s3://BUCKET/KEY, with a key that may be empty.
    """
    found = _S3_URI.match(uri)
    if found is None:
        raise ValueError(f"{uri!r} is not an S3 URL; expected s3://BUCKET/KEY")
    return found[1], found[2]


def to_uri(path_or_uri: str) -> str:
    """Return a URL unchanged, and a path as a `file://` URL."""
    return path_or_uri if is_uri(path_or_uri) else f"file://{quote(os.path.abspath(path_or_uri))}"


def parse_mr_job_stderr(
    stderr: bytes | Iterable[bytes], counters: dict[str, dict[str, int]] | None = None
) -> dict[str, Any]:
    """Separate counters and statuses from the other lines of a job's standard error.

    Args:
        stderr: It may be whole, or already split into lines.
        counters: The new counts are added to this {group: {counter: count}}.

    Returns:
        {"counters": …, "statuses": [text], "other": [line]}.
    """
    if counters is None:
        counters = {}
    statuses = []
    other = []
    for line in BytesIO(stderr) if isinstance(stderr, bytes) else stderr:
        text = line.rstrip(b"\r\n")
        if found := _COUNTER.fullmatch(text):
            group = counters.setdefault(to_unicode(found[1]), {})
            name = to_unicode(found[2])
            group[name] = group.get(name, 0) + int(found[3])
        elif found := _STATUS.fullmatch(text):
            statuses.append(to_unicode(found[1]))
        else:
            other.append(to_unicode(line))
    return {"counters": counters, "statuses": statuses, "other": other}
