"""The client's part of `cache=`: gives a job the versions of its functions, and tells the user what it costs.

Before the first call it warns of stored results that will not count (`cache_use`).
Afterwards it says how many rows were reused, or how many results have outlived a failure.
`mapreduce.tasks.caching` has the theory.

Shell: looks at the user's functions, opens caches, and runs jobs.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from hashlib import blake2b
from typing import TYPE_CHECKING, Any

from mapreduce.engines.engine import Engine
from mapreduce.engines.kept.accepted_edits import usable_rows
from mapreduce.engines.kept.cache_use import NOTHING, CacheUse, Occasion, count_down
from mapreduce.engines.kept.changed_reads import UsersSide
from mapreduce.engines.kept.file_contents import Watched
from mapreduce.engines.kept.one_action import running_action
from mapreduce.engines.kept.run_times import noting_run
from mapreduce.engines.kept.versions import Version, version_of
from mapreduce.engines.kept.versions.lookalikes import or_lookalike
from mapreduce.engines.run_endings import amend
from mapreduce.errors import JobError, RingreduceError, TaskFailed
from mapreduce.packing.specs.step_inputs import own_inputs
from mapreduce.packing.user_code.blanks import blanked, sending
from mapreduce.packing.user_code.code_packing import refuse_while_loading, repack
from mapreduce.packing.user_code.environment import variables_of
from mapreduce.plan import DEFAULT_KEEP_IN, OWN_SIDE_FILE
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.reports.traces.amendments import Amendment
from mapreduce.reports.traces.run_summary import EQUAL_PREFIX, SAFE_PREFIX, count_lines
from mapreduce.system.line_starts import say
from mapreduce.system.warning_lines import PREFIX
from mapreduce.tasks.caching.cached import Cached
from mapreduce.tasks.caching.result_entries import Summary
from mapreduce.tasks.caching.result_store import Caches
from mapreduce.tasks.noticing.differences import collecting_failures

if TYPE_CHECKING:
    from mapreduce.packing.specs.options import RunOptions
    from mapreduce.reports.report.result import Result


def run_with_caches(engine: Engine, job: PlannedJob, inputs: Sequence[str], options: RunOptions) -> Result:
    """Like `Engine.run`, for a job that has caches."""
    refuse_while_loading()  # before it waits for a lock that its own job may hold
    options = options.copy()
    with ExitStack() as stack:
        tell = options.get("on_message") or say
        caches = JobCaches(engine.caches(options), stack, tell, is_local=engine.is_local)
        caches.await_same_work(job, inputs, options)
        job = caches.opened_for(job, options)
        if not engine.is_local:
            options.pop("keep_in", None)  # it has only named this machine's caches
        with caches.naming_safe_results(), caches.noting_failures():
            result = engine.run(job, inputs, options)
        caches.note_success()
        caches.tell_rows(result.counters, has_kept_tasks=bool(job.keeps or options.get("keep")))
    return result


def has_versions(job: PlannedJob) -> bool:
    """Whether a job has been through `JobCaches.opened_for`."""
    return all(cached.version for cached in _caches_of(job))


class JobCaches:
    """The caches of one job. They stay open until `stack` is closed."""

    def __init__(
        self, caches: Caches, stack: ExitStack, tell: Callable[[str], object], *, is_local: bool
    ) -> None:
        self._caches = caches
        self._stack = stack
        self._tell = tell
        self._is_local = is_local
        self._uses: dict[str, CacheUse] = {}
        self._before: dict[str, Summary] = {}
        self._job_name = ""

    def await_same_work(self, job: PlannedJob, inputs: Sequence[str], options: RunOptions) -> None:
        """Wait for running jobs that would pay for the same rows. A look at a few rows waits for none."""
        if _limit_of(job, options):
            return
        sources = _sources_of(job, inputs)
        for name in sorted({cached.name for cached in _caches_of(job)}):
            work = blake2b(ascii((name, sources)).encode(), digest_size=16).hexdigest()
            on_wait = partial(self._tell_wait, name)
            self._stack.enter_context(self._caches.after_same_work(work, options.get("name") or "", on_wait))

    def _tell_wait(self, name: str, other: str) -> None:
        kind, command = ("process", "kill") if self._is_local else ("job", "ringreduce cancel")
        self._tell(
            f"cache {name!r}: waiting for {kind} {other[:12]}, which fills it from the same input; to go on "
            f"now, end it with '{command} {other[:12]}'"
        )

    def opened_for(self, job: PlannedJob, options: RunOptions) -> PlannedJob:
        """Return the job with the version and location of each cache, and update the option `code`."""
        self._job_name = options.get("name") or ""
        # A job that computes a lost keep again runs its code as it was packed then.
        is_packed = has_versions(job) and options.get("code") is not None
        versioned = job if is_packed else self._with_versions(job, options)
        self._uses = self._uses_of(versioned, options)
        locations = {name: self._stack.enter_context(self._caches.opened(name)) for name in self._uses}
        if any([use.begin(self._tell) for use in self._uses.values()]):  # noqa: C419 - all must run
            count_down(self._tell)
        for name in self._uses:
            self._stack.enter_context(noting_run(name))
        if is_packed:
            return job

        def completed(cached: Cached, _function: object, _arguments: int) -> Cached:
            return replace(self._uses[cached.name].completed(cached), location=locations[cached.name])

        job = replace(
            job, steps={name: _with_caches(one, completed) for name, one in versioned.steps.items()}
        )
        if code := options.get("code"):
            options["code"] = repack(job, code)
        return job

    def described(self, job: PlannedJob, options: RunOptions) -> list[str]:
        """Say what each cache has for the job, and what a run would warn of. Nothing is stored."""
        uses = self._uses_of(self._with_versions(job, options), options)
        return [line for use in uses.values() for line in use.described()]

    def _with_versions(self, job: PlannedJob, options: RunOptions) -> PlannedJob:
        params = {**job.params, **(options.get("params") or {})}

        def versioned(step: PlannedStep, cached: Cached, function: object, arguments: int) -> Cached:
            version_with = partial(_version_in, step, function, arguments, params)
            version = version_with(None)
            if options.get("inline"):
                self._stack.enter_context(blanked(version.blanks))
            else:
                self._stack.enter_context(sending(version.blanks))
                version = or_lookalike(version, self._summary(cached.name).versions, job, version_with)
            ingredients = tuple(version.ingredients.items())
            return replace(cached, code=version.digest, ingredients=ingredients, settings=version.settings)

        steps = {name: _with_caches(step, partial(versioned, step)) for name, step in job.steps.items()}
        return replace(job, steps=steps)

    def _uses_of(self, job: PlannedJob, options: RunOptions) -> dict[str, CacheUse]:
        action = running_action()
        limit = (_limit_of(job, options) or None) if action.limit is None else action.limit
        keep_in = options.get("keep_in") or DEFAULT_KEEP_IN
        sent = variables_of(options.get("env") or {})
        occasion = Occasion(
            self._caches,
            self._is_local,
            keep_in,
            UsersSide(sent, _side_files(job), os.fspath(keep_in), is_local=self._is_local),
            [path for step in job.steps.values() for path in own_inputs(step).paths],
            blake2b(ascii((_sources_of(job, ()), limit)).encode(), digest_size=8).hexdigest(),
            action,
            limit,
        )
        first = {cached.name: cached for cached in reversed(_caches_of(job))}
        return {name: CacheUse(first[name], self._summary(name), occasion) for name in reversed(first)}

    @contextmanager
    def noting_failures(self) -> Iterator[None]:
        """Let the caches remember what the workers of the block's job have lacked, if it fails for that."""
        with collecting_failures() as failures:
            try:
                yield
            finally:
                for use in self._uses.values() if failures else ():
                    try:
                        use.note_failures(failures)
                    except RingreduceError as error:  # to send it then counts as an edit
                        self._warn(use.cached, f"could not note what workers have lacked: {error}")

    def note_success(self) -> None:
        """Let the caches remember that the job has finished."""
        for use in self._uses.values():
            use.note_success()

    @contextmanager
    def naming_safe_results(self) -> Iterator[None]:
        """If the block fails, say how many results are stored: in a job's error, else in a message."""
        try:
            yield
        except JobError as error:
            if safe := self._safe_results(advises_edit=isinstance(error, TaskFailed)):
                text = str(error)
                error.args = (f"{text}\n{safe}" if "\n" in text else f"{text}; {safe}", *error.args[1:])
            raise
        except (KeyboardInterrupt, SystemExit) as error:
            if safe := self._safe_results(advises_edit=False):
                self._tell(safe)
                error.add_note(safe)  # a traceback would push the message off the screen
            raise

    def tell_rows(self, counters: Mapping[str, int], *, has_kept_tasks: bool) -> None:
        """Say how many rows the job has reused and computed, and let its trace say the same."""
        corrected: dict[str, int] = {}
        for name, use in self._uses.items():
            computed = counters.get(use.cached.computed_counter, 0)
            rows = computed + counters.get(use.cached.reused_counter, 0)
            stored = self._rows_now(use.cached)
            if has_kept_tasks and stored is not None:  # a reused task brings the counts of its own run
                computed = min(computed, max(0, stored - use.rows_before))
            equal = 0
            if not use.rows_before and not has_kept_tasks:  # so all results are of this run
                computed = min(rows, max(computed, stored or 0))  # also those of lost attempts
                equal = rows - computed
            tallies = {
                use.cached.reused_counter: rows - computed - equal,
                use.cached.computed_counter: computed,
                EQUAL_PREFIX + name: equal,
            }
            for line in count_lines(tallies):
                self._tell(line)
            corrected |= {key: count for key, count in tallies.items() if count != counters.get(key, 0)}
        if corrected:
            amend(self._job_name, Amendment(tallies=corrected))

    def _summary(self, name: str) -> Summary:
        if name not in self._before:
            self._before[name] = self._caches.settle(name) or NOTHING
        return self._before[name]

    def _safe_results(self, *, advises_edit: bool) -> str:
        tallies = {SAFE_PREFIX + name: self._rows_now(use.cached) or 0 for name, use in self._uses.items()}
        if parts := count_lines(tallies):
            amend(self._job_name, Amendment(tallies=tallies))
        if parts and advises_edit and any(use.cached.ignore_edits is not True for use in self._uses.values()):
            return f"{', '.join(parts)} (after an edit, a warning prints the ignore_edits= that keeps them)"
        return ", ".join(parts)

    def _rows_now(self, cached: Cached) -> int | None:
        """A cache that cannot be reached must hide neither the job's result nor its error."""
        try:
            return usable_rows(cached, self._caches.settle(cached.name) or NOTHING)
        except RingreduceError as error:
            self._warn(cached, f"could not be checked after the job: {error}")
            return None

    def _warn(self, cached: Cached, text: str) -> None:
        self._tell(f"{PREFIX}cache {cached.name!r} {text}")


def _caches_of(job: PlannedJob) -> list[Cached]:
    mappers: list[Any] = [step.mapper for step in job.steps.values() if step.has_caches]
    return [cached for mapper in mappers for cached in mapper.caches]


def _limit_of(job: PlannedJob, options: RunOptions) -> int:
    """Return how many rows are wanted; 0 for all."""
    limits = [getattr(step.mapper, "limit", None) for step in job.steps.values()]
    return max(limit or 0 for limit in (options.get("limit"), *limits))


def _sources_of(job: PlannedJob, inputs: Sequence[str]) -> list[str]:
    return sorted({*inputs, *(one for step in job.steps.values() for one in _sources(step))})


def _sources(step: PlannedStep) -> Iterator[str]:
    """Yield what a step reads: its paths, or the number of its items with the first of them."""
    inputs = own_inputs(step)
    yield from inputs.paths
    if inputs.items is not None:
        yield ascii((len(inputs.items.values), next(iter(inputs.items.values), None)))
    for side in (step.sides or {}).values():
        yield from _sources(side)


def _with_caches(step: PlannedStep, completed: Callable[[Cached, object, int], Cached]) -> PlannedStep:
    """No rule moves a cached function into `then` or `sides`, since its step has options."""
    mapper: Any = step.mapper
    return replace(step, mapper=mapper.with_caches(completed)) if step.has_caches else step


def _version_in(
    step: PlannedStep,
    function: object,
    arguments: int,
    params: Mapping[str, object],
    sent_classes: set[str] | None,
) -> Version:
    own = version_of(function, arguments, params, sent_classes)
    if step.initializer is None:
        return own
    initializer = version_of(step.initializer, 0, params, sent_classes)  # it may choose the function's model
    digest = blake2b(own.digest + initializer.digest, digest_size=len(own.digest)).digest()
    ingredients = {**own.ingredients, "the session's initializer": initializer.digest.hex()}
    blanks = [*own.blanks, *initializer.blanks]
    set_up = {one[:2] for one in initializer.settings}  # in workers only
    settings = tuple(one for one in own.settings if one[:2] not in set_up)
    doubts = own.doubts + initializer.doubts
    return Version(digest, ingredients, doubts, blanks, own.has_row_classes, settings)


def _side_files(job: PlannedJob) -> dict[str, str]:
    """Return a digest of each of the user's side files that lies on this machine."""
    digests = {}
    for name, path in job.side_files.items():
        if not name.startswith(OWN_SIDE_FILE):
            with suppress(OSError):  # whoever reads it for the job reports the error
                digests[name] = blake2b(Watched().identity(path).encode(), digest_size=16).hexdigest()
    return digests
