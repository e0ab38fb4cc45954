"""A sample of bugs that unrelated edits leave alone, and what is recorded about its survivors.

A bug's *key* names its file, its function and its change, but no line. The sample is the bugs whose keys
have the lowest hashes. So an edit only removes its own bugs from the sample, or displaces the last ones.
"""

from __future__ import annotations

import tomllib
from collections import Counter
from collections.abc import Container, Iterator, Mapping
from dataclasses import dataclass
from hashlib import blake2b
from itertools import islice
from pathlib import Path

from tools.checks.mutation.bugs import Bug, BugError, Change
from tools.checks.mutation.rules import Slip, slips

SURVIVORS = "tools/checks/mutation/survivors.toml"


@dataclass(frozen=True, slots=True)
class Planted:
    """One bug of a sample."""

    key: str
    slip: Slip
    bug: Bug


@dataclass(frozen=True, slots=True)
class Survivor:
    """What is recorded about a bug that the tests near it have missed.

    Args:
        reason: why no test needs to notice it.
        noticed_by: a test file that does notice it, and is therefore run first.
    """

    reason: str = ""
    noticed_by: str = ""


def keyed_slips(path: str, source: str) -> dict[str, Slip]:
    """Return a module's slips by their keys. Equal changes of one function are numbered from the second."""
    seen: Counter[str] = Counter()
    found = {}
    for slip in slips(path, source):
        key = f"{path} {slip.function}: {slip.what}"
        seen[key] += 1
        found[key if seen[key] == 1 else f"{key} ({seen[key]})"] = slip
    return found


def sampled(root: Path, lines: Mapping[str, Container[int]], count: int, seed: int) -> list[Planted]:
    """Draw `count` bugs, or all, from these lines of each module. Every bug is equally likely.

    Raises:
        BugError: the rules find nothing in these lines.
    """
    sources = {path: (root / path).read_text(encoding="utf-8") for path in lines}
    offers = {
        key: slip
        for path, source in sources.items()
        for key, slip in keyed_slips(path, source).items()
        if slip.line in lines[path]
    }

    def in_order() -> Iterator[Planted]:
        for key in sorted(offers, key=lambda key: blake2b(f"{seed} {key}".encode()).digest()):
            slip = offers[key]
            if after := slip.applied(sources[slip.path]):
                change = Change(slip.path, sources[slip.path], after)
                yield Planted(key, slip, Bug(slip.name, f"{slip.function}: {slip.what}", (change,)))

    sample = list(islice(in_order(), count))
    if not sample:
        raise BugError("the rules find no place for a slip in the changed lines")
    return sample


def recorded_survivors(root: Path) -> dict[str, Survivor]:
    """Read `SURVIVORS`.

    Raises:
        BugError: it cannot be read, or names a test file that does not exist.
    """
    try:
        tables = tomllib.loads((root / SURVIVORS).read_text(encoding="utf-8"))
        survivors = {key: Survivor(**table) for key, table in tables.items()}
    except (OSError, ValueError, TypeError) as error:
        raise BugError(f"{SURVIVORS}: {error}") from error
    for survivor in survivors.values():
        if survivor.noticed_by and not (root / survivor.noticed_by).is_file():
            raise BugError(f"{SURVIVORS}: there is no file {survivor.noticed_by}")
    return survivors
