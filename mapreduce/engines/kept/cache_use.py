"""One job's use of one cache: which results count, what its user hears first, and what the cache remembers.

A warning of unused results is true only if a call follows. That is certain if no result counts, so the client
then warns. Otherwise the first task that misses a row does. But a person at a terminal must be able to stop a
costly run. So the client also warns and counts down, unless this version has once finished this input.

Shell: opens caches, reads the clock, and waits.
"""

from __future__ import annotations

import os
import shlex
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from mapreduce.engines.engine import ThisMachine
from mapreduce.engines.kept import accepted_edits as edits
from mapreduce.engines.kept.accepted_edits import counted
from mapreduce.engines.kept.changed_reads import UsersSide
from mapreduce.engines.kept.changed_rows import guarded
from mapreduce.engines.kept.noted_lacks import ALL_WORK, Lack, lacked_tags
from mapreduce.engines.kept.one_action import RunningAction
from mapreduce.errors import JobError, RingreduceError
from mapreduce.plan import DEFAULT_KEEP_IN
from mapreduce.system.warning_lines import PREFIX
from mapreduce.tasks.caching import projects
from mapreduce.tasks.caching.cached import Cached
from mapreduce.tasks.caching.notes import FINISHED, OPENED_BY, STORED_BY, USED_BY, note
from mapreduce.tasks.caching.reads import reads_in
from mapreduce.tasks.caching.result_store import Caches, Summary
from mapreduce.tasks.noticing import differences
from mapreduce.tasks.noticing.notices import Notice

__all__ = ["NOTHING", "CacheUse", "Occasion", "count_down"]

NOTHING = Summary((), 0)
MANY_RESULTS = 100  # a run that passes over more counts down first
COUNTDOWN_S = 15
TICK_S = 5


@dataclass(frozen=True)
class Occasion:
    """What the caches of one job have in common.

    Attributes:
        side_files: It has the digest of each, by name.
        work: It is a digest of the job's inputs and `limit`.
        limit: Only so many rows are wanted; it is 0 for `show` and `take`, and None for a full run.
    """

    caches: Caches
    is_local: bool
    keep_in: str | os.PathLike[str]
    users_side: UsersSide
    side_files: Mapping[str, str]
    work: str
    action: RunningAction
    limit: int | None

    @property
    def is_large(self) -> bool:
        """Whether the run could cost much."""
        return self.limit is None or self.limit > MANY_RESULTS

    @property
    def may_wait(self) -> bool:
        """Whether somebody may be watching a run that could cost much."""
        return self.is_large and _is_interactive()


class CacheUse:
    """See the module. It changes nothing until `begin`.

    Args:
        cached: It has its version.
        summary: This is what the cache has before the job.

    Attributes:
        cached: It is `completed`.
        rows_before: So many stored results count.
        others: These other projects have stored some of them.
    """

    def __init__(self, cached: Cached, summary: Summary, occasion: Occasion) -> None:
        self._summary = summary
        self._occasion = occasion
        self._used = edits.used_versions(cached, summary)
        self._project = "" if occasion.is_local else projects.this_project()
        self._sent, self._unsent = occasion.users_side.lacks(self._used, occasion.work)
        self._unused = edits.unused_results(cached, summary, time.time_ns())
        self.rows_before = edits.usable_rows(cached, summary)
        self.others = projects.others_of(self._used, self._project) if self._project else []
        self._began_ns = occasion.action.began_ns.get(cached.name, 0)
        self.cached = self.completed(cached)
        self._began_ns = self.cached.began_ns

    def completed(self, cached: Cached) -> Cached:
        """Return a function's cache with all that tasks need, but its location. A job may have it twice."""
        occasion = self._occasion
        is_trial = occasion.limit is not None
        cached = edits.decided(cached, self._summary, occasion.side_files, self._began_ns, is_trial)
        cached = guarded(cached, edits.used_versions(cached, self._summary))
        return replace(
            cached,
            notes=(*cached.notes, note(STORED_BY, self._project)) if self._project else cached.notes,
            refused_tags=tuple(sorted({lack.tag for lack in self._sent})),
            warning=occasion.action.warnings.get(cached.name, ""),
        )

    def described(self) -> list[str]:
        """Return the lines for `explain`."""
        stored = f"has {counted(self.rows_before, 'stored result')} for this function{self.origin_text}"
        return [self._line(stored), *self._lines(with_unused=True)]

    @property
    def origin_text(self) -> str:
        """The end of a sentence about its results, if other projects have stored some."""
        return f"; some are of the project {' and '.join(self.others)}" if self.others else ""

    def begin(self, tell: Callable[[str], object]) -> bool:
        """Tell the user what the job will do, once for each action. Return whether to count down."""
        name, action = self.cached.name, self._occasion.action
        if name in action.began_ns:
            return False
        action.began_ns[name] = self.cached.began_ns
        is_costly = self._unused.rows > MANY_RESULTS and not self._has_finished() and self._occasion.may_wait
        warns_now = is_costly or self._unused.is_certain
        if self._unused.text and not warns_now:
            action.warnings[name] = self._line(self._unused.text)
        for line in self._lines(with_unused=warns_now):
            tell(line)
        self._note_project()
        users_side = self._occasion.users_side
        shared = users_side.shared_lacks(self._used, self._occasion.work)
        if unsent := _pending([*self._unsent, *shared]):  # no worker would notice, since no call is made
            differences.tell(users_side.notice_of(lack).line() for lack in unsent)
        return is_costly or (self._rows_of(_pending(self._sent)) > MANY_RESULTS and self._occasion.may_wait)

    def note_success(self, rows: int) -> None:
        """Note what a finished job with so many rows makes needless to say again."""
        lacks = _pending(self._sent)
        work = ALL_WORK if rows >= self._rows_of(lacks) else self._occasion.work
        for lack in lacks:
            self._add_notes(lack.version, [lack.mended_note(work)])
        if self._unused.rows > MANY_RESULTS and self._occasion.is_large and not self._has_finished():
            with suppress(RingreduceError):
                if (own := edits.stored_of(self.cached.version, self._summary_now())) is not None:
                    self._add_notes(own.version, [note(FINISHED, self._occasion.work)])

    def note_failures(self, failures: Sequence[Notice]) -> None:
        """Note that the run fails for these notices, so that no later one trusts what it has stored."""
        summary = self._summary_now()
        if (own := edits.stored_of(self.cached.version, summary)) is None:
            return
        rows = edits.usable_rows(self.cached, summary)
        new_rows = rows - self.rows_before
        # An earlier run has had these too, but did not fail. Its results have the same tags.
        failed = {tag for one in self._used for tag in lacked_tags(one)}
        reads = (read for one in self._used for read in reads_in(one.ingredients))
        uncounted = {read for read in reads if read.tag(self.cached.refused_tags) not in failed}
        lacks = self._occasion.users_side.lacks_behind(
            failures, own, lambda read: rows if read in uncounted else new_rows or rows, self.cached
        )
        known = {lack.read for lack in _pending(self._unsent)}
        if notes := [lack.note for lack in lacks if new_rows or lack.read not in known]:
            self._occasion.caches.add_notes(self.cached.name, own.version, notes)

    # -- what the user hears -----------------------------------------------------------------------------

    def _lines(self, *, with_unused: bool) -> Iterator[str]:
        cached, summary, occasion = self.cached, self._summary, self._occasion
        if accepted := edits.accepted_by_true(cached, summary):
            yield self._line(accepted)
        changed = occasion.users_side.changed(self._used, cached.version)
        copying = "" if occasion.is_local else self._local_results()
        warnings = (
            self._unused.text if with_unused else "",
            self._computed_again(),
            edits.changed_surroundings(cached, summary, occasion.side_files, changed),
            self._first_use_of_others(),
            copying,
        )
        yield from (PREFIX + self._line(text) for text in warnings if text)
        if not summary.rows and not copying:
            yield self._line(self._empty_beginning())

    def _line(self, text: str) -> str:
        return f"cache {self.cached.name!r} {text}"

    def _computed_again(self) -> str:
        if not (lacks := _pending(self._sent)):
            return ""
        lacked = ", ".join(f"`{name}`" for name in sorted({lack.name for lack in lacks}))
        results = counted(self._rows_of(lacks), "result")
        return f"computes up to {results} again, for which workers lacked your {lacked}"

    def _first_use_of_others(self) -> str:
        new = [one for one in self._used if projects.is_new_to(one, self._project)]
        if not self._project or not (others := projects.others_of(new, self._project)):
            return ""
        return (
            f"uses the results of the project {' and '.join(others)} for equal rows; if your rows mean "
            "something else here, as paths may, give the cache another name"
        )

    def _local_results(self) -> str:
        keep_in = self._occasion.keep_in
        here = NOTHING
        with suppress(JobError):  # this job does not need it
            here = ThisMachine().caches({"keep_in": keep_in}).settle(self.cached.name) or NOTHING
        # Other versions matter only to a ring without results: a warning may offer them after the copy.
        rows = edits.usable_rows(self.cached, here) if self._summary.rows else here.rows
        if rows <= self.rows_before:
            return ""
        folder = os.path.relpath(os.path.realpath(keep_in))
        where = [] if folder == os.path.normpath(DEFAULT_KEEP_IN) else ["--keep-in", folder]
        copying = shlex.join(["ringreduce", "kept", "--copy", self.cached.name, *where])
        state = f"has {counted(self.rows_before, 'usable result')}" if self._summary.rows else "is not"
        return (
            f"{state} on the ring, but this machine has {counted(rows, 'result')} of that name; to use them, "
            f"stop this run and copy them: {copying}"
        )

    def _empty_beginning(self) -> str:
        if not self._occasion.is_local:
            return "begins empty on the ring"
        fetching = shlex.join(["ringreduce", "kept", "--fetch", self.cached.name])
        return (
            f"begins empty in {os.path.abspath(self._occasion.keep_in)}; if you have results elsewhere, pass "
            f"their folder as keep_in= to the session, or get a ring's with: {fetching}"
        )

    # -- what the cache remembers ------------------------------------------------------------------------

    def _rows_of(self, lacks: Iterable[Lack]) -> int:
        """One run may have lacked several things, and then the largest count holds."""
        by_run = {lack.began_ns: lack.rows for lack in sorted(lacks, key=lambda lack: lack.rows)}
        return min(sum(by_run.values()), self.rows_before)

    def _has_finished(self) -> bool:
        return any(note(FINISHED, self._occasion.work) in one.ingredients for one in self._used)

    def _note_project(self) -> None:
        if not self._project or not self._summary.versions:
            return
        for one in self._used:
            if projects.is_new_to(one, self._project):
                self._add_notes(one.version, [note(USED_BY, self._project)])
        if not self._used and not projects.knows(self._summary.versions, self._project):
            self._add_notes(self._summary.versions[0].version, [note(OPENED_BY, self._project)])

    def _add_notes(self, version: bytes, notes: Iterable[str]) -> None:
        with suppress(RingreduceError):  # the next run says the same again, and tries again
            self._occasion.caches.add_notes(self.cached.name, version, notes)

    def _summary_now(self) -> Summary:
        return self._occasion.caches.settle(self.cached.name) or NOTHING


def count_down(tell: Callable[[str], object]) -> None:
    """Give the user time to stop. It asks nothing, so a script that nobody watches goes on."""
    for left_s in range(COUNTDOWN_S, 0, -TICK_S):
        tell(f"the calls begin in {left_s} s; interrupt the run to make none")
        time.sleep(TICK_S)


def _pending(lacks: Iterable[Lack]) -> list[Lack]:
    return [lack for lack in lacks if not lack.is_mended]


def _is_interactive() -> bool:
    ipython = sys.modules.get("IPython")
    return bool(ipython and ipython.get_ipython()) or (sys.stderr is not None and sys.stderr.isatty())
