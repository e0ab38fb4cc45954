"""Decides which tasks of a job need not run, because an earlier run has kept their parts.

Theory
------
Tasks are deterministic. So a part may stand for a task if a *key* says that the task which wrote it had the
same code, settings and input. Keys are digests, computed by the process that starts the job:

============  ==========================================================================================
recipe        a step's fingerprint (`mapreduce.kept.fingerprints`), the job's parameters and side files, the
              environment, the options that shape parts, and its `version`
step key      its recipe, and the identities of all its splits or the keys of all steps that it reads
task key      of a *per-file* step: its split, or the task key of the one part that it reads;
              of any other step: its number
group         where its parts are looked up: of a per-file step its recipe and those before it, so that
              other files do not matter; of any other step its step key
============  ==========================================================================================

A step is per-file if it has no shuffle, and reads inputs or, in a dataset, only kept per-file steps. A step
that an earlier job of the session has completed is *done*: the digests of its parts are its task keys.

Steps are visited from the job's ends backwards:

=====================================  =================================================================
found for a step that is needed        what runs
=====================================  =================================================================
all parts, and the step's note         nothing; the steps before it are not needed for it
some parts                             the other tasks of its last stage, and all that leads up to them
nothing, or it has a doubt             all of it
=====================================  =================================================================

*Counters stay exact.* A part is stored with its task's tally. A step's *note* has the tallies of the step and
of all steps before it, by their keys. Each step is counted once: by running, or from a note.

*Nothing is locked or replaced.* Two programs that compute one key write equal parts, and either may be found.

*A doubt* passes to all later steps, up to one with a `version`, by which the user vouches for it.

Shell: reads inputs' metadata, and asks a store.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any, NamedTuple, Protocol

from mapreduce.errors import InputError, UsageError
from mapreduce.inputs.planning import Source
from mapreduce.job import Job, Keep, Step
from mapreduce.kept import packages
from mapreduce.kept.files import Watched
from mapreduce.kept.fingerprints import Fingerprint, fingerprint
from mapreduce.kept.probing import fingerprints_of
from mapreduce.loading.code import Code
from mapreduce.loading.environment import own_zone, variables_of
from mapreduce.plan import Split, default_partitions, execution_order
from mapreduce.protocol.tallies import LISTING, PARTS, TASKS, Tally, summed
from mapreduce.specs.options import JobOptions
from mapreduce.specs.step_inputs import sources_of, splits_of
from membership.features import RELEASE

__all__ = ["Done", "Note", "Part", "PlannedStep", "Recipes", "ReusePlan", "Store"]

FORMAT = 1
OWN_SIDE_FILE = "@"
"""A side file whose name begins so counts only for the steps that name it."""
# What `task` tells user code of its place in the job; jobs for mrjob and Hadoop get all of it.
_NUMBERED = frozenset({"task_id", "mapreduce.mrjobs", "mapreduce.streaming"})
_ASKED = (*_NUMBERED, "task", "step", "input_path")

Note = Mapping[str, Tally]


class Part(NamedTuple):
    """The kept output of one task. Only the store that has it understands `place`."""

    digest: bytes
    size_bytes: int
    records: int
    cuts: tuple[int, ...]
    tally: Tally
    place: Any


class Done(NamedTuple):
    """A step that an earlier job of the session has completed."""

    parts: Sequence[Part]
    is_per_file: bool
    out_format: str


@dataclass(slots=True, kw_only=True)
class PlannedStep:
    """What planning knows of a step.

    Attributes:
        keep: None if its parts are not stored.
        kept_as: the name under which later runs find them; "" if they will not.
        splits: of a first step.
        partitions: its reduce tasks, where they do not follow from what it reads; else 0.
        out_format: of its parts; "" for runs.
        task_keys: of a per-file step.
        reads_whole_parts: it has one task for each part before it.
        parts: by task, those that exist already.
        is_whole: they are all, and nothing of the step runs.
    """

    name: str
    keep: Keep | None
    kept_as: str = ""
    splits: list[Split] = field(default_factory=list)
    partitions: int = 0
    out_format: str = ""
    key: str = ""
    group: str = ""
    task_keys: list[str] | None = None
    doubt: str = ""
    is_per_file: bool = False
    reads_whole_parts: bool = False
    parts: dict[int, Part] = field(default_factory=dict)
    is_whole: bool = False

    def task_key(self, task: int) -> str:
        """Return the key of a task that writes one of its parts."""
        return str(task) if self.task_keys is None else self.task_keys[task]


class Store(Protocol):
    """Where parts are kept: a directory, or a swarm."""

    is_remote: bool

    def find(self, step: PlannedStep) -> tuple[Mapping[str, Part], Note | None]:
        """Return the intact parts of a step by their task keys, and its note."""

    def present(self, parts: Sequence[Part]) -> Sequence[Part] | None:
        """Return these parts as they can be read now; None if one is lost or damaged."""

    def copy(self, part: Part, path: str) -> None:
        """Write a part to a local file."""

    def release(self, parts: Sequence[Part]) -> None:
        """The session needs these parts no more."""

    def close(self) -> None:
        """The session has ended."""


def _digest(*values: Any) -> str:
    return blake2b(ascii(values).encode(), digest_size=16, person=b"ringreduce.kept").hexdigest()


def lineage(job: Job, names: Collection[str]) -> list[str]:
    """Return these steps and all that lead to them, in execution order."""
    order, found = execution_order(job.steps), set(names)
    for name in reversed(order):
        if name in found:
            found.update(job.steps[name].after)
    return [name for name in order if name in found]


class Recipes:
    """The fingerprints of the steps that lead to a named keep, taken once for a job.

    `ring_identity` identifies a side file that is not on this machine, or gives "".

    Attributes:
        watched: the source files and side files that have gone into them.
    """

    def __init__(
        self, job: Job, code: Code | None, options: JobOptions, ring_identity: Callable[[str], str]
    ) -> None:
        self.watched = Watched()
        named = [name for name, step in job.steps.items() if step.keep and step.keep.name is not None]
        steps = [] if options["limit"] else lineage(job, named)
        self.of_step: dict[str, Fingerprint] = {}
        if not steps:
            return
        side_files = {
            name: self._side_file(path) or ring_identity(path)
            for name, path in sorted(job.side_files.items())
        }
        own = [name for name in side_files if name.startswith(OWN_SIDE_FILE)]
        params = {"a parameter": {**job.params, **(options["params"] or {})}}
        shared = fingerprint(params, (), self.watched, sees_tasks_view=True)
        of_job = (
            *(FORMAT, RELEASE, sys.implementation.name, sys.version_info[:3], _environment(code, options)),
            *(shared.digest, job.fresh, options["split_bytes"]),
        )
        for name, found in fingerprints_of(job, code, steps, (*_ASKED, *own), self.watched).items():
            files = {one: it for one, it in side_files.items() if one not in own or one in found.names}
            unknown = next((f"side file {one}: it has no version" for one, it in files.items() if not it), "")
            sees_names = "task" in found.names and not found.names.isdisjoint(("step", "input_path"))
            names = (name, job.steps[name].after) if sees_names or found.names & _NUMBERED else ()
            doubt = found.doubt or shared.doubt or unknown
            if "mapreduce.streaming" in found.names:
                doubt = "it runs other programs"
            if code is not None and code.environment.block:  # its lock says what tasks have
                found = found._replace(absent=frozenset())
            self.of_step[name] = found._replace(
                digest=_digest(of_job, found.digest, files, names), doubt=doubt
            )

    def _side_file(self, path: str) -> str:
        try:  # a table for a broadcast join lies in a new file each time
            return self.watched.identity(os.path.abspath(path), by_content=os.path.getsize(path) <= 64 << 20)
        except OSError:  # it is on the ring, or whoever reads it for the job reports the error
            return ""


def _environment(code: Code | None, options: JobOptions) -> tuple[Any, ...]:
    """Return the job's variables, time zone and locked packages."""
    locked = ""
    if code is not None and code.environment.block:
        from mapreduce.loading.locking import lock

        locked = lock(code.environment.block).digest
    return variables_of(options["env"] or {}), own_zone(), locked


class ReusePlan:
    """Which steps and tasks of one job run.

    Args:
        job: after `mapreduce.kept.marking.marked`.
        recipes, sources, options: the job's.
        store: is asked for parts.
        done: by `Keep.id`, the steps that the session has; None: it ends with this job.
        out_format: of the last step's parts.
        only: the one step that is wanted; default: all ends.
        splits: returns those of a first step, if the caller has planned them.

    Attributes:
        every: all steps, in execution order.
        steps: those that are needed.
        reused: the tallies of the work that is not done again, by step.
        inputs: the input files that have gone into keys.
    """

    def __init__(
        self,
        job: Job,
        recipes: Recipes,
        sources: Sequence[Source],
        options: JobOptions,
        store: Store,
        *,
        done: Mapping[str, Done] | None,
        out_format: str,
        only: str = "",
        splits: Callable[[str], list[Split]] | None = None,
    ) -> None:
        self.job = job
        self.recipes = recipes
        self.inputs = Watched()
        self.every: dict[str, PlannedStep] = {}
        self.reused: dict[str, Tally] = {}
        self._sources = sources
        self._options = options
        self._store = store
        self._done = done
        self._splits = splits or (
            lambda name: splits_of(job, job.steps[name], sources, options["split_bytes"])
        )
        for name in execution_order(job.steps):
            self.every[name] = self._planned(
                name, job.steps[name], out_format if name == job.last_step else ""
            )
        read = {before for step in job.steps.values() for before in step.after}
        needed = {only} if only else job.steps.keys() - read
        noted: dict[str, Tally] = {}
        for step in reversed(self.every.values()):
            if step.name in needed and step.kept_as:
                noted |= self._look_up(step)
            elif step.name not in needed and step.key in noted:
                self.reused[step.name] = noted[step.key]
            if step.name in needed and not step.is_whole:
                needed.update(job.steps[step.name].after)
        self.steps = {name: step for name, step in self.every.items() if name in needed}

    def _planned(self, name: str, step: Step, last_format: str) -> PlannedStep:
        keep = step.keep or Keep()
        planned = PlannedStep(name=name, keep=None, out_format=keep.out_format or last_format)
        recipe = self.recipes.of_step.get(name, Fingerprint())
        if keep.is_done:
            if self._done is None or (done := self._done[keep.id]).out_format != planned.out_format:
                raise UsageError(f"step {name!r} was kept by another session, or in another format")
            planned.parts, planned.is_whole = dict(enumerate(done.parts)), True
            planned.task_keys, planned.is_per_file = (
                [one.digest.hex() for one in done.parts],
                done.is_per_file,
            )
            planned.group, planned.key = recipe.digest, _digest(recipe.digest, planned.task_keys)
            planned.doubt = recipe.doubt
            return planned
        before = [self.every[one] for one in step.after]
        if not step.after:
            planned.splits = self._splits(name)
        if keep.side == "reduce":
            size_bytes = sum(split.size_bytes for split in before[0].splits)
            planned.partitions = (
                step.partitions or self._options["partitions"] or default_partitions(size_bytes)
            )
        if keep.name is not None and step.map_only and not self._options["limit"]:
            # A job's part files must not depend on `--keep`, so only a dataset's steps read whole parts.
            planned.is_per_file = all(one.is_per_file for one in before) and bool(keep.id or not before)
            planned.reads_whole_parts = planned.is_per_file and bool(before)
        if name in self.recipes.of_step:
            self._add_keys(planned, step, recipe, before)
        if keep.name is not None and planned.key and not planned.doubt:
            planned.kept_as = keep.name
        if planned.kept_as or (keep.id and self._done is not None and not self._options["limit"]):
            planned.keep = keep
        return planned

    def _add_keys(
        self, planned: PlannedStep, step: Step, found: Fingerprint, before: list[PlannedStep]
    ) -> None:
        version = step.keep and step.keep.version
        partitions = None if step.map_only else planned.partitions or self._options["partitions"]
        libraries = ["pyarrow"] * (
            "parquet" in f"{planned.out_format}{step.reader!r}".lower() or step.uses_tables
        )
        libraries += ["zstandard"] * ("zstd" in planned.out_format)
        recipe = _digest(
            found.digest, version, partitions, planned.out_format, packages.digests(libraries)[0]
        )
        identities, unknown = self._identities(step) if not step.after else ({}, "")
        missing = sorted(found.absent) if self._store.is_remote else []
        doubts = (found.doubt, unknown, *(f"{one} is not installed here" for one in missing))
        inherited = (one.doubt for one in before)
        planned.doubt = "" if version is not None else next(filter(None, (*doubts, *inherited)), "")
        inputs = [
            _digest(
                [(file.name, identities[file.name], file.start, file.end) for file in one.files or (one,)]
            )
            for one in planned.splits
        ]
        planned.group = planned.key = _digest(recipe, inputs, [one.key for one in before])
        if planned.is_per_file:
            inputs += [_digest(one.group, key) for one in before for key in one.task_keys or ()]
            if found.names & _NUMBERED or (before and "input_path" in found.names):
                inputs = [_digest(key, task, len(inputs)) for task, key in enumerate(inputs)]
            planned.group, planned.task_keys = _digest(recipe, [one.group for one in before]), inputs

    def _identities(self, step: Step) -> tuple[dict[str, list[str | None]], str]:
        """Return the identities of a first step's files by their names, and a doubt if one has none."""
        found: dict[str, list[str | None]] = {}
        for source in sources_of(self.job, step, self._sources):
            try:
                found.setdefault(source.name, []).append(self.inputs.of_source(source))
            except OSError as error:
                raise InputError(f"{source.name}: cannot be read: {error.strerror}") from None
        unknown = next((name for name, identities in found.items() if None in identities), "")
        return found, unknown and f"{unknown}: its server names no version"

    def _look_up(self, step: PlannedStep) -> Note:
        """Fill in the parts that exist; return the step's note if they are all."""
        found, note = self._store.find(step)
        if self._options["bad_records"] is not None:  # their lines were not kept
            found = {key: part for key, part in found.items() if LISTING not in part.tally}
            note = None if note and any(LISTING in tally for tally in note.values()) else note
        if step.task_keys is None:
            step.parts = {int(key): part for key, part in found.items()}
        else:
            step.parts = {task: found[key] for task, key in enumerate(step.task_keys) if key in found}
        step.parts = dict(sorted(step.parts.items()))
        if note is None and step.task_keys is not None and not self.job.steps[step.name].after:
            tally = summed(part.tally for part in step.parts.values())  # nothing else has counted for it
            note = {step.key: {**tally, PARTS: len(step.task_keys)}}
        if note is not None and list(step.parts) == list(range(note[step.key][PARTS])):
            step.is_whole, self.reused[step.name] = True, note[step.key]
            return note
        self.reused[step.name] = summed(part.tally for part in step.parts.values())
        return {}

    # -- what follows from it ----------------------------------------------------------------------------

    def tallies(self, computed: Mapping[str, Tally]) -> dict[str, Tally]:
        """Return the tally of each step, given those of the tasks that have run."""
        return {name: summed((self.reused.get(name, {}), computed.get(name, {}))) for name in self.every}

    def note(self, name: str, parts: int, computed: Mapping[str, Tally]) -> Note:
        """Return the note of a step that has just been completed."""
        tallies = self.tallies(computed)
        note = {self.every[one].key: tallies[one] for one in lineage(self.job, [name])}
        return note | {self.every[name].key: {**tallies[name], PARTS: parts}}

    def changed_file(self, splits: Sequence[Split] | None = None) -> str:
        """Return a file of the code or of these splits, by default of all, that is not as it was planned."""
        paths = None if splits is None else [file.path for one in splits for file in one.files or (one,)]
        return self.recipes.watched.changed() or self.inputs.changed(paths)

    @property
    def reused_tasks(self) -> int:
        """How many tasks need not run."""
        return sum(tally.get(TASKS, 0) for tally in self.reused.values())

    @property
    def has_names(self) -> bool:
        """Whether the job asks for reuse at all."""
        return bool(self.recipes.of_step)

    def reasons(self) -> list[str]:
        """Say why steps cannot be reused, a line for each cause."""
        first: dict[str, Keep] = {}
        for name, step in self.steps.items():
            if step.doubt and (keep := self.job.steps[name].keep) and keep.name is not None:
                first.setdefault(step.doubt, keep)
        return [
            f"{keep.name!r} is not reused: {doubt}; to vouch for it, write "
            f"{f'keep({keep.name!r}, version=1)' if keep.id else f'--keep {keep.name}@1'}, and raise the "
            "number when it changes"
            for doubt, keep in first.items()
        ]

    def lines(self) -> dict[str, str]:
        """Say of each step what will be reused."""
        lines = {name: "not needed" for name in self.every if name not in self.steps}
        for name, step in self.steps.items():
            side = self.steps.get(self.job.steps[name].after[0]) if step.partitions else None
            count = len(step.task_keys or ()) if step.is_per_file else 0
            if step.doubt and (keep := self.job.steps[name].keep) and keep.name is not None:
                lines[name] = f"not reused: {step.doubt}"
            elif step.kept_as and step.is_whole:
                lines[name] = f"reuses all its {self.reused[name].get(TASKS, 0):,} tasks"
            elif step.kept_as:
                lines[name] = f"reuses {len(step.parts):,}{f' of {count:,}' if count else ''} tasks"
                if side is not None and side.kept_as:
                    lines[name] = f"reuses {len(side.parts):,} of {len(side.splits):,} map tasks"
        return lines
