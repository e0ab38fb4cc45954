"""Finds the globals that a program has changed in its own modules, which travel with its jobs.

Functions of `__main__` travel with the values of their globals. Those of other modules travel by name, and
each worker imports the module again, so it would not see what a loop has assigned since.

Sending all globals would replace what a module computes for its machine. So a global, or what a class or a
function of the module holds, is sent only if the job reaches it (`mapreduce.packing.user_code.state.reach`)
and the program has changed it, also in place:

=================================================  ========================================================
it holds a lock or the like, and a pool shares it  changed, since an import would make another
it holds data, and a function declares it          changed
`global`
the module gives it one constant, such as `{}`     changed once it has had another value
it is what a `def`, `class` or `import` made       unchanged; `from module import name` is judged there
it holds no data, and the job assigns it itself    not sent, unless the program does too: a model that
                                                   each worker loads
anything else                                      compared with a new import
                                                   (`mapreduce.packing.user_code.state.imported_values`)
=================================================  ========================================================

A changed value that cannot be sent is a *loss* if the program has set it, and the job is refused. Otherwise
it may merely have been used, as a client is. That is a *problem*, of which the user is warned. Three cases
are special:

- *Old constants never meet new code.* Workers import a module's file as it is now. If that was edited, a
  difference says nothing, so only what was known to be the program's change is sent.
- What the functions of a `Job` write themselves, such as a set of seen keys, is sent only if the program
  has set it too: a test that has called them must not change the job's answer. A dataset's functions continue
  from the program's state.
- Of a job file that was just loaded, only constants are looked at. That costs most jobs no second import.

Shell: looks at the modules of this process, and sets their globals.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Container, Mapping, Sized
from contextvars import ContextVar
from enum import Enum
from threading import local
from typing import Any, NamedTuple

from mapreduce.errors import BadValue
from mapreduce.packing.user_code.by_reference import packed_value
from mapreduce.packing.user_code.state.bytecode import uses_of
from mapreduce.packing.user_code.state.definitions import is_imported, is_own, module_of
from mapreduce.packing.user_code.state.module_sources import is_edited, source_of
from mapreduce.packing.user_code.state.reach import GlobalName, Reach, reach
from mapreduce.packing.user_code.state.script_code import replaced_by_program, script_scopes, set_by_program
from mapreduce.packing.user_code.state.shared_memory import shared_objects
from mapreduce.packing.user_code.state.variables import differs_from_source, variables_in
from mapreduce.packing.user_code.trial_pickles import MAX_OBJECT_BYTES, is_small_and_public
from mapreduce.planned import PlannedJob

_CLEANING = frozenset({"cleanup", "close", "register", "remove", "rmdir", "rmtree", "unlink"})
_LISTING = ("glob", "iglob", "iterdir", "listdir", "rglob", "scandir", "walk")
_PASS_IT = "if they need this program's value, pass it as an argument"
_SET_IT_UP = "set it up in a module that your functions import, or in an initializer"


class Globals(NamedTuple):
    """The values to send, and a message for each one that workers may lack, or surely lack."""

    values: dict[GlobalName, object]
    problems: list[str]
    losses: list[str]


def changed_globals(
    found: Reach,
    *,
    file: str | None = None,
    is_new: bool = False,
    job: PlannedJob | None = None,
    with_drawn: bool = False,
) -> Globals:
    """Return the changed globals among what a walk has found.

    Args:
        file: Workers load this job file, if there is one.
        is_new: The job has just been loaded from its file or module.
        job: If it is given, the globals that its functions write are not sent.
        with_drawn: What gets another value at each import is sent too. No fingerprint counts it as a change.

    Raises:
        Exception: a value cannot be examined; its class may raise anything.
    """
    if not found.modules:
        return Globals({}, [], [])
    edited = [] if is_new else list(filter(is_edited, found.modules))
    problems = [
        f"{module} has been edited since this program imported it: workers run the file as it is now, "
        f"and may not see what the program has assigned there; call importlib.reload({module}), or start "
        "again"
        for module in edited
    ]
    sent: dict[GlobalName, Any] = {}
    doubtful: dict[GlobalName, Any] = {}
    changed = {}
    objects = shared_objects.get()
    for place, value in variables_in(found, is_new=is_new):
        if objects is not None and objects.is_within(value):
            changed[place] = value
            continue
        if is_new:
            verdict = _verdict_after_load(found, place, value, job)
        else:
            verdict = _verdict(found, place, value, job, is_file_edited=place[0] in edited)
        if verdict is _Verdict.SEND:
            sent[place] = value
        elif verdict is _Verdict.COMPARE:
            doubtful[place] = value
    differing = _differing(found, doubtful, file, problems)
    assigned = set_by_program(found) if differing else set()
    meant = {place for place in differing if (place[0], place[1].partition(".")[0]) in assigned}
    for place in differing:
        if job is not None and found.writes(doubtful[place], place) and place not in meant:
            reason = "was changed, but the job writes to it too, so workers begin as after an import"
            problems.append(_problem(place, reason))
        else:
            changed[place] = doubtful[place]
    drawn = {place: value for place, value in doubtful.items() if place[1] in source_of(place[0]).drawn}
    for place, value in drawn.items() if with_drawn else ():
        if _names_temporary_file(value):
            if _is_used_by_program(place[1].rpartition(".")[2], found):
                changed[place] = value
                meant.add(place)
            elif not found.names.isdisjoint(_LISTING):  # else it is scratch space, which must not be shared
                problems.append(
                    _problem(place, "gets another value at each import, so each worker has its own")
                )
        elif _is_shared(value):
            changed[place] = value
    checked = sendable(changed, meant)
    return checked._replace(values=sent | checked.values, problems=problems + checked.problems)


def _names_temporary_file(value: Any) -> bool:
    from mapreduce.system.path_texts import Spelling, paths_in
    from mapreduce.system.sharing.share_advice import temporary_folders

    folders = tuple(os.path.join(folder, "") for folder in temporary_folders())
    held = value.name if module_of(type(value)) == "tempfile" else value
    paths = paths_in([held], Spelling(is_own=is_own))
    return any(path.startswith(folders) and os.path.exists(path) for path in paths)


def _is_used_by_program(name: str, found: Reach) -> bool:
    """Whether the program does more with a global than clean it up."""
    from dis import get_instructions

    from mapreduce.packing.user_code.state.data_flow import data_flow_of

    for code, _ in script_scopes(found):
        if name in uses_of(code).names:
            loads = [one for one in get_instructions(code) if one.argval == name and "LOAD" in one.opname]
            cleanings = [
                call for call in data_flow_of(code).calls if _CLEANING.intersection(call.callee[-1:])
            ]
            if len(loads) > sum(
                name in path for call in cleanings for path in (call.callee, *call.arguments)
            ):
                return True
    return False


def _is_shared(drawn: object) -> bool:
    """A library's object that cannot travel is a client or the like, which belongs to its process."""
    return _is_data(drawn) or is_own(module_of(type(drawn))) or is_small_and_public(drawn)


def sendable(changed: Mapping[GlobalName, object], meant: Container[GlobalName]) -> Globals:
    """Return those of some changed values that can be sent. The program itself has set the `meant` ones."""
    result = Globals({}, [], [])
    for place, value in changed.items():
        is_meant = place in meant or isinstance(value, ContextVar)
        reason = _why_not_sent(place, value, is_meant=is_meant)
        finding = f"was changed, but workers do not see that: {reason}"
        if not reason:
            result.values[place] = value
        elif is_meant:
            result.losses.append(_problem(place, finding, _SET_IT_UP))
        else:
            result.problems.append(_problem(place, finding, f"a mere use does no harm; else {_SET_IT_UP}"))
    return result


class _Verdict(Enum):
    LEAVE = "workers use their own value"
    SEND = "workers get the program's value"
    COMPARE = "a new import has to tell whether the program has changed it"


def _verdict(
    found: Reach, place: GlobalName, value: object, job: PlannedJob | None, *, is_file_edited: bool
) -> _Verdict:
    module, name = place
    differs = differs_from_source(module, name, value)
    may_differ = differs is not False  # None: the source does not tell
    is_declared = name in source_of(module).bindings.declared and not is_file_edited
    if found.writes(value, place):
        is_loaded_lazily = (is_declared or isinstance(value, local)) and not _is_data(value)
        if is_loaded_lazily and place not in replaced_by_program(found):
            return _Verdict.LEAVE
        if job is not None:
            return _Verdict.COMPARE if may_differ and _may_hold_state(job, place, value) else _Verdict.LEAVE
    if (differs or is_declared) and _is_data(value):
        return _Verdict.SEND
    return _Verdict.COMPARE if may_differ or is_declared else _Verdict.LEAVE


def _verdict_after_load(found: Reach, place: GlobalName, value: object, job: PlannedJob | None) -> _Verdict:
    """Judge a variable of a job that was just loaded: its own import may have replaced a constant."""
    differs = differs_from_source(*place, value)
    is_written_by_job = job is not None and found.writes(value, place)
    return _Verdict.COMPARE if differs and not is_written_by_job else _Verdict.LEAVE


def _may_hold_state(job: PlannedJob, place: GlobalName, value: Any) -> bool:
    """Whether tasks may depend on the contents of a value: it is not empty, and nothing resets it."""
    if job.fresh or (isinstance(value, Sized) and len(value) == 0):
        return False
    hooks = [step.setup for step in job.steps.values()]
    is_cleared = any(getattr(hook, "__self__", None) is value for hook in hooks)
    return not is_cleared and not reach(hooks).writes(value, place)


def _differing(
    found: Reach, values: dict[GlobalName, Any], file: str | None, problems: list[str]
) -> list[GlobalName]:
    """Return the globals that have had another value than a new import gives them; add to `problems`."""
    if not values:
        return []
    from mapreduce.packing.user_code.state.imported_values import changed_since_import, forget_outdated

    def note(place: GlobalName, reason: str) -> None:
        problems.append(_problem(place, reason))

    forget_outdated()
    # Once changed, always sent: a warm worker may hold the other value.
    unsure = {place: value for place, value in values.items() if not _is_known_as_changed(place)}
    never_compared = {(module, name) for module, name in unsure if name not in source_of(module).digests}
    # A value may be computed from any module, so one edit makes a new import useless for all.
    edited = ""
    if never_compared:
        own_modules = filter(is_imported, list(sys.modules))
        edited = next(filter(is_edited, own_modules), "")
    asked = {place: value for place, value in unsure.items() if not (edited and place in never_compared)}
    for place in unsure:
        if place not in asked and not is_edited(place[0]):
            note(place, f"may differ in workers, as {edited} has been edited since its import")
    for module, name in changed_since_import(asked, found.plain_tables, file, note):
        source_of(module).changed.add(name)
    return sorted(filter(_is_known_as_changed, values))


def _is_known_as_changed(place: GlobalName) -> bool:
    module, name = place
    return name in source_of(module).changed


def _is_data(value: Any) -> bool:
    from mapreduce.records.values.keeping import keep

    try:
        keep(value)
    except (BadValue, RecursionError):
        return False
    return True


def _why_not_sent(place: GlobalName, value: Any, *, is_meant: bool) -> str:
    """Return "" if the value can be sent."""
    if callable(value) and (module_of(value), getattr(value, "__qualname__", "")) == place:
        return "it has the name of what it replaces"
    try:
        is_small = _is_data(value) or len(packed_value(value)) <= MAX_OBJECT_BYTES
    except Exception as error:  # whatever the object's own code raises
        return str(error) or type(error).__name__
    return "" if is_small or is_meant else f"it is larger than {MAX_OBJECT_BYTES >> 20} MiB"


def _problem(place: GlobalName, reason: str, remedy: str = _PASS_IT) -> str:
    name, _, inside = ".".join(place).partition(".__")
    what = f"a variable or default of {name}" if inside else name
    return f"{what} {reason}; {remedy}"
