"""Describes each step of a job for reuse: its kind, its group, its ingredients and its doubt.

All of that follows from the job and its inputs, so no store is asked. `mapreduce.engines.kept.reuse_planning`
explains the words, and looks up the parts.

Shell: reads inputs' metadata.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence

from mapreduce.engines.kept.file_contents import Watched
from mapreduce.engines.kept.fingerprints import Fingerprint, package_digests
from mapreduce.engines.kept.parts import Done, StepReuse, digest, told_apart
from mapreduce.engines.kept.recipes import NUMBERED, Recipes
from mapreduce.errors import InputError, UsageError
from mapreduce.packing.specs.given_records import Records
from mapreduce.packing.specs.options import JobOptions
from mapreduce.packing.specs.step_inputs import sources_of, task_inputs
from mapreduce.plan import Split, default_partitions, execution_order
from mapreduce.planned import Keep, PlannedJob, PlannedStep
from mapreduce.records.inputs.split_planning import STABLE_TASKS, InputSource
from mapreduce.records.readers import Csv, JsonLines, Parquet, Text

_Identities = dict[str, list[str | None]]  # by the name of an input; None if it has no identity
INPUT_LABEL = "the input"  # begins the stored labels of a step's inputs
MAX_NAMED_INPUTS = 5_000
# Their rows hold no more of a path than its ending and the folders that name columns.
_WITHOUT_PATHS = (type(None), Csv, JsonLines, Parquet, Text)


class StepPlanner:
    """Plans the steps of one job, each after those that it reads.

    Args:
        job, recipes, sources, options, done, splits: See `ReusePlan`.
        inputs: The planner adds the input files that go into keys.
        is_remote: The tasks run on other machines.
    """

    def __init__(
        self,
        job: PlannedJob,
        recipes: Recipes,
        sources: Sequence[InputSource],
        options: JobOptions,
        inputs: Watched,
        *,
        done: Mapping[str, Done] | None,
        splits: Callable[[str], list[Split]] | None,
        is_remote: bool,
    ) -> None:
        self._job = job
        self._recipes = recipes
        self._sources = sources
        self._options = options
        self._inputs = inputs
        self._done = done
        self._splits = splits or (
            lambda name: task_inputs(job, job.steps[name], sources, options["split_bytes"])
        )
        self._is_remote = is_remote
        self._every: dict[str, StepReuse] = {}

    def plan(self, out_format: str) -> dict[str, StepReuse]:
        """Return all steps in execution order. `out_format` is that of the last step's parts."""
        for name in execution_order(self._job.steps):
            last_format = out_format if name == self._job.last_step else ""
            self._every[name] = self._planned(name, self._job.steps[name], last_format)
        return self._every

    def _planned(self, name: str, step: PlannedStep, last_format: str) -> StepReuse:
        keep = step.keep or Keep()
        planned = StepReuse(name=name, keep=None, out_format=keep.out_format or last_format)
        recipe = self._recipes.of_step.get(name, Fingerprint())
        if keep.is_done:
            done = None if self._done is None else self._done[keep.id]
            if done is None or done.out_format != planned.out_format:
                raise UsageError(f"step {name!r} was kept by another session, or in another format")
            planned.parts = dict(enumerate(done.parts))
            planned.is_whole = True
            planned.is_done = True
            planned.is_per_file = done.is_per_file
            planned.doubt = recipe.doubt
            return planned
        before = [self._every[earlier] for earlier in step.after]
        if not step.after:
            planned.splits = self._splits(name)
        if keep.side == "reduce":
            size_bytes = sum(split.size_bytes for split in before[0].splits)
            planned.partitions = (
                step.partitions or self._options["partitions"] or default_partitions(size_bytes)
            )
        planned.reads, planned.segment = _reads_and_segment(before)
        if keep.name is not None and not planned.segment and not self._options["limit"]:
            self._classify(planned, step, before)
        if name in self._recipes.of_step:
            self._add_group(planned, step, recipe, before)
        if keep.name is not None and planned.group and not planned.doubt:
            planned.kept_as = keep.name
        if planned.kept_as or (keep.id and self._done is not None and not self._options["limit"]):
            planned.keep = keep
        return planned

    def _classify(self, planned: StepReuse, step: PlannedStep, before: list[StepReuse]) -> None:
        """Decide whether a named step that reads only inputs or kept steps is per-file or pinned."""
        if not before:
            planned.is_per_file = step.map_only
            return
        # A job's part files must not depend on `--keep`, so only a dataset's steps read whole parts.
        is_dataset = any(other.keep and other.keep.id for other in self._job.steps.values())
        planned.is_per_file = step.map_only and is_dataset and all(earlier.is_per_file for earlier in before)
        planned.reads_whole_parts = planned.is_per_file
        planned.is_pinned = not planned.is_per_file and not _routes_rows(step)

    def _add_group(
        self, planned: StepReuse, step: PlannedStep, recipe: Fingerprint, before: list[StepReuse]
    ) -> None:
        """Fill in the step's group, its ingredients and its doubt."""
        own = self._own_ingredients(planned, step, recipe)
        of_segment = [self._every[name].ingredients for name in planned.segment]
        for ingredients in (*of_segment, own):
            for label, value in ingredients.items():
                planned.ingredients[label] = digest(planned.ingredients.get(label), value)
        identities = self._identities(step)
        if not is_vouched_for(step):
            doubts = self._doubts(recipe, identities, before)
            planned.doubt = next(filter(None, doubts), "")
        inputs = _add_inputs(planned, step, recipe, identities)
        reads_part_paths = bool(before) and "input_path" in recipe.names
        planned.is_numbered = bool(recipe.names & NUMBERED) or reads_part_paths
        # The inputs of a per-file step go into its task keys instead.
        planned.group = digest(digest(own), _shape(planned, before), planned.is_per_file or inputs)
        if planned.is_per_file and not before:
            planned.task_keys = told_apart(inputs, by_position=planned.is_numbered)

    def _own_ingredients(self, planned: StepReuse, step: PlannedStep, recipe: Fingerprint) -> dict[str, str]:
        partitions = None if step.map_only else planned.partitions or self._options["partitions"]
        packages, _ = package_digests(_format_libraries(step, planned.out_format))
        return {
            **recipe.ingredients,
            "its version": digest(step.keep.version if step.keep else None),
            "the number of partitions": digest(partitions),
            "the output format": digest(planned.out_format, packages),
        }

    def _doubts(self, recipe: Fingerprint, identities: _Identities, before: list[StepReuse]) -> Iterator[str]:
        """Yield a step's own doubts, then those that it inherits; "" stands for none."""
        yield recipe.doubt
        for name, versions in identities.items():
            if name and None in versions:
                yield f"{name}: its server names no version"
        if self._is_remote:
            for module in sorted(recipe.absent):
                yield f"{module} is not installed here"
        for earlier in before:
            yield earlier.doubt

    def _identities(self, step: PlannedStep) -> _Identities:
        """Return the identities of a step's input files. Only a first step has any."""
        if step.after:
            return {}
        found: _Identities = {}
        sources = sources_of(self._job, step, self._sources)
        with self._inputs.reading_sources(sources):
            for source in sources:
                try:
                    found.setdefault(source.name, []).append(self._inputs.of_source(source))
                except OSError as error:
                    raise InputError(f"{source.name}: cannot be read: {error.strerror}") from None
        return found


def is_vouched_for(step: PlannedStep) -> bool:
    """Whether the user has given a step a `version`, which overrules doubts."""
    return step.keep is not None and step.keep.version is not None


def _reads_and_segment(before: list[StepReuse]) -> tuple[list[str], list[str]]:
    """Return the nearest kept steps behind a step's inputs, and the steps in between."""
    reads: list[str] = []
    segment: list[str] = []
    for earlier in before:
        if _is_kept(earlier):
            reads.append(earlier.name)
        else:
            reads += earlier.reads
            segment += [*earlier.segment, earlier.name]
    return list(dict.fromkeys(reads)), list(dict.fromkeys(segment))


def _shape(planned: StepReuse, before: list[StepReuse]) -> list[object]:
    """Describe how a step is connected to the kept steps that it reads, without their names."""
    position = planned.reads.index
    return [
        position(earlier.name) if _is_kept(earlier) else (earlier.group, *map(position, earlier.reads))
        for earlier in before
    ]


def _format_libraries(step: PlannedStep, out_format: str) -> Iterator[str]:
    """Yield the libraries whose version may change the bytes of a step's parts."""
    reads_parquet = "parquet" in repr(step.reader).lower()
    writes_parquet = "parquet" in out_format.lower()
    if reads_parquet or writes_parquet or step.uses_tables:
        yield "pyarrow"
    if "zstd" in out_format:
        yield "zstandard"


def _add_inputs(
    planned: StepReuse, step: PlannedStep, recipe: Fingerprint, identities: _Identities
) -> list[str]:
    """Add the input files to a step's ingredients, and return a digest of each split."""
    known = {name: (_name_in_key(name, step, recipe), identity) for name, identity in identities.items()}
    inputs = []
    for split in planned.splits:
        files = split.files or (split,)
        inputs.append(digest([(*known[file.name], file.start, file.end) for file in files]))
    if identities:
        has_shared_tasks = any(split.files for split in planned.splits)
        files_per_task = (len(identities) - 1) // STABLE_TASKS if has_shared_tasks else 0
        power_of_four = (files_per_task.bit_length() + 1) // 2  # files are regrouped only when this changes
        planned.ingredients["how many small files share a task"] = digest(power_of_four)
    if isinstance(step.reader, Records) or len(identities) > MAX_NAMED_INPUTS:
        planned.ingredients[INPUT_LABEL] = digest(inputs)
    else:
        planned.ingredients |= {
            f"{INPUT_LABEL} `{name}`": digest(identity) for name, identity in known.values()
        }
    return inputs


def _name_in_key(name: str, step: PlannedStep, found: Fingerprint) -> str:
    """Return as much of an input's name as its rows can depend on."""
    if "input_path" in found.names or found.names & NUMBERED:
        return name
    if isinstance(step.reader, Records):
        return ""
    is_url_or_names_columns = ":" in name or "=" in name
    if type(step.reader) in _WITHOUT_PATHS and not is_url_or_names_columns:
        return os.path.relpath(name)
    return name


def _is_kept(step: StepReuse) -> bool:
    return step.is_done or bool(step.kept_as)


def _routes_rows(step: PlannedStep) -> bool:
    """Whether user code has a say in which of a step's last tasks gets which rows."""
    return not step.map_only and any(map(callable, (step.mapper, step.combiner, step.partitioner)))
