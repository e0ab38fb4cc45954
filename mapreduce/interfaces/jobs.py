"""The user's `Job`: made of functions or steps, chained with `then`, and started with `run` or `main`.

A script may never run a job, and a task loads one only for its functions. So what runs it is imported late.

Shell: looks for side files, and runs jobs.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields, replace
from typing import TYPE_CHECKING, Any, Unpack

from mapreduce.equality import equal_values
from mapreduce.errors import JobDefinitionError
from mapreduce.job import Hook, Mapper, Partitioner, Reducer, Step, TotalOrder
from mapreduce.planned import PlannedJob, name_of_only_step, named_side_files

if TYPE_CHECKING:
    from mapreduce.job import FilePath
    from mapreduce.packing.specs.options import RunOptions
    from mapreduce.records.inputs.split_planning import Reader
    from mapreduce.reports.report.result import Result


class Job(PlannedJob):
    """A MapReduce job: one step given by its functions, or a graph of named steps.

    >>> def mapper(line):
    ...     for word in line.split():
    ...         yield word, 1
    >>> def reducer(word, counts):
    ...     yield word, sum(counts)
    >>> job = rr.Job(mapper, reducer, combiner=reducer)
    >>> dict(job.run(lines=["to be or", "not to be"], inline=True))
    {'be': 2, 'not': 1, 'or': 1, 'to': 2}

    Args:
        mapper: `mapper(record)` yields any number of (key, value) pairs. If the job follows another job or
            reads pairs, it is `mapper(key, value)`, and None passes the pairs on unchanged. A class with
            `__call__` is instantiated once for each process and step.
        reducer: `reducer(key, values)` gets an iterator over all values of a key, and yields pairs. Within
            a partition, the keys arrive in sorted order. Without a reducer, nothing is shuffled, and the
            mapper's pairs are the output.
        combiner: `combiner(key, values)` reduces some values of a key inside a map task, so that less data is
            shuffled. It must keep the key. The result must not depend on it, since it may run several times
            or never, and skips a key with a single value.
        partitioner: `partitioner(key, partitions)` returns the number of the key's partition, from 0.
            `TotalOrder()` sorts the keys across all partitions. By default, a hash of the key decides.
        partitions: The number of reduce tasks, and so of parts. The default is one for each 16 MiB of input,
            up to 256.
        sort_values: True sorts each key's values; a function gives their sort key. By default, values arrive
            in the order of the input.
        setup: It is called without arguments before every task, or before each of its files if it has
            several.
        teardown: It is called after that task or file, unless the attempt has failed.
        reader: A reader, such as `Csv()` or `JsonLines()`, turns files into records. By default, a record is
            a line of text.
        on_bad_record: What happens if a record cannot be read, or makes the mapper raise an exception. "fail"
            fails the job. "skip:N" skips and counts up to N such records in the whole step.
        steps: `{name: Step}` for a job of several steps. Exactly one step must be read by no other; its
            output is the job's. The arguments above, and those from `key` on, then go to each `Step` instead.
            For a simple chain, use `Job.then`.
        name: Messages and listings call the job by this name. It also names a single step, if it has only
            letters, digits, `_`, `-` and `.`.
        params: The defaults of `task.params`. Override them with `--param` or `run(params=…)`.
        side_files: Files or directories that are sent with the job, for `task.side_file`. Give
            `{name: path}`, or one or more paths, which are then named by their last component. Relative paths
            are looked up beside the file that creates the job, then in the current directory. On a ring, a
            path may be `ring:NAME`.
        max_attempts: A failing task is tried this many times before the job fails. For a slow function that
            may be divided, each record has so many attempts.
        task_timeout_s: An attempt that runs longer than this many seconds is stopped, and counts as failed.
            For such a function, the limit holds for each call.
        fresh: True starts every task with the globals of the job's modules as they were after import. That
            covers libraries too.
        max_runtime_s: The job fails if it runs longer than this many seconds.
        key: In a job on tables (see `batch`), rows are partitioned and sorted by this column or these
            columns.
        needs: Each map task needs these resources, such as `{"gpu": 1, "memory": "8G"}`, and runs only where
            they are free.
        backups: True lets the functions see a record twice without a fault, as when a ring gives a slow task
            a second attempt. False forbids that. By default, only functions without side effects may.
        divisible: True says that the mapper and reducer need no earlier records, so idle slots may share a
            slow task; each process then runs `setup` once. False keeps tasks whole. By default, only
            functions without state or side effects are shared.
        concurrency: At most this many calls of the functions run at once in the job, on all machines
            together. Each needs a slot.

    Raises:
        JobDefinitionError: an argument is invalid, or the steps do not form a job.
    """

    __slots__ = ()

    def __init__(
        self,
        mapper: Mapper | None = None,
        reducer: Reducer | None = None,
        *,
        combiner: Reducer | None = None,
        partitioner: Partitioner | TotalOrder | None = None,
        partitions: int | None = None,
        sort_values: bool | Callable[[Any], Any] = False,
        setup: Hook | None = None,
        teardown: Hook | None = None,
        reader: Reader | None = None,
        on_bad_record: str = "fail",
        steps: Mapping[str, Step] | None = None,
        name: str | None = None,
        params: Mapping[str, Any] | None = None,
        side_files: Mapping[str, FilePath] | Sequence[FilePath] | FilePath = (),
        max_attempts: int = 3,
        task_timeout_s: float | None = None,
        fresh: bool = False,
        max_runtime_s: float | None = None,
        key: str | Sequence[str] = (),
        needs: Mapping[str, int | str] | None = None,
        backups: bool | None = None,
        divisible: bool | None = None,
        concurrency: int | None = None,
    ) -> None:
        only = Step(
            mapper=mapper,
            reducer=reducer,
            combiner=combiner,
            partitioner=partitioner,
            partitions=partitions,
            sort_values=sort_values,
            setup=setup,
            teardown=teardown,
            reader=reader,
            on_bad_record=on_bad_record,
            key=key,
            needs=needs,
            backups=backups,
            divisible=divisible,
            concurrency=concurrency,
        )
        if steps is None:
            steps = {name_of_only_step(name): only}
        elif only != (blank := Step()) or divisible is not None or concurrency is not None:
            misplaced = ", ".join(
                f"{one.name}=" for one in fields(Step) if getattr(only, one.name) != getattr(blank, one.name)
            )
            raise JobDefinitionError(f"with steps=, give {misplaced} to each Step that needs it, not to Job")
        if named := named_side_files(side_files):  # by whole paths, as the job may be run from elsewhere
            from mapreduce.packing.user_code.relative_paths import beside_caller

            named = beside_caller(named)
        super().__init__(
            steps=steps,
            name=name,
            params=params,
            side_files=named,
            max_attempts=max_attempts,
            task_timeout_s=task_timeout_s,
            fresh=fresh,
            max_runtime_s=max_runtime_s,
        )

    def then(self, other: Job) -> Job:
        """Return a new job that runs this job, and then runs `other` on its output.

        The new job has the parameters and side files of both. If a step's name is already in use, a number is
        appended to it. If `other` sets `max_attempts` or `task_timeout_s`, they apply to its own steps.
        `fresh=True` on either job applies to all steps, and so does the shorter `max_runtime_s`.

        Args:
            other: Its mapper must take (key, value). If that job has `reader=Pairs()`, you can also run it by
                itself, on files that this job has written.

        Raises:
            JobDefinitionError: the jobs give one parameter or side file different values, or `other` cannot
                read pairs.
        """
        if not isinstance(other, Job):
            raise JobDefinitionError(f"then({other!r}): expected a Job")
        from mapreduce.job_checks import reads_pairs

        renamed: dict[str, str] = {}
        taken = set(self.steps)
        for name in other.steps:
            fresh = name
            number = 2
            while fresh in taken:
                fresh, number = f"{name}-{number}", number + 1
            taken.add(fresh)
            renamed[name] = fresh
        settings = _settings(other)
        of_steps = {one.name: settings.pop(one.name) for one in fields(Step) if one.name in settings}
        for setting, ours in _settings(self).items():
            settings[setting] = min(ours, settings.get(setting, ours))  # flags that are both set are equal
        steps = dict(self.steps)
        for name, step in other.steps.items():
            after = tuple(renamed[before] for before in step.after)
            if not (after or step.inputs) and step.operation is not None:
                from mapreduce.steps.file_joins import joined_with_file

                if joined := joined_with_file(steps, self.last_step, step):
                    steps |= joined[0]
                    step = joined[1]
                    after = joined[1].after
            if not (after or step.inputs):
                if reads_pairs(step) is False:
                    raise JobDefinitionError(
                        f"step {name!r} reads single records, so it cannot follow another job; leave its "
                        "reader out, or give it reader=Pairs(), and a mapper of (key, value)"
                    )
                step = replace(step, reader=None)
                after = (self.last_step,)
            unset = {key: value for key, value in of_steps.items() if getattr(step, key) is None}
            steps[renamed[name]] = replace(step, after=after, **unset)
        return Job(
            steps=steps,
            name=self.name,
            params=_united("parameter", self.params, other.params),
            side_files=_united("side file", self.side_files, other.side_files),
            **settings,
        )

    def run(
        self,
        inputs: FilePath | Sequence[FilePath] = (),
        *,
        share: Sequence[FilePath] = (),
        readonly: Sequence[FilePath] = (),
        **options: Unpack[RunOptions],
    ) -> Result:
        """Run the job on this machine's cores, or with `on=` on a ring, Dask, Ray or Spark, and wait for it.

            job.run("books/")
            job.run(lines=["a b a"])
            job.run(records=[("a", 1)], inline=True)
            job.run("books/", on=Swarm("10.0.0.7:7700"), output="counts", compress="gzip")

        Args:
            inputs: Files, directories, globs, fsspec URLs, or "-" for standard input.
            share, readonly: As in `session`.
            options: Those of `RunOptions`.

        Returns:
            A `Result`.

        Raises:
            JobError: the job has failed. It is a `TaskFailed` if your code raised an exception, and a
                `UsageError` if the job, an option, an input or the output is invalid.
            PeerError: the ring cannot be reached, or refuses the job.
            TypeError: there is no such option, or the inputs or an option have the wrong type.
        """
        from mapreduce.engines.running import run_job
        from mapreduce.interfaces.sessions.default_engine import HERE, RING_NAMES, engine_named

        if options.get("on") in (HERE, *RING_NAMES):
            options["on"] = engine_named(options["on"])
        if not (share or readonly):
            return run_job(self, inputs, **options)
        from mapreduce.interfaces.sessions.session import session

        with (
            session(options.get("on") or HERE, share=share, readonly=readonly) as own,
            own.lazy_share.action(),
        ):
            return run_job(self, inputs, **options)

    def main(self) -> None:
        """Run the job with this program's command line. Call it under `if __name__ == "__main__":`.

        `python count.py INPUT…` then does the same as `ringreduce run count.py INPUT…`.
        """
        from mapreduce.tasks.starting.interpreter import start_for_script

        start_for_script()
        from mapreduce.interfaces.cli.run_command import run_as_script

        run_as_script(self)


def _settings(job: Job) -> dict[str, Any]:
    """Return the fields that hold for a whole job, such as its limits, where they differ from the default."""
    return {
        one.name: getattr(job, one.name)
        for one in fields(job)
        if one.name not in ("steps", "name", "params", "side_files") and getattr(job, one.name) != one.default
    }


def _united(what: str, ours: Mapping[str, Any], theirs: Mapping[str, Any]) -> dict[str, Any]:
    for key in ours:
        if key in theirs and not equal_values(ours[key], theirs[key]):
            raise JobDefinitionError(
                f"both jobs set {what} {key!r}: {ours[key]!r} and {theirs[key]!r}; a chain has one value "
                "for all its steps"
            )
    return {**ours, **theirs}
