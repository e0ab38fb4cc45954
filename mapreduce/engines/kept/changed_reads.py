"""Compares what a cache's calls have read with what this machine has; see `mapreduce.tasks.caching.reads`.

Theory
------
====================================  ==========================================  ==========================
the workers had                       and now                                     then
====================================  ==========================================  ==========================
the user's variable or file           it differs                                  a warning
none or their own, and the run has    it is sent                                  their results are computed
failed for that                                                                   again
                                      it is still not sent                        the run fails again
none or their own, without a failure  the user's differs                          a warning
the same, but only a library asked    the user's differs, and is sent             a warning
====================================  ==========================================  ==========================

What a library needs (`reads.NEEDED`) counts as a failure here, though the run only warns and advises `--env`.

A run that sends what was lacking *mends* that for its own input, and for all inputs if it has as many rows as
were affected. A trial on a few rows thus leaves the others under these rules.

Only the client knows that a run has failed, so it notes that afterwards. If it dies first, the change gets
its warning. But an `UNNAMED` note, or one for which an earlier run has failed, gets none, and its results are
reused. A file that is missing here proves nothing: the script may have been started elsewhere.

Shell: looks at this machine's variables and files.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache

from mapreduce.engines.kept.noted_lacks import Lack, lacks_in
from mapreduce.system.machine import current_directory
from mapreduce.system.sharing.lazy_share import current_share
from mapreduce.system.sharing.paths import is_below
from mapreduce.tasks.caching.cached import Cached
from mapreduce.tasks.caching.read_states import state_of_file, state_of_variable
from mapreduce.tasks.caching.reads import (
    FILE,
    NEEDED,
    PEER,
    UNNAMED,
    USER,
    VARIABLE,
    Read,
    reads_in,
)
from mapreduce.tasks.caching.result_entries import Stored
from mapreduce.tasks.noticing import notices
from mapreduce.tasks.noticing.notices import Notice

__all__ = ["UsersSide"]


class UsersSide:
    """The variables and files of one job's user.

    Args:
        sent: These are the variables of the option `env`.
        is_local: The workers have all that this machine has.
    """

    def __init__(self, sent: Mapping[str, str], *, is_local: bool) -> None:
        self._sent = sent
        self._is_local = is_local
        ticket = current_share()
        self._shared = None if ticket is None else ticket.shared
        self._project = self._shared.project if self._shared else current_directory()
        self._state = cache(self._look_at)

    def changed(self, used: Iterable[Stored], version: bytes) -> dict[tuple[str, str], str]:
        """Return what differs and costs no call: a digest of today's state, by kind and name."""
        changed = {}
        for stored in used:
            failed = {lack.read for lack in lacks_in(stored)}
            for read in reads_in(stored.ingredients):
                is_same = self._digest(read, stored.version) == read.digest
                if not is_same and read not in failed and self._is_comparable(read):
                    changed[read[:2]] = self._digest(read, version)
        return changed

    def lacks(self, used: Iterable[Stored], work: str) -> tuple[list[Lack], list[Lack]]:
        """Return the lacks that this machine can remove: those that the job sends, and the others."""
        lacks = [
            lack
            for stored in used
            for lack in lacks_in(stored, work)
            if self._differs(lack.read, lack.version)
        ]
        sent = [lack for lack in lacks if self._is_given(lack.read.kind, lack.subject)]
        return sent, [lack for lack in lacks if lack not in sent]

    def shared_lacks(self, used: Iterable[Stored], work: str) -> list[Lack]:
        """Return the lacks that this machine has too. The user of a detached script may not have them."""
        lacks = [lack for stored in used for lack in lacks_in(stored, work) if not lack.read.digest]
        return [lack for lack in lacks if not self._differs(lack.read, lack.version)]

    def notice_of(self, lack: Lack) -> Notice:
        """Return what a worker would report that still has this lack."""
        if lack.read.kind == VARIABLE:
            kind = notices.LIBRARY_VARIABLE if lack.read.origin == NEEDED else notices.VARIABLE
            return Notice(kind, lack.subject, "other" if lack.read.digest else "", lack.host)
        return Notice(notices.READ, os.path.relpath(self._location(lack.subject)), "", lack.host)

    def lacks_behind(
        self, failures: Sequence[Notice], stored: Stored, rows_of: Callable[[Read], int], cached: Cached
    ) -> list[Lack]:
        """Return the lacks of a version for which a run has failed. `rows_of` gives `Lack.rows`."""
        lacks = []
        for read in reads_in(stored.ingredients):
            failure = next((one for one in failures if self._is_cause(read, one)), None)
            # A detached script lacks what its workers lack.
            is_other = not read.digest or self._differs(read, stored.version)
            if failure is not None and read.origin != USER and is_other:
                subject = failure.subject
                if read.kind == FILE and not os.path.isabs(subject):
                    subject = os.path.relpath(subject, self._project)
                tag, rows = read.tag(cached.refused_tags), rows_of(read)
                lacks.append(Lack(stored.version, read, tag, subject, failure.host, rows, cached.began_ns))
        return lacks

    def _is_cause(self, read: Read, failure: Notice) -> bool:
        if failure.kind == notices.LIBRARY_VARIABLE:
            return (read.name, read.origin) == (failure.subject, NEEDED)
        if failure.kind in (notices.VARIABLE, notices.DEFAULT):
            return read[:2] == (VARIABLE, failure.subject)
        return read.kind == FILE and is_below(os.path.abspath(failure.subject), self._location(read.name))

    def _is_comparable(self, read: Read) -> bool:
        if read.origin == UNNAMED:
            return False
        if not self._state(read.kind, read.name):
            return (read.kind, read.origin) == (VARIABLE, USER)
        if read.origin == USER or self._is_given(read.kind, read.name):
            return True
        location = self._location(read.name)
        is_of_project = is_below(location, self._project) and os.path.isfile(location)
        return read.origin in (PEER, NEEDED) and (read.kind == VARIABLE or is_of_project)

    def _differs(self, read: Read, version: bytes) -> bool:
        return self._digest(read, version) not in ("", read.digest)

    def _digest(self, read: Read, version: bytes) -> str:
        return Read.of(read.kind, read.name, self._state(read.kind, read.name), read.origin, version).digest

    def _look_at(self, kind: str, name: str) -> bytes:
        if kind == VARIABLE:
            return state_of_variable(name, self._sent.get(name, os.environ.get(name)))
        return state_of_file(self._location(name))

    def _is_given(self, kind: str, name: str) -> bool:
        if self._is_local:
            return True
        if kind == VARIABLE:
            return name in self._sent
        shared_name = self._shared.name_of(self._location(name)) if self._shared else None
        return self._shared is not None and shared_name is not None and self._shared.covers(shared_name)

    def _location(self, name: str) -> str:
        return os.path.normpath(os.path.join(self._project, name))
