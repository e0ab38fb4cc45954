"""Tells whether a computed global still has the value that importing its module gives it.

The source cannot tell, so a new process imports the module and returns a digest of the value. That happens
once for each global and import of the module, and again when a variable, the working directory or a file that
the import has read is another. If this process has another value, a second import decides why:

=========================  ==========================================================================
the two imports agree      the program has changed the value
they differ                it depends on the process, as the time does
=========================  ==========================================================================

Such a value is *drawn*. Jobs send it, so that all workers share it (`changed_globals`). A generator may stay
each worker's own.

A worker whose imports fail with the script's arguments repeats them without
(`mapreduce.tasks.child.child_state`). So a value that depends on the arguments counts as changed too.

The import protects the user's files (`mapreduce.packing.user_code.repeated_imports`).

A later run of the program may reuse the answer (`mapreduce.packing.user_code.state.probing.import_cache`).

The answer of the new process is JSON, never a pickle: user code has run there.

Shell: starts a process, and imports user code in it.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable, Collection, Mapping
from typing import Any

from mapreduce.packing.user_code import held_sources
from mapreduce.packing.user_code.inherited.script_setup import present_setup
from mapreduce.packing.user_code.state.generators import is_generator
from mapreduce.packing.user_code.state.module_sources import source_of
from mapreduce.packing.user_code.state.probing.import_cache import (
    Answer,
    cached_answer,
    entry_for,
    store_answer,
)
from mapreduce.packing.user_code.state.probing.import_inputs import READ
from mapreduce.packing.user_code.state.probing.marks import ValueSnapshot
from mapreduce.packing.user_code.state.reach import GlobalName
from mapreduce.packing.user_code.state.shared_memory import is_guarding
from mapreduce.system.changes.stamps import stamp_of
from mapreduce.system.difference_rule import Difference, report_prevented
from mapreduce.system.our_files import OUR_ROOT

IMPORT_LIMIT_S = 120.0
_MATCHES_NO_VALUE = "depends on the arguments"
_BOOT = (
    f"import sys; sys.path.append({OUR_ROOT!r}); from {__package__}.probing.import_probe import main; main()"
)

_latest: dict[GlobalName, tuple[str, str]] = {}  # the hash of its pickle, and its digest
_asked: set[str] = set()  # modules
_argument_readers: set[str] = set()  # modules
_read: set[str] = set()  # by their imports
_surroundings: list[object] = []


def forget_outdated() -> None:
    """Forget what imports have given, if they may now give something else."""
    if _surroundings != _present_surroundings():
        for module in _asked.intersection(sys.modules):
            source_of(module).digests.clear()
        _surroundings[:] = _present_surroundings()


def _present_surroundings() -> list[object]:
    return [
        dict(os.environ),
        list(sys.argv),
        stamp_of(os.curdir).inode,
        {path: stamp_of(path) for path in _read},
    ]


def changed_since_import(
    values: Mapping[GlobalName, Any],
    plain_tables: Collection[int],
    job_file: str | None,
    warn: Callable[[GlobalName, str], None],
) -> list[GlobalName]:
    """Return the globals whose values here are not those that an import gives.

    Args:
        plain_tables: The values with these ids are known to be plain tables.
        job_file: Workers load this file first, if there is one.
        warn: It gets each global whose value cannot be judged, and the reason.
    """
    here = {
        place: ValueSnapshot(value, _latest.get(place), is_table=id(value) in plain_tables)
        for place, value in values.items()
    }
    new = [(module, name) for module, name in values if name not in source_of(module).digests]
    first, unsteady = _after_import({place: here[place] for place in new}, job_file)
    differing = {place for place in first if not here[place].matches(first[place])}
    _asked.update(module for module, _ in new)
    _surroundings[:] = _present_surroundings()
    for place in new:
        digest = first.get(place)
        if digest is None:
            warn(place, "cannot be compared with its value after an import, so workers may have another")
        elif place in unsteady:
            if not is_generator(values[place]):
                source_of(place[0]).drawn.add(place[1])
                if is_guarding.get():  # as in a standard pool that spawns them
                    warn(place, "gets another value at each import, so each worker has its own")
            digest = None
        if digest is None or place not in differing:
            digest = here[place].baseline()
        source_of(place[0]).digests[place[1]] = digest
    _mark_dependent_on_arguments({place: here[place] for place in first if place not in differing}, job_file)
    changed = [place for place in values if not here[place].matches(source_of(place[0]).digests[place[1]])]
    _latest.update((place, snapshot.known()) for place, snapshot in here.items())
    return changed


def _mark_dependent_on_arguments(unchanged: Mapping[GlobalName, ValueSnapshot], job_file: str | None) -> None:
    """Let those values travel from now on that an import without the script's arguments does not give."""
    places = [(module, name) for module, name in unchanged if module in _argument_readers]
    if not places:
        return
    hashes = [unchanged[place].pickle_hash for place in places]
    answer = _ask_new_process([*_question(places, job_file), hashes, sys.argv[:1]])
    if answer is None:  # a worker's second try fails too
        return
    for (module, name), mark in zip(places, answer.marks, strict=True):
        if mark and not unchanged[module, name].matches(mark):
            source_of(module).digests[name] = _MATCHES_NO_VALUE


def _after_import(
    here: Mapping[GlobalName, ValueSnapshot], job_file: str | None
) -> tuple[dict[GlobalName, str], set[GlobalName]]:
    """Return the marks that an import gives, where it succeeds, and the globals where two imports differ."""
    if not here:
        return {}, set()
    entry = entry_for(_question(here, job_file))
    runs_files = not _edited_sources()  # an entry describes the files
    answer = cached_answer(entry) if runs_files else None
    unsteady: set[GlobalName] = set()
    if answer is None or _doubts(answer, here):
        answer = _import_anew(here, job_file)
        if answer is None:
            return {}, set()
        answer, unsteady = _checked_by_second_import(answer, here, job_file)
        is_lasting = answer.is_repeatable and all(answer.marks) and not _doubts(answer, here)
        if is_lasting and runs_files and not _edited_sources():
            store_answer(entry, answer)
    _read.update(path for use, path, _ in answer.inputs if use == READ and os.path.isfile(path))
    return {place: mark for place, mark in zip(here, answer.marks, strict=True) if mark}, unsteady


def _doubts(answer: Answer, here: Mapping[GlobalName, ValueSnapshot]) -> dict[GlobalName, int]:
    """Return the globals, with their indexes, where a single import has given another value than is here."""
    return {
        place: index
        for index, (place, mark) in enumerate(zip(here, answer.marks, strict=True))
        if mark and index not in answer.steady and not here[place].matches(mark)
    }


def _checked_by_second_import(
    first: Answer, here: Mapping[GlobalName, ValueSnapshot], job_file: str | None
) -> tuple[Answer, set[GlobalName]]:
    """Return an answer with its `steady` marks, and the globals that get another value at each import."""
    doubts = _doubts(first, here)
    second = _import_anew({place: here[place] for place in doubts}, job_file) if doubts else None
    if second is None:
        return first, set()
    steady = []
    unsteady = set()
    for (place, index), mark in zip(doubts.items(), second.marks, strict=True):
        if mark == first.marks[index]:
            steady.append(index)
        elif mark:
            unsteady.add(place)
    return first._replace(steady=steady), unsteady


def _question(places: Collection[GlobalName], job_file: str | None) -> list[object]:
    return [list(map(str, sys.path)), job_file, list(places)]


def _import_anew(here: Mapping[GlobalName, ValueSnapshot], job_file: str | None) -> Answer | None:
    hashes = [snapshot.pickle_hash for snapshot in here.values()]
    setup = present_setup()
    argv = setup.argv if setup is not None else ["-c"]  # as workers have it
    answer = _ask_new_process([*_question(here, job_file), hashes, argv])
    if answer is not None and answer.reads_arguments and len(argv) > 1:
        _argument_readers.update(module for module, _ in here)
    return answer


def _edited_sources() -> list[tuple[str, str, str]]:
    edited = filter(held_sources.Source.is_edited, held_sources.held().values())
    return [(module, path, content.decode("latin-1")) for module, path, content in edited]


def _ask_new_process(request: list[object]) -> Answer | None:
    import subprocess

    from mapreduce.system.secret_settings import without_secrets

    flags = "-PB" if sys.dont_write_bytecode else "-P"
    try:
        done = subprocess.run(
            [sys.executable, flags, "-c", _BOOT],
            input=json.dumps([*request, _edited_sources()]).encode(),
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            env=without_secrets(os.environ),
            timeout=IMPORT_LIMIT_S,
            check=False,
        )
        answer = Answer(*json.loads(done.stdout))
    except (OSError, TypeError, ValueError, subprocess.TimeoutExpired):
        return None
    for finding in answer.findings:
        report_prevented(Difference(finding))
    return answer
