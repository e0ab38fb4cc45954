"""What a job takes along from this process: its *capture*.

Packing pickles it, the executor watches it for changes, and a session learns from it whether its workers
can stay. `keep` digests the capture of each step by itself, so that editing a later step does not outdate an
earlier one. A capture prints nothing; `mapreduce.packing.user_code.state.left_behind` derives the warnings
from it.

Shell: looks at the modules of this process.
"""

from __future__ import annotations

import warnings
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, is_dataclass, replace
from enum import Enum
from functools import cached_property
from types import FunctionType
from typing import Any

from mapreduce.packing.user_code.changed_globals import Globals, changed_globals, sendable
from mapreduce.packing.user_code.code import MAIN
from mapreduce.packing.user_code.state.cache_contents import changed_caches
from mapreduce.packing.user_code.state.definitions import module_of, under_its_name
from mapreduce.packing.user_code.state.generators import is_shared
from mapreduce.packing.user_code.state.library_changes import Change, assigned_values, changes_in_libraries
from mapreduce.packing.user_code.state.library_settings import (
    ERROR_FILTERS,
    OPTIMIZATION,
    Settings,
    changed_settings,
    settings_to_send,
)
from mapreduce.packing.user_code.state.reach import (
    GlobalName,
    Reach,
    Walk,
    reach,
)
from mapreduce.packing.user_code.state.row_files import definitions_in
from mapreduce.packing.user_code.state.shared_memory import is_guarding
from mapreduce.planned import PlannedJob

MAX_SEARCHED_ITEMS = 1_000  # of a container that is pickled anyway
# Pickles take from these modules what rebuilds a random generator.
_OF_GENERATORS = frozenset({"numpy.random._pickle", "random", "torch._C"})
# Each Python runs those of its machine. Tracing tools wrap a library's functions there.
_OF_PYTHONS_START = ("sitecustomize", "usercustomize")


@dataclass(frozen=True, kw_only=True)
class Capture:
    """The state of this process that some functions depend on. Each part is read once, when it is needed.

    Attributes:
        found: It holds the code, modules and libraries that the functions reach.
        file, is_new, job: See `changed_globals`.
        is_sent: Workers get the capture, so it includes the settings that they may hold from earlier jobs.
        row_classes: Tasks send these classes and functions of the job's items by name.
        holds_generators: The job reaches a random generator, other than the global one of a library.
        module_objects: The walk has met these objects in imported modules.
    """

    found: Reach
    file: str | None = None
    is_new: bool = False
    job: PlannedJob | None = None
    is_sent: bool = False
    row_classes: Sequence[object] = ()
    holds_generators: bool = False
    module_objects: Iterable[object] = ()

    @cached_property
    def settings(self) -> Settings:
        """The changed settings of libraries."""
        read = settings_to_send if self.is_sent else changed_settings
        settings = read(self.found.libraries, self.found.names)
        if self.is_new:  # workers run the job file too, which makes all settings but this one
            return Settings({key: value for key, value in settings.values.items() if key == OPTIMIZATION}, [])
        has_error_filter = any(action == "error" for action, *_ in warnings.filters)
        if has_error_filter and any(change.sets_error_filter for change in self.library_changes):
            settings.values[ERROR_FILTERS] = True
        return settings

    @cached_property
    def library_changes(self) -> list[Change]:
        """The program's statements that may change a library."""
        return [] if self.is_new else changes_in_libraries(self.found)

    @cached_property
    def library_globals(self) -> dict[GlobalName, object]:
        """What the program has assigned in libraries."""
        return assigned_values(self.library_changes)

    @cached_property
    def globals(self) -> Globals:
        """The changed globals that can be sent, of own modules and of libraries, and the changed caches."""
        with_drawn = self.is_sent and not is_guarding.get()  # a pool's workers keep their own
        try:
            own = changed_globals(
                self.found, file=self.file, is_new=self.is_new, job=self.job, with_drawn=with_drawn
            )
            meant = {one.place for one in self.library_changes if one.scope.module not in _OF_PYTHONS_START}
            caches = {} if self.is_new else changed_caches(self.found)
            others = sendable(self.library_globals | caches, {*meant, *caches})
        except Exception as error:  # any object may have a class that raises anything
            modules = ", ".join(list(self.found.modules)[:3])
            problem = (
                f"workers may not see what the program has changed in {modules}: a value cannot be examined "
                f"({type(error).__name__}: {error}); pass what they need as an argument"
            )
            return Globals({}, [problem], [])
        return Globals(own.values | others.values, own.problems, own.losses + others.losses)


def capture_of(values: Iterable[object]) -> Capture:
    """Return the capture of some functions or other values."""
    return Capture(found=reach(values))


class JobWalk:
    """The walk over a job that is being packed.

    It skips large containers that travel by value: the pickler goes through them anyway, and reports the code
    in them to `extend`.

    Args:
        job: Its steps must still have their own inputs.
        records: The job's functions get these values too.
        file, is_new: See `changed_globals`.
    """

    def __init__(self, job: PlannedJob, records: Sequence[object], *, file: str | None, is_new: bool) -> None:
        self._walk = Walk(most_copied=MAX_SEARCHED_ITEMS)
        found = self._walk.run([("", job.without_inputs())])
        holds_generators = not all(map(is_shared, found.generators))  # each item may have one of its own
        of_job = {*found.classes, *found.functions}
        self._walk.most_copied = None
        inputs = [step.inputs for step in job.steps.values()]
        self._walk.run([("", (inputs, records, definitions_in(job.side_files.values())))])
        self._walk.most_copied = MAX_SEARCHED_ITEMS
        continues_program = any(
            name.startswith(
                (
                    "mapreduce.interfaces.datasets",
                    "mapreduce.interfaces.sessions",
                    "mapreduce.extensions.calls",
                )
            )
            for name in found.libraries
        )
        self.capture = Capture(
            found=found,
            file=file,
            is_new=is_new,
            job=None if continues_program else job,
            is_sent=True,
            row_classes=[
                one
                for one in (*found.classes, *found.functions)
                if one not in of_job and _is_sent_by_name(one)
            ],
            holds_generators=holds_generators,
            module_objects=self._walk.module_objects(),
        )

    def extend(self, met: Sequence[object]) -> bool:
        """Follow the code that the pickler has met. Return whether `capture` is now a larger one."""
        if not self._walk.has_left_out:
            return False
        before = self._extent()
        self._walk.run(("", value) for value in met if not _is_of_pickler(value))
        holds_generators = self.capture.holds_generators or any(
            module_of(one) in _OF_GENERATORS for one in met
        )
        if self._extent() == before and holds_generators == self.capture.holds_generators:
            return False
        self.capture = replace(self.capture, holds_generators=holds_generators)  # it reads its parts again
        return True

    def copied_objects(self) -> Iterable[object]:
        """Return the objects that would travel by value."""
        return self._walk.copied_objects()

    def follow_globals(self, places: Iterable[GlobalName]) -> None:
        """Add some globals to `capture`, as if the job had taken them from their modules."""
        for module, name in places:
            self._walk.own_import(module, (name,))
        self._walk.run([])
        self.capture = replace(self.capture)

    def _extent(self) -> tuple[int, ...]:
        found = self._walk.found
        return len(found.places), len(found.functions), len(found.classes)


def _is_of_pickler(value: object) -> bool:
    """Whether it only rebuilds the job's functions and classes, and is no code of the job."""
    return type(value) is FunctionType and module_of(value).partition(".")[0] == "cloudpickle"


def _is_sent_by_name(one: Any) -> bool:
    if module_of(one) == MAIN and under_its_name(one) is one:  # a worker cannot import it
        return True
    return isinstance(one, type) and (issubclass(one, Enum | tuple) or is_dataclass(one))
