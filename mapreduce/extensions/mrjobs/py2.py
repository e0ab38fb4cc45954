"""Names that jobs import to run under any Python.

Shell: one of them opens URLs.
"""

from __future__ import annotations

from io import StringIO
from urllib.parse import ParseResult, urljoin, urlparse
from urllib.request import pathname2url, urlopen

from mapreduce.extensions.mrjobs.util import text_of

__all__ = [
    "PY2",
    "ParseResult",
    "StringIO",
    "integer_types",
    "pathname2url",
    "string_types",
    "to_unicode",
    "urljoin",
    "urlopen",
    "urlparse",
    "xrange",
]

PY2 = False
string_types = (str,)
integer_types = (int,)
xrange = range


def to_unicode(text: str | bytes) -> str:
    """Decode bytes as UTF-8, falling back to Latin-1."""
    return text if isinstance(text, str) else text_of(text)
