"""Decides whose time a sampled stack is: the user's, or which part of the engine's.

The innermost frame that is the user's, or belongs to a known part of the engine, decides.  So a library is
charged to whoever called it, and a mapper that pulls its records is not charged for reading them.

Shell: knows where our files and Python's are.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from functools import lru_cache

from mapreduce.reports.traces.stack_readers import CodeLocation
from mapreduce.reports.traces.stack_times import Frame, Stack
from mapreduce.system.our_files import MAPREDUCE_FOLDER

MAX_NAME_CHARS = 200
OUTER_FRAMES = 8
INNER_FRAMES = 20
LIBRARY_FRAMES = 10
GAP: Frame = ("", 0, "…", False)

_OWN = "own"
_INSTALLED = "installed"
_LIBRARY = "library"
_ENGINE = "engine"
_STANDARD_LIBRARY = os.path.dirname(os.__file__) + os.sep
_PARTS = {
    "examples/": _OWN,
    "records/readers/": "reading",
    "records/inputs/": "reading",
    "packing/specs/given_records": "reading",
    "records/columns/table_reading": "reading",
    "records/columns/text_to_tables": "reading",
    "tasks/attempts/attempt_input": "reading",
    "records/shuffle/": "shuffle",
    "records/columns/shuffle": "shuffle",
    "records/outputs/": "writing",
    "steps/": "user",
    "extensions/streaming/": "user",
    "extensions/mrjobs/": "user",
    "interfaces/datasets/": "user",
    "extensions/calls/": "other",
    "tasks/": "other",
    "records/values/keeping": "other",
    "instances": "other",
}
# Where the engine calls installed packages of its own choice. Elsewhere such a package is the job's code.
_CALL_LIBRARIES = ("reading", "writing")
_OUR_LIBRARIES = ("msgpack", "pyarrow", "cloudpickle", "lz4", "zstandard")
_COMPREHENSIONS = ("<listcomp>", "<setcomp>", "<dictcomp>", "<genexpr>")
_RUN_A_TASK = ("run_order", "BatchWatch.run")
_WAITS_FOR_COPIES = "Parallel._wait"


def stack_of(places: Sequence[CodeLocation]) -> Stack | None:
    """Return what a profile keeps of a stack, given innermost first; None if copies count its time."""
    part = ""
    frames: list[Frame] = []
    is_installed = False  # the frame further in
    for file, line, function in places:
        kind = _kind_of(file)
        if kind in (_OWN, _INSTALLED, _LIBRARY):
            name = _without_comprehensions(function)[-MAX_NAME_CHARS:]
            frames.append((file[-MAX_NAME_CHARS:], line, name, kind == _OWN))
            part = part or ("user" if kind == _OWN else "")
        elif function == _WAITS_FOR_COPIES:
            return None
        elif function in _RUN_A_TASK:  # with --inline, the user's script is further out
            break
        elif not part and kind != _ENGINE:
            if is_installed and kind not in _CALL_LIBRARIES:
                frames[-1] = (*frames[-1][:3], True)
                part = "user"
            elif kind != "other":
                return kind, ()
            else:
                frames.clear()
        is_installed = kind == _INSTALLED
    return ("user", _shortened(frames[::-1])) if part else ("other", ())


def _without_comprehensions(function: str) -> str:
    """A comprehension is part of its function's line."""
    if function.endswith(_COMPREHENSIONS) and "." in function:
        return _without_comprehensions(function.rpartition(".")[0].removesuffix(".<locals>"))
    return function


def _shortened(frames: list[Frame]) -> tuple[Frame, ...]:
    """Begin at the user's outermost frame, show a recursion as its innermost call, and bound the depth."""
    frames = [
        frame
        for frame, inner in zip(frames, [*frames[1:], GAP], strict=True)
        if (frame[0], frame[2]) != (inner[0], inner[2]) or frame[3] != inner[3]
    ]
    own = [index for index, frame in enumerate(frames) if frame[3]]
    callers = frames[own[0] : own[-1] + 1]
    library = frames[own[-1] + 1 :]
    if len(callers) > OUTER_FRAMES + INNER_FRAMES:
        callers[OUTER_FRAMES:-INNER_FRAMES] = [GAP]
    return (*callers, *library[:LIBRARY_FRAMES])


@lru_cache(maxsize=4_096)
def _kind_of(file: str) -> str:
    if file.startswith(MAPREDUCE_FOLDER):
        inside = file[len(MAPREDUCE_FOLDER) :]
        return next((part for prefix, part in _PARTS.items() if inside.startswith(prefix)), _ENGINE)
    for folder in ("/site-packages/", "/dist-packages/"):
        if folder in file:
            return _LIBRARY if file.rpartition(folder)[2].startswith(_OUR_LIBRARIES) else _INSTALLED
    # From 3.13 on, CPython puts a frame whose file is "__init__" below the call of a constructor.
    is_pythons = file.startswith((_STANDARD_LIBRARY, "<frozen", "<shim")) or file == "__init__"
    return _LIBRARY if is_pythons else _OWN
