"""Tells the program's own `csv.field_size_limit` from the one that our CSV reader has set.

The module `csv` has one limit for the whole process. Only the program's own travels with a job, so that
reading a file in the script does not change what a kept step depends on.
"""

from __future__ import annotations

DEFAULT_LIMIT = 128 << 10


class _Process:
    ours = 0
    replaced = DEFAULT_LIMIT


def raise_limit(chars: int) -> None:
    """Let `csv` read fields of at least this length."""
    import csv

    if chars > csv.field_size_limit():
        _Process.replaced, _Process.ours = programs_limit(), chars
        csv.field_size_limit(chars)


def programs_limit() -> int:
    """Return the limit that this process would have without `raise_limit`."""
    import csv

    limit = csv.field_size_limit()
    return _Process.replaced if limit == _Process.ours else limit
