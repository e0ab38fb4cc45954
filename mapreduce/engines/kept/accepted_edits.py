"""Decides which stored results a job uses, and what its user hears about them before the first call.

Theory
------
A *text* for `ignore_edits` names versions by their first digits: today's, and then the earlier ones that it
accepts, as in "9be077-3fa2c1". It holds only while its first version is today's. So it never accepts a
version that its warning has not counted, and the next edit ends it. After a "+" it may have a digest of the
side files and of what the calls have read, whose change it then accepts too.

A version's *lineage* is that version, and those that a text has accepted for it. The cache notes them, and so
does an outdated text that is still in the program. A warning offers a whole lineage, so a second mend keeps
what the first has kept.

Nobody knows which version an edit has begun with: the user may have returned to an earlier prompt, and such a
rerun stores nothing. So a warning offers the lineages that are most similar to today's code, the latest first
and mere trials last, and the largest of all. Each comes with its age and a result, by which the user chooses.

Pure.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from hashlib import blake2b
from typing import NamedTuple

from mapreduce.engines.kept.noted_lacks import lacked_tags
from mapreduce.system.plain_text import plain, seconds_text
from mapreduce.tasks.caching.cached import EDIT_DIGITS, Cached
from mapreduce.tasks.caching.notes import (
    ACCEPTED,
    COLUMNS,
    FULL_RUN,
    METHOD,
    PREVIEW,
    REDONE,
    SAMPLE,
    SIDE_FILE,
    TYPE,
    is_note,
    note,
    noted,
)
from mapreduce.tasks.caching.reads import FILE, VARIABLE, has_tag
from mapreduce.tasks.caching.result_entries import Stored, Summary

__all__ = [
    "Unused",
    "accepted_by_true",
    "changed_surroundings",
    "changes",
    "counted",
    "decided",
    "stored_of",
    "unused_results",
    "usable_rows",
    "used_versions",
]

SHOWN_CHANGES = 3
SHOWN_NAMES = 8
SHOWN_OFFERS = 3
MAX_TIME_NS = 1 << 62  # a damaged count must not make the time of new entries overflow


class Unused(NamedTuple):
    """The stored results that a job passes over.

    Attributes:
        text: It says what the cache does; "" if there are none.
        rows: The largest lineage has so many.
        is_certain: Every row needs a call.
    """

    text: str = ""
    rows: int = 0
    is_certain: bool = False


def decided(
    cached: Cached, summary: Summary, side_files: Mapping[str, str], began_ns: int, is_trial: bool
) -> Cached:
    """Fill in all that follows from a cache's summary.

    Args:
        cached: It has its version.
        side_files: The digest of each, by name.
        began_ns: That of an earlier job of the same action, or 0.
        is_trial: The job wants only some rows.
    """
    used = used_versions(cached, summary)
    earlier = [one.version for one in used if one.version != cached.version]
    began_ns = began_ns or 1 + min(max((one.newest_ns for one in summary.versions), default=0), MAX_TIME_NS)
    notes = [note(METHOD, cached.method), *(note(SIDE_FILE, *pair) for pair in side_files.items())]
    if earlier and cached.ignore_edits is not True:
        notes.append(note(ACCEPTED, *(version.hex() for version in earlier)))
    if cached.has_redo:
        notes.append(note(REDONE, str(began_ns)))
    own = stored_of(cached.version, summary)
    if not is_trial:
        notes.append(note(FULL_RUN))
    elif own is None:
        notes.append(note(PREVIEW))
    stored = _notes(used)
    return replace(
        cached,
        accepted=(cached.version, *earlier),
        accepts_edits=_accepts_edits(cached),
        began_ns=began_ns,
        redone_ns=max((int(words[0]) for words in noted(stored, REDONE)), default=0),
        notes=tuple(notes),
        stored_notes=sum(map(is_note, own.ingredients)) if own else 0,
        columns=tuple(note(kind, *words) for kind in (COLUMNS, TYPE) for words in noted(stored, kind)),
    )


def usable_rows(cached: Cached, summary: Summary) -> int:
    """Count the results of today's version, and of those that `ignore_edits` accepts."""
    return sum(one.rows for one in used_versions(cached, summary))


def used_versions(cached: Cached, summary: Summary) -> list[Stored]:
    """Return the stored versions that count, the best first."""
    earlier = _named_by_text(cached)[1:] if _accepts_edits(cached) else []
    if cached.ignore_edits is True:
        earlier = [one.version.hex() for one in summary.versions]  # the newest first
    return _found([cached.version.hex(), *earlier], summary)


def stored_of(version: bytes, summary: Summary) -> Stored | None:
    """Return one version, if it has results."""
    return next(iter(_found([version.hex()], summary)), None)


def unused_results(cached: Cached, summary: Summary, now_ns: int) -> Unused:
    """Find the results that an edit has made useless, and say how to keep them."""
    if _accepts_edits(cached):
        return Unused()
    edited = _edit(cached, summary, now_ns)
    return edited if edited.text else _other_method(cached, summary, now_ns)


def accepted_by_true(cached: Cached, summary: Summary) -> str:
    """Say what `ignore_edits=True` accepts; "" if nothing. It is no warning, since each rerun says it."""
    earlier = [one for one in used_versions(cached, summary) if one.version != cached.version]
    if cached.ignore_edits is not True or not earlier:
        return ""
    return (
        f"accepts {counted(_rows(earlier), 'result')} of {counted(len(earlier), 'earlier version')}, since "
        f"ignore_edits is True: {_differences(cached, earlier)}; without the option, a run prints a "
        "text that accepts only one edit"
    )


def changes(old: Mapping[str, str], new: Mapping[str, str]) -> list[str]:
    """Describe how the ingredients of two versions differ, in clauses such as "`PROMPT` has changed"."""
    edited = [f"{name} has changed" for name in new if name in old and old[name] != new[name]]
    added = [f"{name} is new" for name in new if name not in old]
    return edited + added + [f"{name} is no longer used" for name in old if name not in new]


def counted(count: int, noun: str) -> str:
    """Say how many there are of something, with commas."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


# -- texts ---------------------------------------------------------------------------------------------


def _text(cached: Cached, accepted: Iterable[Stored]) -> str:
    versions = dict.fromkeys([cached.version, *(one.version for one in accepted)])
    return "-".join(version.hex()[:EDIT_DIGITS] for version in versions)


def _named_by_text(cached: Cached) -> list[str]:
    return cached.ignore_edits.partition("+")[0].split("-") if isinstance(cached.ignore_edits, str) else []


def _accepts_edits(cached: Cached) -> bool:
    return cached.ignore_edits is True or _named_by_text(cached)[:1] == [_text(cached, ())]


def _found(starts: Iterable[str], summary: Summary) -> list[Stored]:
    """Return the stored versions that begin with these digits, in their order."""
    found = (one for start in starts for one in summary.versions if one.version.hex().startswith(start))
    return list({one.version: one for one in found if one.rows}.values())


# -- edits ---------------------------------------------------------------------------------------------


def _edit(cached: Cached, summary: Summary, now_ns: int) -> Unused:
    """Warn until today's version has caught up, so that a trial on a few rows does not end the warning."""
    usable = usable_rows(cached, summary)
    larger = [some for some in _lineages(cached, summary) if any(one.rows > usable for one in some)]
    if not larger:
        return Unused()
    first, *others = _offers(cached, larger)
    text = (
        f"will not use {counted(_rows(first), 'stored result')}: {_differences(cached, first)}; undo that, "
        f'or if they are still right, pass ignore_edits="{_text(cached, first)}" {_glimpse(first, now_ns)}'
    )
    if others:
        text += ". Other versions may be meant, so you must choose"
    for other in others:
        text += (
            f". For the {counted(_rows(other), 'result')} of {_age(other, first)} code "
            f'({_differences(cached, other)}), pass ignore_edits="{_text(cached, other)}" instead '
            f"{_glimpse(other, now_ns)}"
        )
    return Unused(text, max(map(_rows, larger)), is_certain=not usable)


def _lineages(cached: Cached, summary: Summary) -> list[list[Stored]]:
    """Return each lineage without today's version, the last mend first."""
    starts = [_named_by_text(cached)]
    for one in summary.versions:
        accepted = sorted(noted(one.ingredients, ACCEPTED), key=len, reverse=True)
        starts.append([one.version.hex(), *(version for words in accepted for version in words)])
    lineages = [[one for one in _found(some, summary) if one.version != cached.version] for some in starts]
    return [lineage for lineage in lineages if lineage]


def _offers(cached: Cached, lineages: Sequence[list[Stored]]) -> list[list[Stored]]:
    """Return a few lineages, the likeliest first."""
    by_age = sorted(
        lineages, key=lambda some: (not _is_trial(some), _newest_ns(some), _rows(some)), reverse=True
    )
    fewest = min(len(_changes(cached, some[0])) for some in by_age)
    closest = [some for some in by_age if len(_changes(cached, some[0])) == fewest]
    largest = [max(among, key=_rows) for among in (by_age, closest)]
    chosen: list[list[Stored]] = []
    for some in (closest[0], *largest, *closest):
        if not any(all(one in offer for one in some) for offer in chosen):
            chosen.append(some)
    return sorted(chosen[:SHOWN_OFFERS], key=[*closest, *by_age].index)


def _is_trial(lineage: Sequence[Stored]) -> bool:
    return all(note(PREVIEW) in one.ingredients and note(FULL_RUN) not in one.ingredients for one in lineage)


def _glimpse(lineage: Sequence[Stored], now_ns: int) -> str:
    """Versions of earlier releases have no sample. The longest is the least likely to be an empty answer."""
    age = f"stored {seconds_text(max(1.0, (now_ns - _newest_ns(lineage)) / 1e9))} ago"
    largest = max(lineage, key=lambda one: one.rows)
    lacked = lacked_tags(largest)
    samples = [
        text
        for text, *tags in noted(largest.ingredients, SAMPLE)
        if not has_tag(bytes.fromhex("".join(tags)), lacked)
    ]
    return f"({age}, such as {plain(max(samples, key=len))})" if samples else f"({age})"


def _other_method(cached: Cached, summary: Summary, now_ns: int) -> Unused:
    """One function may serve both methods, but need not mean the same for a row and for a list."""
    own = used_versions(cached, summary)
    methods = {method for (method,) in noted(_notes(own), METHOD)}
    if cached.other_method not in methods or cached.method in methods:
        return Unused()
    text = (
        f"will not use {counted(_rows(own), 'stored result')} of {cached.other_method} for {cached.method}; "
        f'undo that, or if they are still right, pass ignore_edits="{_text(cached, ())}" '
        f"{_glimpse(own, now_ns)}"
    )
    return Unused(text, _rows(own), is_certain=True)


def _changes(cached: Cached, stored: Stored) -> list[str]:
    return changes(stored.code, dict(cached.ingredients)) or ["the function has changed"]


def _differences(cached: Cached, versions: Iterable[Stored]) -> str:
    edits = list(dict.fromkeys(edit for one in versions for edit in _changes(cached, one)))
    return ", ".join(edits[:SHOWN_CHANGES]) + (", and more" if edits[SHOWN_CHANGES:] else "")


def _age(lineage: Sequence[Stored], other: Sequence[Stored]) -> str:
    return "later" if _newest_ns(lineage) > _newest_ns(other) else "older"


def _rows(versions: Iterable[Stored]) -> int:
    return sum(one.rows for one in versions)


def _newest_ns(versions: Iterable[Stored]) -> int:
    return max(one.newest_ns for one in versions)


def _notes(versions: Iterable[Stored]) -> list[str]:
    return [name for one in versions for name in one.ingredients]


# -- side files, and what the calls have read ----------------------------------------------------------


def changed_surroundings(
    cached: Cached, summary: Summary, side_files: Mapping[str, str], reads: Mapping[tuple[str, str], str]
) -> str:
    """Say what the used results have seen otherwise; "" if nothing, or if a text accepts it.

    Args:
        side_files: The digest of each, by name.
        reads: See `UsersSide.changed`.
    """
    used = used_versions(cached, summary)
    stored = noted(_notes(used), SIDE_FILE)
    changed = {
        "other content in the side file": {name for name, old in stored if side_files.get(name, old) != old},
        "other content in the file": {name for kind, name in reads if kind == FILE},
        "another value of the variable": {name for kind, name in reads if kind == VARIABLE},
    }
    present = [*sorted(side_files.items()), *sorted(reads.items())]
    ending = "+" + blake2b(ascii(present).encode()).hexdigest()[:EDIT_DIGITS]
    if not any(changed.values()) or (_accepts_edits(cached) and str(cached.ignore_edits).endswith(ending)):
        return ""
    phrases = (f"{what}{'s' * (len(names) > 1)} {_listed(names)}" for what, names in changed.items() if names)
    return (
        f"uses results that were computed with {', and '.join(phrases)}; to compute them again, give the "
        f'cache a new name, or if they are still right, pass ignore_edits="{_text(cached, used)}{ending}"'
    )


def _listed(names: Collection[str]) -> str:
    shown = ", ".join(f"`{plain(name)}`" for name in sorted(names)[:SHOWN_NAMES])
    return shown + (", and more" if len(names) > SHOWN_NAMES else "")
