"""Compares the record of a kept task with the present, where each thing is stored.

=================================  ======================================================================
what was used                      is unchanged if
=================================  ======================================================================
a module, or a file sent with it   the file that the job would bring now has the same state
an absolute path on this machine   so have that path and, in case the project was moved or copied, the one
                                   at the same location beside the job; one of the two may be missing
a path in a working folder         the project's path has the same state, whether it was read or written
something on a peer                that peer tells the same stamp, or a stamp that the same thing has
                                   here, with the same state. If it is gone or silent, another is asked
=================================  ======================================================================

Shell: looks at files, and asks a store's peers.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cache
from typing import Any

from mapreduce.engines.kept import uses as u
from mapreduce.engines.kept.arguments import present_arguments
from mapreduce.engines.kept.parts import Record, Store
from mapreduce.engines.kept.uses import Use
from mapreduce.packing.user_code.code import Code
from mapreduce.packing.user_code.inherited.preamble import shared_in
from mapreduce.packing.user_code.whose_code import places_of
from mapreduce.system.difference_rule import catching, report
from mapreduce.tasks.noticing import differences

_NOT_RECORDED = "what its tasks used was not recorded: it was too much"


class Checker:
    """Checks records for one job; `code` is None if its tasks run in this process."""

    def __init__(self, store: Store, code: Code | None, params: Mapping[str, Any]) -> None:
        self._store = store
        self._arguments = present_arguments(code)
        self._params = u.short_digest(u.plain_params(params))
        self._module_path = list(code.sys_path if code else map(os.path.realpath, sys.path))
        self._root = self._module_path[0] if code and code.sys_path else os.getcwd()
        if code and code.file:
            self._module_path.insert(0, os.path.dirname(code.file))
        self._shared = shared_in(code.job) if code else None
        self._state_of = cache(u.state_of)
        self._is_same = cache(self._is_same_here)
        self._verdict = cache(self._checked)

    def verdict(self, record: Record | None) -> tuple[str, str]:
        """Return the first change and the first doubt in words; each is "" if there is none."""
        if record is None:
            return "", _NOT_RECORDED
        verdicts = [self._verdict(*one) for one in record]
        change, doubt = (next(filter(None, (one[at] for one in verdicts)), "") for at in (0, 1))
        return change, doubt

    def _checked(self, peer: str, packed: bytes) -> tuple[str, str]:
        uses = u.unpack_uses(packed)
        doubt = next((use.name for use in uses if use.kind == u.DOUBT), "")
        of_others = [(use.name, u.uses_on_peer(use)) for use in uses if use.kind == u.ON_PEER]
        if change := next(filter(None, self.verdict(of_others)), ""):
            return change, doubt
        here = [use for use in uses if use.stamp is None or not peer]  # other engines cannot be asked
        changed = [use for use in here if not self._is_same(use)]
        if not changed and peer and (remote := [use for use in uses if use.stamp is not None]):
            stamps = self._store.stamps(peer, remote)
            if stamps is None:
                return "no peer says whether its files have changed", doubt
            changed = [
                use for use, now in zip(remote, stamps, strict=True) if not self._is_same_there(use, now)
            ]
        if changed:
            return f"{_shown(changed[0])} has changed", doubt
        with catching() as met:
            differences.tell(use.name for use in uses if use.kind == u.NOTICE)
        if lacks := [one.finding for one in met if not one.may_be_harmless]:
            return f"in the earlier run, {lacks[0]}", doubt
        for guess in met:
            report(guess)
        return "", doubt

    def _is_same_there(self, use: Use, stamp: str) -> bool:
        if stamp == use.stamp or (use.kind == u.APPENDED and stamp > (use.stamp or "")):
            return True
        return u.stamp_of(use.kind, use.name) == stamp and self._state_of(use.kind, use.name) == use.state

    def _is_same_here(self, use: Use) -> bool:
        if use.kind in (u.DOUBT, u.NOTICE, u.ON_PEER):
            return True
        if use.kind == u.ARGUMENTS:
            return use in self._arguments
        if use.kind == u.PARAMS:
            return use.state == self._params
        if use.kind == u.MODULE:
            return self._module_state(use) == use.state
        if not use.name:
            return self._state_of(use.kind, next(self._sent(use.detail), "")) == use.state
        path = os.path.join(self._shared.project, use.name) if self._shared else use.name
        if use.state == u.NOT_SHARED:  # it would stay on the peer again, unless it is shared by now
            shared = self._shared
            return shared is not None and not shared.copies_back(os.path.relpath(path, shared.root))
        if use.kind == u.WRITTEN:
            return (
                os.path.exists(path) if use.state == u.PRESENT else self._state_of(u.FILE, path) == use.state
            )
        names = [path, *([os.path.normpath(os.path.join(self._root, use.detail))] if use.detail else [])]
        states = {self._state_of(use.kind, name) for name in names}
        return states - {u.ABSENT} == {use.state} - {u.ABSENT}

    def _module_state(self, use: Use) -> str:
        from mapreduce.engines.kept.sources import source_of

        path = next(self._sent(use.name), "")
        if path and os.path.isfile(f"{path.removesuffix('.py')}/__init__.py"):
            return "a package has taken its place"
        with suppress(OSError, SyntaxError, ValueError), open(path, "rb") as file:
            return source_of(file.read()).state(use.detail.split())
        return u.ABSENT

    def _sent(self, path: str) -> Iterator[str]:
        """Yield the files that are at this path in the module path or in an editable package."""
        yield from filter(os.path.exists, (os.path.join(entry, path) for entry in self._module_path))
        top, _, rest = path.partition(os.sep)
        places = places_of(top.removesuffix(".py"))
        yield from filter(os.path.exists, (os.path.join(one, rest) if rest else one for one in places))


def _shown(use: Use) -> str:
    if use.kind == u.PARAMS:
        return "a parameter"
    if use.kind == u.VARIABLE:
        return "a variable" if use.name == u.ALL_VARIABLES else f"the variable {use.name}"
    if use.kind == u.WRITTEN:
        return f"its output `{use.name}`"
    if use.kind == u.PACKAGE:
        return f"the package {use.name}"
    name = use.detail if use.kind != u.MODULE and use.detail and not use.detail.startswith("..") else use.name
    return f"the folder `{name}`" if use.kind in (u.LISTING, u.TREE) else f"`{name}`"
