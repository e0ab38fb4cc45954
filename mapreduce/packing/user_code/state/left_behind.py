"""Says what a job's workers will lack. Nothing here changes what is sent.

A *loss* is what the user's own code has plainly set. It refuses the job. A guess gets a warning.
Both must be true and name a remedy that works. So a statement of the program is named only if it may have
run, concerns a library that the job uses, and is not repeated by the workers.

Shell: looks at the modules and frames of this process.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from inspect import getattr_static, ismodule
from types import CodeType, FrameType, FunctionType

from mapreduce.errors import JobDefinitionError
from mapreduce.packing.user_code.code import MAIN
from mapreduce.packing.user_code.state.bytecode import (
    ASSIGNS,
    CALLS,
    FILLS,
    SETTER,
    calls_globals,
    changes_of,
    nested,
    uses_of,
)
from mapreduce.packing.user_code.state.capture import Capture
from mapreduce.packing.user_code.state.definitions import is_imported
from mapreduce.packing.user_code.state.executed_lines import executed_lines, last_line_of
from mapreduce.packing.user_code.state.library_changes import Change
from mapreduce.packing.user_code.state.reach import Reach, is_container
from mapreduce.packing.user_code.state.script_code import (
    notebook_cells,
    running_frames,
    script_scopes,
    sources_of_job,
    top_level_of,
)
from mapreduce.packing.user_code.whose_code import is_users_module, names_of
from mapreduce.system.difference_rule import has_stand_in

# Setters that choose how a process works or displays, not what it computes.
_HARMLESS_SETTER = (
    r"seed|thread|cpu_count|memory|start_method|sharing_strategy|verbos|printoptions|progress"
    r"|_log(ger|ging|_|$)|^set_lock$|^tzset$"
)
# These settings travel. On a ring the directory needs `share`, and else tasks notice the files they miss.
_TRAVELLING = ("chdir", "field_size_limit", "filterwarnings", "register_dialect", "simplefilter")
_OF_THE_PROCESS = ("asyncio", "faulthandler", "gc", "threading")
_DISPLAY_SETTERS = {
    "matplotlib": ("use", "switch_backend"),
    "pandarallel": ("pandarallel.initialize", "initialize"),
    "polars": ("Config.set_tbl_", "Config.set_fmt_", "Config.set_ascii_"),
}
_READS_LOCALE = frozenset({"calendar", "locale", "_locale", "strftime", "strptime"})
_FORMAT_BY_LOCALE = r"^[\d.<>]*n$|:[\d.<>]*n}|%[aAbBcpxX]"


class LostSetting(JobDefinitionError):
    """Workers would lack what the program has set."""


def refuse_losses(capture: Capture) -> None:
    """Raise `LostSetting` for the losses of a captured job, if it has any."""
    losses = list(capture.globals.losses)
    with suppress(Exception):  # as in `warnings_of`
        losses += _lost_changes(capture, _plain_changes(capture))
    if losses:
        raise LostSetting("\n".join(dict.fromkeys(losses)))


def _plain_changes(capture: Capture) -> Iterator[Change]:
    own = (change for change in capture.library_changes if is_users_module(change.scope.module))
    return filter(_is_plain, own)


def warnings_of(capture: Capture) -> Iterator[str]:
    """Yield the warnings for a captured job."""
    yield from capture.globals.problems
    yield from capture.globals.losses
    for problem in capture.settings.problems:
        yield f"{problem}, so workers have its defaults: configure it {_remedy()}"
    if capture.found.doubts:
        doubt = capture.found.doubts[0].lstrip(": ")
        yield f"{doubt}; workers may not see the changed globals that it leads to"
    with suppress(Exception):  # any object may have a class that raises, and a warning must not stop a job
        yield from _lost_changes(capture, capture.library_changes)


def unsent_state(capture: Capture) -> Iterator[str]:
    """Yield the warnings of state that stays behind, as far as the user's own code has set it."""
    yield from _unnamed_globals(capture.found)
    yield from capture.globals.problems
    yield from capture.globals.losses
    with suppress(Exception):  # as in `warnings_of`
        own = (change for change in capture.library_changes if is_users_module(change.scope.module))
        yield from _lost_changes(capture, own)


def unsent_state_before(capture: Capture, running: Mapping[CodeType, int]) -> Iterator[str]:
    """Yield the globals that stay behind, and the losses that precede a result of `running_lines`."""
    yield from capture.globals.problems
    yield from capture.globals.losses
    with suppress(Exception):  # as in `warnings_of`
        yield from _lost_changes(capture, _plain_changes(capture), running)


def _is_plain(change: Change) -> bool:
    """Whether the spelling of a statement shows that it changes something."""
    return change.how != CALLS or bool(SETTER.fullmatch(change.path[-1]))


def _remedy() -> str:
    if has_stand_in():
        return "in the pool's initializer, or in a module that its function imports"
    return "in a module that the job imports, or in a function given as session(initializer=…)"


def _unnamed_globals(found: Reach) -> Iterator[str]:
    """A standard pool has them all, unlike our workers (`mapreduce.packing.user_code.unnamed_globals`)."""
    for function in found.functions:
        if function.__globals__.get("__name__") == MAIN and calls_globals(function):
            yield f"{function.__qualname__} calls globals(): use a dict of your own, or move it into a module"


def _lost_changes(
    capture: Capture, changes: Iterable[Change], running: Mapping[CodeType, int] | None = None
) -> Iterator[str]:
    lost = [change for change in changes if _is_lost(change, capture)]
    if not lost:
        return
    run_by_workers = _run_at_import(capture.found)
    last_lines = _last_lines(capture.found, running_lines() if running is None else running)
    for change in lost:
        code = change.scope.code
        module = change.scope.module
        action = f"{'changes' if change.how == FILLS else change.how} {change.target}"
        if not is_users_module(module):
            yield f"the program's import of {module} {action}, but workers do not: import it {_remedy()}"
        elif code not in run_by_workers and change.line <= last_lines.get(code, 0):
            where = f"{os.path.basename(code.co_filename)}:{change.line}"
            yield f"{where} {action}, but workers do not: do that {_remedy()}"


def _run_at_import(found: Reach) -> set[CodeType]:
    """Return the code that workers may run while they import the job's own modules."""
    modules = filter(is_imported, sources_of_job(found).read)
    top_levels = filter(None, map(top_level_of, modules))
    # A function that is sending the job is the program, although `if __name__ == "__main__":` names it.
    running = {frame.f_code for frame in running_frames() if frame.f_code.co_name != "<module>"}
    codes = (part for code in top_levels for part in nested(code) if part not in running)
    return set(executed_lines(codes, {}).last_lines)


def running_lines() -> dict[CodeType, int]:
    """Return how far each running piece of the program may have come."""
    cells = notebook_cells()
    running: dict[CodeType, int] = {}
    for frame in running_frames():
        code = cells[-1] if cells and _is_of_cell(frame) else frame.f_code
        running[code] = max(running.get(code, 0), last_line_of(frame))
    return running


def _last_lines(found: Reach, running: Mapping[CodeType, int]) -> dict[CodeType, int]:
    """Return how far each piece of the program may have run."""
    codes = {scope.code for scope in script_scopes(found)}
    cells = notebook_cells()
    statements = {frame.f_code for frame in running_frames() if _is_of_cell(frame)}
    if cells and statements:  # IPython compiles each statement of the cell by itself
        codes = codes - statements | {cells[-1]}
    return executed_lines(codes, running).last_lines


def _is_of_cell(frame: FrameType) -> bool:
    return frame.f_code.co_name == "<module>" and frame.f_globals is names_of(MAIN)


def _is_lost(change: Change, capture: Capture) -> bool:
    """Whether a statement makes a change that neither travels nor is made by the job too."""
    found = capture.found
    if change.is_of_settings or change.package == "warnings":
        return False
    if change.how == ASSIGNS:
        return change.place not in capture.library_globals and callable(change.value)
    if change.how == FILLS:
        target = _target_of(change)
        is_state = is_container(target) or not (callable(target) or ismodule(target))
        return is_state and not found.writes(target)
    is_its_main = change.scope.module == MAIN and change.scope.namespace.get("__package__") == change.package
    if is_its_main and not is_users_module(change.package):
        return False  # `python -m LIBRARY` only starts the library, which sets its workers up itself
    job_calls_it_too = change.path[-1] in found.names or _is_given(_target_of(change), found)
    return change.how == CALLS and not job_calls_it_too and _is_setter(change) and _affects(change, found)


def _is_given(function: object, found: Reach) -> bool:
    """Whether the job holds a library's function itself, as it does an initializer."""
    return any(one is function for one in found.library_functions)


def _affects(call: Change, found: Reach) -> bool:
    """Whether a setter may change the job's results."""
    if call.package == "locale":
        names_locale = not _READS_LOCALE.isdisjoint(found.libraries | found.names)
        return _has_custom_locale() and (
            names_locale or any(map(re.compile(_FORMAT_BY_LOCALE).search, found.texts))
        )
    sets_display = ".".join(call.path).startswith(_DISPLAY_SETTERS.get(call.package, ()))
    return (
        call.package not in _OF_THE_PROCESS
        and call.path[-1] not in _TRAVELLING
        and not sets_display
        and not re.search(_HARMLESS_SETTER, call.path[-1])
    )


def _has_custom_locale() -> bool:
    """Whether this process formats or sorts otherwise than a new one."""
    import locale

    categories = locale.LC_COLLATE, locale.LC_MONETARY, locale.LC_NUMERIC, locale.LC_TIME
    return any(locale.setlocale(category).partition(".")[0] not in ("C", "POSIX") for category in categories)


def _is_setter(call: Change) -> bool:
    """Whether a function is named as a setter, or writes its globals, its closure or its object."""
    if SETTER.fullmatch(call.path[-1]):
        return True
    target = _target_of(call)
    function = getattr(target, "__func__", target)
    if call.package in sys.stdlib_module_names or not isinstance(function, FunctionType):
        return False
    code = function.__code__
    for path in uses_of(code).written:
        # `os.remove(…)` only looks like a change of a container.
        if len(path) > 1 or not ismodule(function.__globals__.get(path[0])):
            return True
    lasting = set(code.co_freevars)
    is_method = function is not target or not callable(call.value)
    if is_method:
        lasting.update(code.co_varnames[:1])
    return any(how != CALLS and path[0] in lasting for how, path in changes_of(code))


def _target_of(change: Change) -> object:
    """Follow the path of a change as far as that is possible without running code."""
    target = change.value
    for name in change.path[1:]:
        target = getattr_static(target, name, target)
    return target
