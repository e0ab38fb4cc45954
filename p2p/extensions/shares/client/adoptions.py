"""Remembers the hidden files that a ring has written, so that its next pool finds them, as with a cache.

A hidden file stays private because of its content. Content that has come from a ring is no secret to that
ring. So a later pool on the same ring takes a topmost hidden path again, if every file in it is still as a
peer has left it. A folder with any other file stays here as a whole: half of a repository would mislead.

The record is only a cache: without it, a call misses the file, and the error names the path to share.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import suppress
from hashlib import sha256

from mapreduce.system.key_files import is_key_file
from mapreduce.system.optional_files import bytes_in, cache_directory
from mapreduce.system.sharing.paths import relative_to, with_parents
from mapreduce.system.sharing.patterns import is_of_tool
from mapreduce.system.whole_files import discard, renamed, write_bytes
from p2p.client.user_files.named_paths import NamedPaths
from p2p.client.user_files.writing import look_at
from p2p.extensions.shares.client.arrivals import Destination
from p2p.messages.shares import ABSENT, FOLDER

# Nobody has asked for these files, so they must not make a pool slow, or too large for its peers.
MAX_BYTES = 256 << 20
MAX_FILES = 20_000


class Adoptions:
    """The hidden paths that the ring with the public key `ring` has written in one project."""

    def __init__(self, destination: Destination, ring: str) -> None:
        self._destination = destination
        self._shared = destination.shared
        key = sha256(os.fsencode(f"{ring} {self._shared.project}")).hexdigest()[:32]
        self._record = os.path.join(cache_directory(), "adopted-1", key)
        self._free_bytes = MAX_BYTES

    def unchanged_paths(self) -> set[str]:
        """Return what earlier pools have copied back, and a new share adopts."""
        paths: set[str] = set()
        states = self._read() if self._shared.patterns else {}
        named = NamedPaths(self._shared)
        for top in sorted({self._top_of(path) for path in states} - {""}):
            with suppress(OSError):  # it stays here
                paths.update(self._if_unchanged(top, states, named))
        return paths

    def save(self) -> None:
        """Add what this pool has copied back."""
        ledger = self._destination.ledger
        with self._destination.lock:
            histories = {path: ledger.history(path) for path in self._destination.adopted}
        new = {
            path: history[-1].state for path, history in histories.items() if history and self._top_of(path)
        }
        if not new:
            return
        by_location = {
            self._shared.location(path): state
            for path, state in (self._read() | new).items()
            if state != ABSENT and os.path.lexists(self._shared.location(path))
        }
        if len(by_location) > MAX_FILES:
            discard(self._record)
            return
        with suppress(OSError):
            os.makedirs(os.path.dirname(self._record), mode=0o700, exist_ok=True)
            with renamed(self._record) as temporary:
                write_bytes(temporary, json.dumps(by_location).encode())

    def _read(self) -> dict[str, str]:
        with suppress(ValueError, AttributeError):
            states = json.loads(bytes_in(self._record)).items()
            return {path: state for one, state in states if (path := relative_to(one, self._shared.root))}
        return {}

    def _top_of(self, path: str) -> str:
        """Return the hidden path or key file in a shared folder at or above a path; "" if there is none."""
        for top in with_parents(path):
            folder, name = os.path.split(top)
            if self._shared.covers(folder):
                is_hidden = name.startswith(".") and not self._shared.covers(top)
                return top if is_hidden or is_key_file(self._shared.location(top)) else ""
        return ""

    def _if_unchanged(self, top: str, states: dict[str, str], named: NamedPaths) -> list[str]:
        """Return all paths at and below `top`, if peers have made their content; otherwise none."""
        if self._shared.leaves_out(os.path.dirname(top)):
            return []
        paths = []
        free_bytes = self._free_bytes
        for path in _walk(top, named):
            location = named.anchored(path)
            if path not in states and is_of_tool(os.path.basename(path)):
                continue
            free_bytes -= os.lstat(location).st_size
            is_known = path in states or os.path.isdir(location)
            if (
                free_bytes < 0
                or not is_known
                or look_at(location, named).state not in (FOLDER, states.get(path))
            ):
                return []
            paths.append(path)
        self._free_bytes = free_bytes
        return paths


def _walk(path: str, named: NamedPaths) -> Iterator[str]:
    yield path
    location = named.anchored(path)
    if os.path.isdir(location) and not os.path.islink(location) and os.path.basename(path) != "__pycache__":
        for name in os.listdir(location):
            yield from _walk(os.path.join(path, name), named)
