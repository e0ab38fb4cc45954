"""Builds the spec that a client submits to a ring, from a job and its inputs.

Reads side files; readers may look into inputs to find where they can be entered.

Splits and samples are planned here, by the client, which sees the inputs, exactly as
`mapreduce.engines.local.run` plans them: the tasks of a job, and so its output, follow from job and input
alone.

Shell: reads side files, and inputs as far as planning needs it.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from mapreduce.concurrency import limit_of_maps, limit_of_reduces
from mapreduce.errors import BadValue, JobDefinitionError, UsageError
from mapreduce.job import TotalOrder
from mapreduce.needs import amounts_of
from mapreduce.packing.specs.bounds import MAX_PARTITIONS
from mapreduce.packing.specs.environments import name_of
from mapreduce.packing.specs.one_run import wish_for_one_run
from mapreduce.packing.specs.options import JobOptions, SubmitOptions, output_style, with_defaults
from mapreduce.packing.specs.repeatable import may_repeat
from mapreduce.packing.specs.spec import (
    MAX_SIDE_BYTES,
    InputSplit,
    JobCode,
    JobPlan,
    JobSpec,
    PackedColumn,
    SideInput,
    StepPlan,
    too_many_runs,
)
from mapreduce.packing.specs.step_inputs import sources_of, task_inputs
from mapreduce.packing.specs.task_counts import foreseen_excess
from mapreduce.packing.user_code.relative_paths import side_file_paths
from mapreduce.plan import (
    DEFAULT_KEEP_TTL_S,
    DEFAULT_REPLICAS,
    DEFAULT_SPLIT_BYTES,
    DEFAULT_TTL_S,
    LAUNCH_STEP,
    MAX_TASKS,
    Split,
    default_partitions,
    execution_order,
)
from mapreduce.planned import UNNAMED, PlannedJob, PlannedStep
from mapreduce.records.inputs.split_planning import InputSource, one_split, plan_splits
from mapreduce.records.readers import Text
from mapreduce.records.values.columns import pack_column
from mapreduce.slices import KeyRanges
from mapreduce.system.warning_lines import warn
from membership.features import LEVEL

MAX_NAME_CHARS = 1_024  # the limit of the plan's field

DEFAULTS: SubmitOptions = with_defaults({})


def spec_of(
    job: PlannedJob,
    code: JobCode,
    sources: Sequence[InputSource],
    options: SubmitOptions = DEFAULTS,
    side_inputs: tuple[SideInput, ...] = (),
) -> JobSpec:
    """Return the spec of a job.

    Args:
        code: It holds the job with its source files; see `mapreduce.packing.specs.bundling.bundle`.
        sources: Every peer must be able to open their paths; see
            `mapreduce.records.inputs.split_planning.expand`.
        options: Those that are left out have their defaults.
        side_inputs: These side files are stored on the ring. All others must be small files.

    Raises:
        UsageError: the options make no job, or one that is too large for a ring.
    """
    options = with_defaults(options)
    partitions = options["partitions"]
    name = options["name"]
    if partitions is not None and not 1 <= partitions <= MAX_PARTITIONS:
        raise UsageError(f"{partitions} partitions: on a ring choose 1 to {MAX_PARTITIONS:,}")
    order = execution_order(job.steps)
    # A field of the plan takes the option of its name, unless it is computed here.
    stored = {field: value for field, value in options.items() if field in JobPlan.__struct_fields__}
    try:
        splits, split_bytes = _planned_splits(job, sources, options)
        computed: dict[str, Any] = {
            "name": (name if name and job.name == UNNAMED else job.name)[:MAX_NAME_CHARS],
            "steps": tuple([_step(one, job, order, sources, splits.get(one, ()), options) for one in order]),
            "split_bytes": split_bytes,
            "replicas": options["replicas"] or DEFAULT_REPLICAS,
            "out_format": _stored_format(options),
            "lacks_output": options["output"] is None and bool(_stored_format(options)),
            "ttl_s": float(
                options["ttl_s"] or (DEFAULT_KEEP_TTL_S if LAUNCH_STEP in job.steps else DEFAULT_TTL_S)
            ),
            "python": f"{sys.version_info.major}.{sys.version_info.minor}",
            "max_attempts": job.max_attempts,
            "task_timeout_s": job.task_timeout_s,
            "max_runtime_s": job.max_runtime_s,
            "fresh": job.fresh,
            "runs_once": bool(wish_for_one_run(job, options)),
            "side_inputs": side_inputs,
            "level": LEVEL,
            "environment": name_of(code.environment) or ("variables" if code.environment.variables else ""),
        }
        plan = JobPlan(**{**stored, **computed})
    except ValueError as error:
        raise UsageError(str(error)) from None
    if excess := foreseen_excess(plan.steps):
        warn(f"this job will fail unless enough of its parts are empty. If none is, {excess}")
    values = {**job.params, **(options["params"] or {})}
    _check_names("parameter", values)
    _check_names("side file", job.side_files)
    return JobSpec(
        plan=plan,
        code=code,
        param_names=tuple(values),
        params=_packed_values(values),
        side_files=_side_files(job, {one.name for one in side_inputs}),
    )


def _stored_format(options: JobOptions) -> str:
    """Return the style of the result's parts; "" for runs, if no option asks for files."""
    wants_files = options["output"] is not None or options["compress"] or options["by_key"]
    return str(output_style(options)) if wants_files or options["out_format"] else ""


def _planned_splits(
    job: PlannedJob, sources: Sequence[InputSource], options: JobOptions
) -> tuple[Mapping[str, Sequence[Split]], int]:
    """Return the splits of each step that reads inputs, and the split size of the other steps."""
    split_bytes = options["split_bytes"]
    splits = {
        name: _first_splits(job, step, sources, split_bytes)
        for name, step in job.steps.items()
        if not (step.after or (step.keep and step.keep.is_done))
    }
    is_too_large = _has_too_many_tasks(job, splits) or any(
        too_many_runs(name, len(own), _partitions(job.steps[name], options)) for name, own in splits.items()
    )
    if is_too_large and split_bytes == DEFAULT_SPLIT_BYTES:
        from mapreduce.packing.specs.split_growth import grown_for_ring

        return grown_for_ring(job, sources, splits)
    return splits, split_bytes


def _has_too_many_tasks(job: PlannedJob, splits: Mapping[str, Sequence[Split]]) -> bool:
    """Whether these splits of the first steps give a step too many tasks for a ring."""
    parts = {name: len(own) for name, own in splits.items() if job.steps[name].map_only}
    later = [sum(parts.get(name, 0) for name in set(step.after)) for step in job.steps.values()]
    return max([*map(len, splits.values()), *later]) > MAX_TASKS


def _first_splits(
    job: PlannedJob, step: PlannedStep, sources: Sequence[InputSource], split_bytes: int
) -> list[Split]:
    if step.limit and sources_of(job, step, sources):
        whole_files = plan_splits(sources_of(job, step, sources), step.reader or Text(), sys.maxsize)
        # Only a task that reads the files in order can count the first records.
        return [one_split([file for split in whole_files for file in split.files or (split,)])]
    return task_inputs(job, step, sources, split_bytes)


def _partitions(step: PlannedStep, options: JobOptions) -> int:
    return 0 if step.map_only else step.partitions or options["partitions"] or 0


def _step(
    name: str,
    job: PlannedJob,
    order: list[str],
    sources: Sequence[InputSource],
    splits: Sequence[Split],
    options: JobOptions,
) -> StepPlan:
    step = job.steps[name]
    if len(splits) > MAX_TASKS:
        raise UsageError(
            f"step {name!r} would have {len(splits):,} map tasks, on a ring {MAX_TASKS:,} at the most: "
            "choose larger splits (--split-size)"
        )
    wanted = _partitions(step, options)
    partitions = wanted or default_partitions(sum(split.size_bytes for split in splits), step.width)
    sample_keys = step.partitioner.sample if isinstance(step.partitioner, TotalOrder) else 0
    spreads = False
    samples = []
    if sample_keys:
        from mapreduce.packing.specs.step_samples import samples_of_inputs, spreads_sample

        spreads = bool(step.after or partitions > 1) and spreads_sample(step)
        if splits:
            samples = samples_of_inputs(job, step, sources, partitions, spreads=spreads)[
                : 1 if step.limit else None
            ]
    if too_large := too_many_runs(name, len(splits), wanted):
        raise UsageError(too_large)
    return StepPlan(
        name=name,
        after=tuple([order.index(before) for before in step.after]),
        map_only=step.map_only,
        partitions=wanted,
        sample_keys=sample_keys,
        skip_limit=step.skip_limit,
        max_attempts=step.max_attempts or 0,
        task_timeout_s=step.task_timeout_s,
        needs=amounts_of(step.needs),
        backups=may_repeat(step),
        has_one_part=isinstance(step.partitioner, KeyRanges),
        tasks_of_parts=() if step.slices is None else step.slices.tasks_of_parts,
        splits=tuple(map(InputSplit.of, splits)),
        samples=tuple([InputSplit.of(*sample) for sample in samples]),
        spreads_sample=spreads,
        pieces_per_task=step.pieces_per_task,
        map_concurrency=limit_of_maps(step),
        reduce_concurrency=limit_of_reduces(step),
        width=step.width,
        has_fallback=step.has_fallback,
        may_merge=step.may_merge,
        turns=step.turns,
    )


def _check_names(what: str, names: Iterable[object]) -> None:
    for name in names:
        if not isinstance(name, str):
            raise UsageError(f"{what} {name!r}: on a ring a name must be text: use {str(name)!r}")


def _packed_values(values: Mapping[str, Any]) -> PackedColumn:
    for name, value in values.items():
        try:
            pack_column([value])
        except BadValue as error:
            raise JobDefinitionError(
                f"parameter {name!r} cannot be sent to other machines: {error}"
            ) from None
    form, data = pack_column(list(values.values()))
    return PackedColumn(form=form, data=data)


def _side_files(job: PlannedJob, on_ring: set[str]) -> dict[str, bytes]:
    found: dict[str, bytes] = {}
    left = MAX_SIDE_BYTES
    for name, path in side_file_paths({k: v for k, v in job.side_files.items() if k not in on_ring}).items():
        from mapreduce.system.changes.contents import read_range  # few jobs have side files

        found[name] = read_range(path, 0, left + 1)
        left -= len(found[name])
        if left < 0:
            raise UsageError(
                f"side file {name} has grown beyond {MAX_SIDE_BYTES >> 20} MiB: submit the job again"
            )
    return found
