"""Advises `readonly` where shared paths are large, or do not fit."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Collection, Mapping

from mapreduce.system.next_command import Options
from mapreduce.system.plain_text import size_text
from mapreduce.system.sharing.paths import SharedPaths, is_below, relative_to, with_parents
from mapreduce.system.sharing.readonly_paths import how_to_read
from p2p.extensions.shares.client.manifest import Delta
from p2p.messages.shares import Entry

LARGE_BYTES = 1 << 30
FILE_BYTES = 10 << 10  # copying a file takes about as long as so many bytes more
_GAIN = "so that only what they read is sent"


def warning_of_size(shared: SharedPaths, delta: Delta) -> str:
    """Return what to say before the blobs of a generation are sent; "" unless that takes long."""
    blobs = {str(blob.path) for blob in delta.blobs}
    entries = {path: entry for path, entry in delta.entries.items() if entry.blob in blobs}
    if _weight(entries.values()) < LARGE_BYTES:
        return ""
    size = size_text(sum(entry.size_bytes for entry in entries.values()))
    finding = f"every peer gets {size} in {len(entries):,} shared files before the first call"
    remedy, _ = remedy_for_size(shared, entries)
    return f"{finding}; {remedy}"


def remedy_for_size(
    shared: SharedPaths, entries: Mapping[str, Entry], written: Collection[str] = ()
) -> tuple[str, Options]:
    """Return advice for the largest path, in words and as options: `readonly`, unless it was `written`."""
    named = set(shared.paths)
    weights: Counter[str] = Counter()
    tops: dict[str, str] = {}  # by folder
    for path, entry in entries.items():
        folder = "" if path in named else os.path.dirname(path)
        top = tops.get(folder) or _top_of(path, named, shared.bases)
        if folder and top != path:
            tops[folder] = top
        weights[top] += _weight([entry])
    if not weights:
        return f"name what calls only read with --readonly or readonly=[…], {_GAIN}", Options()
    ((heaviest, _),) = weights.most_common(1)
    largest = shared.shown(heaviest)
    if any(is_below(path, heaviest) for path in written):
        advice = "do a part of the work in each run, and share only the folder of that part"
        return f"calls have written {largest}, and all peers get that too: {advice}", Options()
    options = Options(readonly=(largest,))
    return f"if calls only read {largest}, {how_to_read(options.readonly)} instead, {_GAIN}", options


def _weight(entries: Collection[Entry]) -> int:
    return sum(entry.size_bytes for entry in entries) + FILE_BYTES * len(entries)


def _top_of(path: str, named: set[str], bases: Collection[str]) -> str:
    """Return the named path that holds a path, or else its topmost folder in that of a pattern."""
    for parent in with_parents(path):
        if parent in named:
            return parent
    for base in sorted(bases, reverse=True):
        if rest := relative_to(path, base):
            return os.path.join(base, rest.partition(os.sep)[0])
    return path
