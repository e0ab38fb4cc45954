"""What a read of a name may return, given the calls that users have made.

Theory
------
Every file of a seed has a size of its own, so a size identifies the put that a reader saw; None is "no file".
A write *has happened* once it was reported as done or a reader has seen it. It is *overwritten* for a read if
another write began after it had happened, and was reported as done before the read began. A read must return
a write that had begun, was not refused, and is not overwritten.

This one rule catches stale reads, listings with missing files, names that come back after a removal, and a
repeated put that takes effect twice. A put without --force that succeeds counts as a read that found no file.
A second rule: the version of a name never goes back.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import permutations
from math import inf

from tools.simulation.peers.clients import Done

CLOCK_SLACK_S = 5.0


@dataclass(slots=True, eq=False)
class Write:
    """A `put`, or an `rm` if `size` is None. Times are the kernel's."""

    name: str
    size: int | None
    began_at: float
    replaces: bool = True
    ttl_s: float = inf
    ended_at: float = inf
    outcome: Done = Done.OPEN

    def __str__(self) -> str:
        return "rm" if self.size is None else f"put of file {self.size}"


@dataclass(frozen=True, slots=True)
class Read:
    """What a reader was told of a name.

    Attributes:
        size: of the file; None: there is none.
        how: the command and the peer, for the verdict.
        version: 0 if the command does not show it.
    """

    name: str
    size: int | None
    began_at: float
    ended_at: float
    how: str
    version: int = 0


def problems(writes: Sequence[Write], reads: Sequence[Read]) -> Iterator[str]:
    """Yield each broken promise."""
    for name in sorted({call.name for call in writes}):
        mine = [write for write in writes if write.name == name and write.outcome is not Done.NO]
        seen = [read for read in reads if read.name == name]
        for read in seen:
            yield from _wrong_content(read, mine, seen)
        for write in mine:
            if write.outcome is Done.YES and not write.replaces:
                free = Read(name, None, write.began_at, write.ended_at, f"the {write}, without --force,")
                yield from _wrong_content(free, [one for one in mine if one is not write], seen)
        yield from _wrong_versions(mine, seen)


def _wrong_content(read: Read, writes: Sequence[Write], seen: Sequence[Read]) -> Iterator[str]:
    done = [one for one in writes if one.outcome is Done.YES and one.ended_at < read.began_at]
    if read.size is None and not done:
        return
    latest = max(done, key=lambda one: one.began_at, default=None)
    for write in writes:
        may_be_over = read.ended_at >= write.began_at + write.ttl_s - CLOCK_SLACK_S
        fits = write.size == read.size or (read.size is None and may_be_over)
        is_overwritten = latest is not None and _happened_at(write, seen) < latest.began_at
        if fits and write.began_at <= read.ended_at and not is_overwritten:
            return
    found = "no file" if read.size is None else f"file {read.size}"
    reason = f"after the {latest} was done" if latest is not None else "which no put has written"
    yield f"{read.name}: {read.how} found {found}, {reason}"


def _happened_at(write: Write, seen: Sequence[Read]) -> float:
    moments = [read.ended_at for read in seen if write.size is not None and read.size == write.size]
    return min([write.ended_at if write.outcome is Done.YES else inf, *moments])


def _wrong_versions(writes: Sequence[Write], seen: Sequence[Read]) -> Iterator[str]:
    done = {write.size for write in writes if write.outcome is Done.YES}
    versioned = [read for read in seen if read.version and read.size in done]
    for first, second in permutations(versioned, 2):
        is_later = first.ended_at < second.began_at and first.size != second.size
        if is_later and second.version <= first.version:
            yield f"{first.name}: version {first.version} was followed by version {second.version}"
