"""One job's use of one cache: which results count, what its user hears first, and what the cache remembers.

A warning of unused results is true only if a call follows. That is certain if no result counts, so the client
then warns. Otherwise the first task that misses a row does. But a person at a terminal must be able to stop a
costly run. So the client also warns and counts down, unless this version has once finished this input.

Files and variables also change when nobody watches, so such a run fails where another would count down.

Shell: opens caches, reads the clock, and waits.
"""

from __future__ import annotations

import os
import shlex
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache

from mapreduce.engines.engine import ThisMachine
from mapreduce.engines.kept import accepted_edits as edits
from mapreduce.engines.kept.accepted_edits import counted
from mapreduce.engines.kept.changed_reads import UsersSide
from mapreduce.engines.kept.changed_rows import guarded
from mapreduce.engines.kept.one_action import RunningAction
from mapreduce.engines.kept.run_times import run_times
from mapreduce.errors import JobDefinitionError, JobError, RingreduceError
from mapreduce.plan import DEFAULT_KEEP_IN
from mapreduce.system.sharing.paths import is_below
from mapreduce.system.warning_lines import PREFIX
from mapreduce.tasks.caching import projects
from mapreduce.tasks.caching.cached import FAIL, WAIT, Cached
from mapreduce.tasks.caching.change_rules import COUNTDOWN_S, MANY_RESULTS, both_ways_on, with_other_spellings
from mapreduce.tasks.caching.notes import FINISHED, OPENED_BY, STORED_BY, USED_BY, note
from mapreduce.tasks.caching.result_entries import Summary
from mapreduce.tasks.caching.result_store import Caches
from mapreduce.tasks.noticing import differences
from mapreduce.tasks.noticing.notices import Notice

NOTHING = Summary((), 0)
TICK_S = 5


@dataclass(frozen=True)
class Occasion:
    """What the caches of one job have in common.

    Attributes:
        inputs: The job reads its rows from these paths.
        work: It is a digest of the job's inputs and `limit`.
        limit: Only so many rows are wanted; it is 0 for `show` and `take`, and None for a full run.
    """

    caches: Caches
    is_local: bool
    keep_in: str | os.PathLike[str]
    users_side: UsersSide
    inputs: Sequence[str]
    work: str
    action: RunningAction
    limit: int | None

    @property
    def guard(self) -> str:
        """What the job does before it passes over many results; see `Cached`."""
        if self.limit is not None and self.limit <= MANY_RESULTS:
            return ""
        return WAIT if _is_interactive() else FAIL


class CacheUse:
    """See the module. It changes nothing until `begin`.

    Args:
        cached: It has its `code`.
        summary: This is what the cache has before the job.

    Attributes:
        cached: It is `completed`.
        rows_before: So many stored results count.
    """

    def __init__(self, cached: Cached, summary: Summary, occasion: Occasion) -> None:
        self._summary = summary
        self._occasion = occasion
        self._project = "" if occasion.is_local else projects.this_project()
        self._began_ns = occasion.action.began_ns.get(cached.name, 0)
        self._run_times = run_times(cached.name) if summary.rows else ()
        self.cached = self.completed(cached)
        self._began_ns = self.cached.began_ns
        self._today = self._today_of(self.cached)
        self._used = edits.used_versions(self.cached, summary)
        self.rows_before = edits.usable_rows(self.cached, summary)
        self._unused = edits.unused_results(self.cached, self._today, time.time_ns())

    def completed(self, cached: Cached) -> Cached:
        """Return a function's cache with all that tasks need, but its location. A job may have it twice."""
        occasion, users_side = self._occasion, self._occasion.users_side
        cached = replace(cached, rules=with_other_spellings(cached.on_change, users_side.project))
        today = self._today_of(cached)
        cached = edits.decided(cached, today, self._began_ns, is_trial=occasion.limit is not None)
        used = edits.used_versions(cached, self._summary)
        cached = guarded(cached, used)
        return replace(
            cached,
            notes=(*cached.notes, note(STORED_BY, self._project)) if self._project else cached.notes,
            refused_tags=tuple(sorted({tag for one in used for tag in users_side.refused_tags(cached, one)})),
            warning=occasion.action.warnings.get(cached.name, ""),
            inputs=tuple(_name_in(users_side.project, path) for path in occasion.inputs),
            run_times=self._run_times,
            guard=occasion.guard,
            refusal=self._refusal(cached, today),
        )

    def described(self) -> list[str]:
        """Return the lines for `explain`."""
        stored = f"has {counted(self.rows_before, 'stored result')} for this function"
        return [self._line(stored), *self._lines(with_unused=not self._has_finished(self.cached))]

    def begin(self, tell: Callable[[str], object]) -> bool:
        """Tell the user what the job will do, once for each action. Return whether to count down.

        Raises:
            JobDefinitionError: every row would be paid for again, and nobody is watching.
        """
        name, action, users_side = self.cached.name, self._occasion.action, self._occasion.users_side
        if name in action.began_ns:
            return False
        if self.cached.refusal and not self.rows_before:
            raise JobDefinitionError(self.cached.refusal)
        action.began_ns[name] = self.cached.began_ns
        is_news = bool(self._unused.text) and not self._has_finished(self.cached)
        is_costly = is_news and self._unused.rows > MANY_RESULTS and self._occasion.guard == WAIT
        warns_now = is_costly or self._unused.is_certain
        if is_news and not warns_now:
            action.warnings[name] = self._line(self._unused.text)
        for line in self._lines(with_unused=warns_now):
            tell(line)
        self._note_project()
        for one in self._used:
            renewed = [read.note for read in users_side.renewed(one)]
            if renewed and not self._today.changes_of(one):
                self._add_notes(one.version, renewed)
        # No worker would notice, since no call is made.
        if unsent := [notice.line() for one in self._used for notice in users_side.unsent(one)]:
            differences.check(unsent)
        return is_costly

    def note_success(self) -> None:
        """Note that the job has finished, so that the next need not speak of the unused results again."""
        if self._unused.text and self._occasion.limit != 0 and not self._has_finished(self.cached):
            with suppress(RingreduceError):
                if (own := edits.stored_of(self.cached.version, self._summary_now())) is not None:
                    self._add_notes(own.version, [note(FINISHED, self._occasion.work)])

    def note_failures(self, failures: Sequence[Notice]) -> None:
        """Note that the run fails for these notices, so that the advised one goes on without a question."""
        for one in edits.used_versions(self.cached, self._summary_now()):
            notes = [lack.note for lack in self._occasion.users_side.lacks_behind(failures, one)]
            if new := [text for text in notes if text not in one.ingredients]:
                self._occasion.caches.add_notes(self.cached.name, one.version, new)

    def _today_of(self, cached: Cached) -> edits.Today:
        users_side = self._occasion.users_side
        stored = {one.version: one for one in self._summary.versions}
        changes = cache(lambda version: users_side.changes(cached, stored[version]))
        return edits.Today(self._summary, lambda one: changes(one.version), users_side.side_files)

    # -- what the user hears -----------------------------------------------------------------------------

    def _refusal(self, cached: Cached, today: edits.Today) -> str:
        if self._occasion.guard != FAIL or cached.accepts_edits or self._has_finished(cached):
            return ""
        rows, changed = edits.passed_for_changes(cached, today)
        if rows <= MANY_RESULTS:
            return ""
        return (
            f"cache {cached.name!r} would pass over {counted(rows, 'stored result')}, since "
            f"{', '.join(dict.fromkeys(change.text for change in changed))}. "
            f"{both_ways_on(cached.on_change, (change.name for change in changed))}"
        )

    def _lines(self, *, with_unused: bool) -> Iterator[str]:
        if accepted := edits.accepted_by_true(self.cached, self._today):
            yield self._line(accepted)
        copying = "" if self._occasion.is_local else self._local_results()
        warnings = (self._unused.text if with_unused else "", copying)
        yield from (PREFIX + self._line(text) for text in warnings if text)
        if not self._summary.rows and not copying:
            yield self._line(self._empty_beginning())

    def _line(self, text: str) -> str:
        return f"cache {self.cached.name!r} {text}"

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
        if len(self._occasion.action.began_ns) > 1 or self._occasion.caches.names():
            return "begins empty"  # the folder is the usual one, or has just been named
        fetching = shlex.join(["ringreduce", "kept", "--fetch", self.cached.name])
        return (
            f"begins empty in {os.path.abspath(self._occasion.keep_in)}; if you have results elsewhere, pass "
            f"their folder as keep_in= to the session, or get a ring's with: {fetching}"
        )

    # -- what the cache remembers ------------------------------------------------------------------------

    def _has_finished(self, cached: Cached) -> bool:
        used = edits.used_versions(cached, self._summary)
        return any(note(FINISHED, self._occasion.work) in one.ingredients for one in used)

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


def _name_in(project: str, path: str) -> str:
    """See `mapreduce.tasks.caching.client_paths`."""
    whole = os.path.abspath(path)
    return os.path.relpath(whole, project) if is_below(whole, project) or not os.path.isabs(path) else whole


def _is_interactive() -> bool:
    ipython = sys.modules.get("IPython")
    return bool(ipython and ipython.get_ipython()) or (sys.stderr is not None and sys.stderr.isatty())
