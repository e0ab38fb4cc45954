"""Pickles a call when it is submitted, and packs the program that it needs.

A call's pickle holds only data. Functions, classes and modules are *definitions*: they travel in the job, as
those of a dataset do, with the changed globals and packages that they need. So a call cannot overwrite the
globals that an initializer has set, and workers stay loaded while the job's code stays the same. Of a lambda
or closure only the code is a definition; its closed values are data.

Definitions accumulate, so that calls of several functions share a program. With `keep` they do not: a call's
key must not depend on other calls. A worker that has run the initializer takes only what is new in the next
program (see "variable versions").

The program is packed again only if its snapshot differs (`mapreduce.extensions.calls.program_changes`). Even
a whole comparison is too slow for every call of a burst. It is made when the executor was idle, and else as
often as it takes a small share of the time. Each call compares the variables that the code names, the large
ones only until that has taken `COMPARING_S` without finding a change. From then on these are compared with
the whole and before the last waiting call runs, and a change that some call may have missed is a warning.

Shell: looks at the modules of this process.
"""

from __future__ import annotations

import gc
import logging
import os
import pickle
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from contextvars import Context, copy_context
from dataclasses import dataclass, field, replace
from functools import cached_property
from importlib import import_module
from itertools import compress, count
from operator import itemgetter
from types import CodeType, FunctionType, ModuleType, NoneType
from typing import TYPE_CHECKING, Any, NamedTuple

from xxhash import xxh3_128

from mapreduce.errors import JobDefinitionError
from mapreduce.extensions.calls import call_mapper
from mapreduce.extensions.calls.call_writer import Beginnings, CallWriter, Pickled
from mapreduce.extensions.calls.large_globals import ProgramStream
from mapreduce.extensions.calls.large_values import LargeValue, LargeValues
from mapreduce.extensions.calls.objects.registry import Registry
from mapreduce.extensions.calls.pickling import CallPickler, Table, is_named
from mapreduce.extensions.calls.program_changes import ProgramSnapshot
from mapreduce.packing.specs.given_records import Records
from mapreduce.packing.user_code import class_table, held_sources
from mapreduce.packing.user_code.code import MAIN, Code, is_loading
from mapreduce.packing.user_code.code_packing import pack
from mapreduce.packing.user_code.pickles import new_stream
from mapreduce.packing.user_code.revised.revisions import Revision, key_of, own_hash_seed, with_revision
from mapreduce.packing.user_code.state.bytecode import uses_of
from mapreduce.packing.user_code.state.capture import Capture
from mapreduce.packing.user_code.state.definitions import closed_values, module_of
from mapreduce.packing.user_code.state.digests import digest_of
from mapreduce.packing.user_code.state.incomplete import is_incomplete
from mapreduce.packing.user_code.state.job_pickles import is_revised, packed_captures
from mapreduce.packing.user_code.state.left_behind import refuse_losses
from mapreduce.packing.user_code.state.reach import Reach, reach
from mapreduce.packing.user_code.state.shared_memory import (
    is_guarding,
    is_shared_array,
    shared_objects,
    shares_memmaps,
)
from mapreduce.planned import Keep, PlannedJob, PlannedStep
from mapreduce.reports.report.waits import Wait
from mapreduce.system.difference_rule import Difference, report
from mapreduce.system.sharing.lazy_share import LazyShare

if TYPE_CHECKING:
    from mapreduce.extensions.calls.large_values import LargeValues

MAX_DEFINITIONS = 256
PACKING_SHARE = 0.05
COMPARING_S = 0.5


class Program(NamedTuple):
    """The step that runs calls, and its packed job. `stream` holds the large globals that `code` lacks."""

    step: PlannedStep
    code: Code
    initializer: Pickled
    stream: ProgramStream | None = None

    @property
    def large(self) -> tuple[LargeValue, ...]:
        """The values that each of its calls needs."""
        if self.stream is None:
            return self.initializer.large
        return (*self.initializer.large, *self.stream.large)

    def whole_code(self) -> Code:
        """Return the code with its large globals in it, as an ordinary job needs it."""
        if self.stream is None:
            return self.code
        return replace(self.code, job=self.code.job.removesuffix(self.stream.pickled) + self.stream.whole())


@dataclass(slots=True)
class Series:
    """Calls between which none of the user's code runs.

    Attributes:
        program: that of the last call; it is not compared again.
        beginnings: what the last call began with, which is not pickled again.
        last: the last call that was prepared.
    """

    program: Program | None = None
    beginnings: Beginnings = field(default_factory=Beginnings)
    last: Pickled | None = None


class Packer:
    """Prepares the calls of one executor, for one thread at a time.

    Attributes:
        stores_globals: large globals become large values, which only direct calls can load.
        shared: the locks, queues and the like that its calls have held.
        on_program: gets the capture of each new program, and may refuse it by raising.
        extra_modules: as in `Code`.
        has_one_worker: so later calls may count on its state.
        names_workers: its code asks which worker runs it.
        stands_in: its pool takes the place of a standard one.
    """

    def __init__(
        self,
        large: LargeValues,
        keep: Keep | None,
        initializer: Sequence[Any],
        *,
        share_memmaps: bool = False,
        lazy_share: LazyShare | None = None,
        shared: Registry | None = None,
    ) -> None:
        self._lazy_share = lazy_share or LazyShare()
        self.shared = shared or Registry(is_local=True, is_direct=False)
        self.stores_globals = False
        self.on_program: Callable[[Capture], None] = lambda _: None
        self.extra_modules: tuple[str, ...] = ()
        self.has_one_worker = False
        self.names_workers = False
        self.stands_in = False
        self._share_memmaps = share_memmaps
        self._large = large
        self._keep = keep
        self._writer = CallWriter(large, moves_bulk=keep is None)  # a key must not depend on other calls
        self._first: Table = {}
        self._initializer = Pickled()
        if initializer:
            plain = CallWriter(large, moves_bulk=False)
            self._initializer = self._context().run(plain.pickled, initializer, {}, self._first)
        self._versions: VariableVersions | None = None
        if initializer and keep is None:
            self._versions = VariableVersions(value for _, value in self._first.values())
        self._table = self._first
        self._program: Program | None = None
        self._state = ProgramSnapshot(Capture(found=Reach(), is_new=True))  # no script counts yet
        self._loads = 0  # a new number makes workers load the program again
        self._packed_loads = 0
        self._packed_directory = ""
        self._occurrences: Counter[str] = Counter()
        self._good_until = 0.0
        self._comparing_s = COMPARING_S
        self._is_reloading = False  # see `held_sources.is_reloading`
        self._has_skipped = False  # a call was taken since large variables were last compared

    def _context(self) -> Context:
        """Return the context in which values are pickled, also to compare them."""
        context = copy_context()
        context.run(shares_memmaps.set, self._share_memmaps)
        context.run(shared_objects.set, self.shared)
        return context

    def expire(self, *, resets: bool = False) -> None:
        """Compare the whole program at the next call; with `resets`, undo what calls have changed in it."""
        if resets and self._state.is_written:
            self._loads += 1
            if self._versions is not None:
                self._versions.reset()
        self._good_until = 0.0

    def forget(self) -> None:
        """Drop the definitions of earlier calls: workers cannot load one of them."""
        self._table = self._first
        self._program = None

    def check_skipped(self) -> None:
        """Report if calls that were taken without comparing large variables may have missed a change."""
        if self._has_skipped and self._context().run(self._state.is_large_changed):
            self._good_until = 0.0
            self._comparing_s = COMPARING_S
            finding = (
                "a global above 256 KiB has changed while calls were submitted or waited, so some may see "
                "another value than at their submit"
            )
            report(Difference(finding, "pass it as an argument"))
        self._has_skipped = False

    def _is_large_changed(self) -> bool:
        if self._comparing_s <= 0:
            self._has_skipped = True
            return False
        began_at = time.thread_time()
        is_changed = self._state.is_large_changed()
        self._comparing_s = COMPARING_S if is_changed else self._comparing_s - (time.thread_time() - began_at)
        return is_changed

    def prepare(
        self, values: Sequence[Any], keywords: Mapping[str, Any], series: Series | None = None
    ) -> tuple[Program, Pickled]:
        """Take a function with its arguments. Raises whatever pickling them raises."""
        if self._keep is None and len(self._table) < MAX_DEFINITIONS:
            with suppress(JobDefinitionError):  # perhaps because of an earlier call's function
                return self._context().run(self._prepare, values, keywords, dict(self._table), series)
        return self._context().run(self._prepare, values, keywords, dict(self._first), None)

    def prepare_group(self, items: Sequence[Any], series: Series) -> list[Pickled]:
        """Take further arguments for the last call of a series, which had one. They share its program.

        Return the calls of the first few items, perhaps of none. The next item needs `prepare`.
        """
        if series.program is not self._program:
            return []
        return self._context().run(self._writer.group, items, series.beginnings)

    def _prepare(
        self, values: Sequence[Any], keywords: Mapping[str, Any], table: Table, series: Series | None
    ) -> tuple[Program, Pickled]:
        call = self._writer.pickled(values, keywords, table, None if series is None else series.beginnings)
        if series is not None:
            series.last = call
        current = None if series is None else series.program
        if current is not None and current is self._program and list(table) == list(self._table):
            return current, call
        if self._state.is_assigned():  # also an equal value must replace what calls have made of the last
            self._loads += 1
        if self._program is None or not self._is_current(table):
            self.check_skipped()
            with Wait("studying the code"):
                self._program = self._pack(table)
        if series is not None:
            series.program = self._program
        return self._program, call if self._keep is None else self._keyed(call, (values, keywords))

    def _is_current(self, table: Table) -> bool:
        if self._loads != self._packed_loads or list(table) != list(self._table):
            return False
        if self._directory_of_calls() != self._packed_directory or self._state.is_small_changed():
            return False
        began_at = time.monotonic()
        if began_at < self._good_until:
            return not self._is_large_changed()
        if not self._state.is_rest_current() or self._state.is_large_changed():
            return False
        self._has_skipped = False
        self._postpone_comparison(began_at)
        return True

    def _directory_of_calls(self) -> str:
        """Return the directory that travels with the program; "" if nothing is shared.

        Asking the system releases the GIL, so the calls of a burst would leave in many small batches.
        """
        return "" if self._lazy_share.share is None else self._lazy_share.directory

    def _postpone_comparison(self, began_at: float) -> None:
        self._good_until = began_at + (time.monotonic() - began_at) / PACKING_SHARE

    def _pack(self, table: Table) -> Program:
        """Return the program with these definitions: the last one, if it packs the same."""
        began_at = time.monotonic()
        definitions = [value for _, value in table.values()]
        runner = call_mapper.Runner(definitions, self._initializer.pieces)
        if self.has_one_worker and runner.may_come_home:
            runner.has_one_worker = True
        if self.names_workers and runner.may_come_home:
            runner.names_workers = True
        if self.stands_in and runner.may_come_home:
            runner.is_unedited = True
        step = PlannedStep(mapper=runner, reader=Records(), backups=False, divisible=False, keep=self._keep)
        with self._lazy_share.submitting(), packed_captures() as captures:
            try:
                job = PlannedJob(steps={"calls": step}, name=str(self._loads))
                code, stream = self._code_of(job)
                if code.sources and _reloads(captures[-1].found):
                    self._is_reloading = True
                    code, stream = self._code_of(job)
            except JobDefinitionError as error:
                from mapreduce.extensions.calls.unsendable import why_unsendable

                if is_loading():  # not a failure to pickle
                    raise
                raise JobDefinitionError(why_unsendable(definitions, error.__context__ or error)) from None
        if not self.stands_in:
            refuse_losses(captures[-1])
        if not self.shared.is_on_trial:  # the stand-in's first call looks for these itself
            _report_shared_arrays(captures[-1])
        code = self._revised(code, captures[-1], definitions)
        self._table = table
        self._packed_loads = self._loads
        self._packed_directory = self._directory_of_calls()
        self._state = ProgramSnapshot(captures[-1], definitions)
        self._postpone_comparison(began_at)
        if self._program is not None and _is_same(code, self._program.code):
            return self._program
        with self._lazy_share.submitting():
            self.on_program(captures[-1])
        return Program(step, code, self._initializer, stream)

    def _revised(self, code: Code, capture: Capture, definitions: list[Any]) -> Code:
        revision = Revision(hash_seed=own_hash_seed() or 0)
        if self._versions is not None:
            return with_revision(code, self._versions.revised(revision, capture, definitions))
        needs_seed = revision.hash_seed and self._keep is None  # a kept result must not depend on it
        return with_revision(code, revision) if needs_seed else code

    def _code_of(self, job: PlannedJob) -> tuple[Code, ProgramStream | None]:
        streams: list[ProgramStream] = []  # packing also pickles on trial

        def add_stream() -> ProgramStream:
            streams.append(ProgramStream(self._large))
            return streams[-1]

        context = copy_context()
        context.run(is_guarding.set, True)
        context.run(held_sources.is_reloading.set, self._is_reloading)
        context.run(is_revised.set, self._versions is not None)
        if self.stores_globals:
            context.run(new_stream.set, add_stream)
        code = replace(context.run(pack, job), extra_modules=self.extra_modules)
        if not is_incomplete(code):
            return code, None
        return code, next(
            stream for stream in streams if stream.pickled and code.job.endswith(stream.pickled)
        )

    def _keyed(self, call: Pickled, content: object) -> Pickled:
        """Put a call behind a name that equal calls have in every run; their pickles may differ."""
        pieces = pickle.dumps(call.pieces)
        doubts = list[str]()
        digest = digest_of(content, doubts)
        if doubts:
            digest = digest_of(pieces)
        self._occurrences[digest] += 1  # equal calls may be meant to differ, by chance
        file = self._large.add(memoryview(pieces), f"{digest}-{self._occurrences[digest]}")
        return Pickled(file.digest, (*call.large, file))


def _is_same(code: Code, earlier: Code) -> bool:
    """Workers need not load a program again because the script has imported a further module."""
    return replace(code, sources=earlier.sources) == earlier and set(earlier.sources) <= set(code.sources)


def _reloads(found: Reach) -> bool:
    """Whether calls may use `importlib.reload`, which must find a module's file as it is now."""
    return "reload" in found.names and "importlib" in found.libraries


def _report_shared_arrays(capture: Capture) -> None:
    """A module's array may never be pickled. Only a file that is opened again is the same memory there."""
    shared = filter(is_shared_array, capture.module_objects)
    if any(getattr(array, "mode", "") != "r+" for array in shared):
        finding = "workers make their own copy of a module's array in shared memory"
        report(Difference(finding, "return values instead, or set its flags.writeable to False"))


# -- variable versions ----------------------------------------------------------------------------------
#
# Gives a version to each variable in the programs of a pool with an initializer.
#
# Workers keep the variables whose version stays (`mapreduce.packing.user_code.revised.updating`). A variable
# has changed if it holds another object, or if its pickle differs. Variables that share an object form a
# *group*, whose version changes with each of its members.
#
# Finding the groups takes several times as long as packing. So that waits until a later program has a changed
# variable that may share something.

_CLOUDPICKLE = "cloudpickle.cloudpickle"


class _Seen(NamedTuple):
    value: object
    digest: bytes
    version: int


class VariableVersions:
    """The versions of the variables in one pool's programs.

    Args:
        of_initializer: the definitions in its call, with itself first.
    """

    def __init__(self, of_initializer: Iterable[object]) -> None:
        self._pool = os.urandom(8).hex()
        self._of_initializer = list(of_initializer)
        self._seen: dict[str, _Seen] = {}
        self._outdating: set[str] = set()
        self._numbers = count()

    def reset(self) -> None:
        """Have workers take all variables again, except those of the initializer."""
        used = self._used_by_initializer()
        self._seen = {key: seen for key, seen in self._seen.items() if key in used}

    def revised(self, revision: Revision, capture: Capture, definitions: list[Any]) -> Revision:
        """Complete the revision of a program that has just been packed."""
        named = _named(definitions)
        values = dict(_by_value(capture.found))
        values |= {key_of(MAIN, name): definitions[index] for name, index in named.items()}
        values |= {key_of(*place): value for place, value in capture.globals.values.items()}
        plain_tables = capture.found.plain_tables
        contents = {key: _Content(value, is_plain=id(value) in plain_tables) for key, value in values.items()}
        changed = {key for key, content in contents.items() if self._has_changed(key, content)}
        number = next(self._numbers)
        if changed and number > 0:
            changed = _with_their_groups(changed, contents)
            self._outdating |= self._outdating_among({key: contents[key] for key in changed})
        versions = {key: number if key in changed else self._seen[key].version for key in sorted(contents)}
        self._seen = {key: _Seen(one.value, one.digest, versions[key]) for key, one in contents.items()}
        outdating = sorted(self._outdating & versions.keys())
        return revision._replace(pool=self._pool, versions=versions, outdating=outdating, named=named)

    def _has_changed(self, key: str, content: _Content) -> bool:
        seen = self._seen.get(key)
        return seen is None or seen.value is not content.value or seen.digest != content.digest

    def _outdating_among(self, changed: dict[str, _Content]) -> set[str]:
        """A number or text counts only if the initializer itself names it, not a method of what it makes."""
        code = getattr(self._of_initializer[0], "__code__", None) if self._of_initializer else None
        own_names = uses_of(code).names if isinstance(code, CodeType) else frozenset()
        used = self._used_by_initializer() & changed.keys()
        return {key for key in used if _name_in(key) in own_names or changed[key].objects}

    def _used_by_initializer(self) -> set[str]:
        found = reach(self._of_initializer)
        named = (key for key, _ in _by_value(found) if _name_in(key) in found.names)
        return {*named, *(key_of(*place) for place in found.places)}


def _name_in(key: str) -> str:
    return key.rpartition(":")[2].rpartition(".")[2]


def _named(definitions: list[Any]) -> dict[str, int]:
    """Return the index of each function that is a global of the script."""
    script_globals = vars(sys.modules[MAIN])
    named = {}
    for index, definition in enumerate(definitions):
        if callable(definition) and not isinstance(definition, type) and module_of(definition) == MAIN:
            name = getattr(definition, "__qualname__", "")
            if script_globals.get(name) is definition:
                named[name] = index
    return named


def _by_value(found: Reach) -> Iterator[tuple[str, object]]:
    """Yield the keys and values of the script's globals and class attributes that cloudpickle sends."""
    pickler = import_module(_CLOUDPICKLE)
    script_globals = vars(sys.modules[MAIN])
    for function in found.functions:
        if function.__globals__ is script_globals:
            names = (
                name for name in pickler._extract_code_globals(function.__code__) if name in script_globals
            )
            yield from ((key_of(MAIN, name), script_globals[name]) for name in names)
    for kind in found.classes:
        if owner := class_table.id_of(kind):
            for name, value in vars(kind).items():
                is_internal = name.startswith("_") and (name.endswith("_") or name == "_abc_impl")
                if not is_internal:
                    yield key_of(owner, name), value


class _ContentPickler(CallPickler):
    """Also enters the script's functions, since they travel with their state. Nothing opens its pickles.

    Attributes:
        functions: the ids of those that it has met.
    """

    def __init__(self, write: Callable[[bytes], None], table: Table) -> None:
        super().__init__(write, table)
        self.functions: set[int] = set()

    def reducer_override(self, value: Any) -> Any:
        if not _is_scripts_function(value):
            return super().reducer_override(value)
        self.functions.add(id(value))
        state = value.__defaults__, value.__kwdefaults__, vars(value) or None, closed_values(value) or None
        return int, (id(value.__code__),), state


class _Content:
    """What a variable holds at this moment.

    Attributes:
        functions: the ids of the script's functions in it.
    """

    def __init__(self, value: object, *, is_plain: bool) -> None:
        self.value = value
        self._is_plain = is_plain
        digest = xxh3_128()

        def write(data: bytes) -> None:
            with pickle.PickleBuffer(data).raw() as view:
                digest.update(view)

        table = Table()
        self.functions = self._pickler_after_dump(write, table).functions
        digest.update(repr(list(table)).encode())
        self.digest = digest.digest()

    @cached_property
    def objects(self) -> dict[int, object]:
        """By their ids, the objects in it whose copies would be other things."""
        held = [self.value, *_pickled_objects(self._pickler_after_dump(lambda _: None, Table()))]
        # A table has millions of objects of a few types.
        kinds = set(filter(_has_identity, set(map(type, held))))
        held = list(compress(held, map(kinds.__contains__, map(type, held))))
        objects = dict(zip(map(id, held), held, strict=True))
        for one in filter(callable, held):
            if is_named(one) and module_of(one) != MAIN:  # a worker imports it
                objects.pop(id(one), None)
        return objects

    def _pickler_after_dump(self, write: Callable[[bytes], None], table: Table) -> _ContentPickler:
        pickler = _ContentPickler(write, table)
        pickler.fast = self._is_plain  # see `mapreduce.packing.user_code.state.plain_tables`
        with suppress(Exception):  # what has been written so far is compared
            pickler.dump(self.value)
        return pickler


def _with_their_groups(changed: set[str], contents: dict[str, _Content]) -> set[str]:
    """Return the changed variables, and all that shared objects connect with them."""
    if changed == contents.keys():
        return changed
    holds_only_functions = all(contents[key].objects.keys() <= contents[key].functions for key in changed)
    functions = {function for key in changed for function in contents[key].functions}
    others = contents.keys() - changed
    if holds_only_functions and all(functions.isdisjoint(contents[key].functions) for key in others):
        return changed
    groups = _groups({key: content.objects for key, content in contents.items()})
    return {key for group in groups if group & changed for key in group}


def _pickled_objects(pickler: CallPickler) -> list[object]:
    """The copy of the memo makes a tuple for each, and collections in between would triple its time."""
    was_collecting = gc.isenabled()
    gc.disable()
    try:
        return list(map(itemgetter(1), pickler.memo.copy().values()))
    finally:
        if was_collecting:
            gc.enable()


def _is_scripts_function(value: object) -> bool:
    return type(value) is FunctionType and value.__module__ == MAIN


def _has_identity(kind: Any) -> bool:
    """An object that hashes by its value cannot change. A class or a logger exists once in a process."""
    is_unique = issubclass(kind, type | ModuleType | logging.Logger | NoneType)
    return kind.__hash__ in (None, object.__hash__) and not is_unique


def _groups(objects: dict[str, dict[int, object]]) -> Iterator[set[str]]:
    """Yield the sets of variables that shared objects connect."""
    holders: dict[int, str] = {}
    neighbours: defaultdict[str, set[str]] = defaultdict(set)
    for key, held in objects.items():
        for holder in set(map(holders.__getitem__, holders.keys() & held.keys())):
            neighbours[key].add(holder)
            neighbours[holder].add(key)
        holders.update(dict.fromkeys(held, key))
    left = set(objects)
    while left:
        group = [left.pop()]
        for key in group:  # it grows
            group += neighbours[key] & left
            left -= neighbours[key]
        yield set(group)
