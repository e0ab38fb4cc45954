"""The history in a name's entry: it makes a repeated put harmless, and reveals conflicts.

Each entry lists the last `MAX_EARLIER` puts and removals of its name that it replaces. The coordinator
collects them from the voters that grant the name. Majorities overlap, so the list has every put that
succeeded before, as far as it reaches.

*Repeats.* A client repeats a put or a removal whose coordinator fell silent. If the name's entry lists it, it
has taken effect and was replaced since. It is reported as done and not written again.

*Conflicts.* If an entry overrides another that it does not list, the two were written without knowledge of
each other: on both sides of a cut ring of two, after an operator's override, or by a put that was
interrupted. Each peer that has the loser stores it under `CONFLICTS` before it stores the winner. The new
name depends only on the loser, so all peers agree on it. It is outside the loser's directory, since a job
that reads the directory must not read both files.

An output also lists the plain files that it replaces. If it hides another one, that was put without knowledge
of it. A removal that lists nothing then overrides this file (`eviction`), which is a conflict like any other.

A job's own output counts twice in later lists: as a put, and by its promise (`p2p.files.outputs`, rule 4).

A list that was cut short, or passed on by release 0.2, proves no conflict. Then the loser is kept only if a
single voter accepted it.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from hashlib import blake2b
from typing import Final

from msgspec.structs import replace

from p2p.blocks import Layout
from p2p.bounds import MAX_NAME_CHARS
from p2p.messages.entries import MARK_BYTES, MAX_EARLIER, Entry
from p2p.messages.file_upkeep import NameClaimed

CONFLICTS: Final = ".conflicts/"


def after(known: Entry | None, put: str) -> tuple[bytes, bool]:
    """Return the history of a put that follows the entry `known`, and whether it is whole."""
    if known is None:
        return b"", True
    latest = () if known.file == put else (known.file, _promise(known))
    marks = [*map(_mark, filter(None, latest)), *_marks(known.earlier)]
    return b"".join(marks[:MAX_EARLIER]), known.has_whole_history and len(marks) <= MAX_EARLIER


def with_history(entry: Entry, grants: Sequence[NameClaimed], *, was_alone: bool) -> Entry:
    """Return an entry that lists what any of the granting voters knows, the latest first."""
    columns = [_marks(grant.earlier) for grant in grants]
    ranked = sorted((age, mark) for marks in columns for age, mark in enumerate(marks))
    marks = list(dict.fromkeys(mark for _, mark in ranked))
    is_whole = all(grant.has_whole_history for grant in grants) and len(marks) <= MAX_EARLIER
    earlier = b"".join(marks[:MAX_EARLIER])
    return replace(entry, earlier=earlier, has_whole_history=is_whole, was_alone=was_alone)


def has_replaced(entry: Entry, put: str) -> bool:
    """Return whether a put or removal took effect before this entry."""
    return _mark(put) in _marks(entry.earlier)


def has_taken_effect(known: Entry | None, put: str) -> bool:
    """Return whether a put or removal is a name's entry, or was before."""
    return known is not None and (known.file == put or has_replaced(known, put))


def prevailing(new: Entry, known: Entry | None) -> Entry:
    """Return what to store for an entry that would override `known`: itself, or `known` at a higher version.

    The latter depends on these two alone, so all peers agree on it. Where `new` is stored, it is a conflict.
    """
    if known is None or not _promise(new) or not has_replaced(known, _promise(new)) or _lists(new, known):
        return new
    return replace(known, version=new.version + 1)


def undoes_removal(output: Entry, below: Iterable[Entry]) -> bool:
    """Return whether an output has replaced a plain file that a lone peer has removed by one of `below`."""
    replaced = set(_marks(output.output.replaced)) if output.output else set()
    return any(one.is_removal and one.was_alone and one.earlier[:MARK_BYTES] in replaced for one in below)


def are_in_conflict(winner: Entry, loser: Entry) -> bool:
    """Return whether an entry overrides one of other content that its writer did not know."""
    if _content(winner) == _content(loser) or winner.file == loser.file or _lists(winner, loser):
        return False
    return winner.has_whole_history or (loser.was_alone and bool(winner.earlier))


def renamed(loser: Entry) -> Entry:
    """Return the entry under which the loser of a conflict stays. A long name loses its beginning."""
    digits = loser.file[:12] if Layout.of(loser.file) is None else loser.file[-12:]  # the random ones
    directory = f"{CONFLICTS}{digits}/"
    below = max((1 + len(part.name) for part in loser.output.parts), default=0) if loser.output else 0
    room = max(2, MAX_NAME_CHARS - len(directory) - below)
    name = loser.name if len(loser.name) <= room else "_" + loser.name[1 - room :]
    return replace(loser, name=directory + name, earlier=b"", has_whole_history=False)


def marks_of(puts: Iterable[str]) -> bytes:
    """Return the list of these puts."""
    return b"".join(map(_mark, puts))


def eviction(hidden: Entry, output: Entry, part: Entry | None, until_s: float) -> Entry | None:
    """Return the removal by which a hidden file loses to an output; None if nothing of it would be missed.

    Args:
        part: It is the output's file of that name.
        until_s: The removal is remembered until then.
    """
    assert output.output is not None
    if _mark(hidden.file) in output.output.replaced or (part and _content(part) == _content(hidden)):
        return None
    put = blake2b(f"{hidden.file} evicted".encode(), digest_size=20).hexdigest()
    removal = Entry(name=hidden.name, version=hidden.version + 1, file=put, is_removal=True)
    return replace(removal, made_at_s=hidden.made_at_s, expires_at_s=until_s, has_whole_history=True)


def withdrawal(entry: Entry, until_s: float) -> Entry:
    """Return the removal of a cached file. It needs no vote: all peers that make one make the same."""
    put = blake2b(f"{entry.file} withdrawn".encode(), digest_size=20).hexdigest()
    removal = Entry(name=entry.name, version=entry.version + 1, file=put, is_removal=True)
    return replace(removal, made_at_s=entry.made_at_s, expires_at_s=until_s, earlier=after(entry, put)[0])


def _promise(entry: Entry) -> str:
    return entry.output.promise if entry.output else ""


def _lists(winner: Entry, loser: Entry) -> bool:
    return _mark(loser.file) in _marks(winner.earlier)


def _content(entry: Entry) -> tuple[object, ...]:
    parts = sorted((part.name, part.digests) for part in entry.output.parts) if entry.output else None
    return entry.is_removal, entry.size_bytes, entry.digests, bool(entry.expires_at_s), parts


def _mark(put: str) -> bytes:
    return blake2b(put.encode(), digest_size=MARK_BYTES).digest()


def _marks(earlier: bytes) -> list[bytes]:
    return [earlier[at : at + MARK_BYTES] for at in range(0, len(earlier), MARK_BYTES)]
