"""Finds the calls whose subprocesses have changed a file that their command lines name.

Theory
------
A subprocess makes no claims (`mapreduce.system.sharing.path_claims`), and a name in its command line may as
well be an input. So the worker notes the file's *stamp* before the command, and again at the end of the call.
A call is an author if the two differ. While it runs, the file's present stamp stands for the second.

Other code may write the file without naming it. So the authors *explain* a change only if

- each has found the version that the client has, or what another of them has left;
- one of them still runs, or has left the file as it is; and
- the file was not closed after writing more often than they have named it.

That leaves one mistake: a call names a file and does not write it, while another call writes it unnamed. Such
calls race for the file, and would not see each other's change on two peers either.

Pure: stamps go in, calls come out.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

NO_FILE = "none"  # the stamp of a missing path

Call = tuple[int, int]
"""The attempt of a batch, and an index in it."""


def stamp_of(inode: int, size: int, mtime_ns: int, mode: int) -> str:
    """Return a word that changes with a file. It omits the change time, which a new hard link moves."""
    return f"{inode}:{size}:{mtime_ns}:{mode & 0o777}"


@dataclass(slots=True)
class _Naming:
    before: str  # "": that of the client's version
    after: str = ""  # "": the call runs
    count: int = 0


class CommandFiles:
    """The files that commands have named since they were last copied back."""

    def __init__(self) -> None:
        self._by_path: dict[str, dict[Call, _Naming]] = {}

    def name(self, path: str, call: Call, stamp: str) -> None:
        """Note that a call starts a command with this path."""
        self._by_path.setdefault(path, {}).setdefault(call, _Naming(stamp)).count += 1

    def leave(self, path: str, call: Call, stamp: str) -> None:
        """Note that such a call has ended."""
        namings = self._by_path.get(path, {})
        if call in namings:
            namings[call].after = stamp
            if namings[call].before == stamp:
                del namings[call]

    def authors(self, path: str, base: str, now: str) -> set[Call]:
        """Return the calls during which a file has changed, given the stamps of its version and of now."""
        namings = self._by_path.get(path, {}).items()
        return {call for call, one in namings if (one.before or base) != (one.after or now)}

    def explain(self, path: str, base: str, now: str, closings: int) -> bool:
        """Return whether nobody but the `authors` has changed a file."""
        namings = [self._by_path[path][call] for call in self.authors(path, base, now)]
        found = {one.before or base for one in namings}
        left = {one.after or now for one in namings}
        is_unbroken = base in found and found <= {base, *left} and now in left
        return is_unbroken and closings <= sum(one.count for one in namings)

    def use_up(self, path: str) -> None:
        """Note that a path was sent. Running calls may change the new version too."""
        namings = self._by_path.pop(path, {})
        if running := {call: _Naming("", count=one.count) for call, one in namings.items() if not one.after}:
            self._by_path[path] = running

    def keep(self, attempts: Collection[int], paths: Collection[str]) -> None:
        """Keep only what concerns these paths or these attempts."""
        for path in [path for path in self._by_path if path not in paths]:
            namings = self._by_path.pop(path)
            if kept := {call: one for call, one in namings.items() if call[0] in attempts}:
                self._by_path[path] = kept
