"""Finds the exit code of a script that has ended at a line such as `sys.exit(3)`.

Python tells no exit handler the code. Replacing `sys.exit` would show it, but a script that has imported the
original could then no longer pickle it. So this reads the call at which the script's own frame has stopped.
It knows a number, a text and a global variable. Anything else is unknown, as is a call within a function.

Shell: looks at the running program.
"""

from __future__ import annotations

import builtins
import dis
import sys
from types import FrameType

_CONSTANTS = ("LOAD_CONST", "LOAD_SMALL_INT")


def exit_code_at(frame: FrameType) -> int | None:
    """Return the code with which a module's frame has exited, or None if that is unknown."""
    steps = _last_call(frame)
    names = vars(builtins) | frame.f_globals
    match [(step.opname, step.argval) for step in steps]:
        case [("LOAD_NAME", name), ("LOAD_ATTR" | "LOAD_METHOD", "exit"), *given] if names.get(name) is sys:
            pass
        case [("LOAD_NAME", name), *given] if _exits(names.get(name)):
            pass
        case _:
            return None
    match given:
        case [*_, ("BUILD_STRING", _)]:
            return 1
        case [(kind, value)] if kind in _CONSTANTS:
            return _code_of(value)
        case [("LOAD_NAME", name)]:
            return _code_of(names.get(name))
    return None


def _last_call(frame: FrameType) -> list[dis.Instruction]:
    """Return the instructions that load the function and its argument; none if they branch."""
    steps = [step for step in dis.get_instructions(frame.f_code) if step.offset <= frame.f_lasti]
    if steps and steps[-1].opname == "RAISE_VARARGS":
        steps.pop()
    call: list[dis.Instruction] = []
    for step in reversed(steps):
        if _start_of(step) < _start_of(steps[-1]):
            break
        call.insert(0, step)
    if any(step.is_jump_target for step in call[1:]):
        return []
    if call and call[-1].opname == "CALL":
        call.pop()
    return [step for step in call if step.opname not in ("PUSH_NULL", "PRECALL", "EXTENDED_ARG")]


def _start_of(step: dis.Instruction) -> tuple[int, int]:
    place = step.positions
    return (place.lineno or 0, place.col_offset or 0) if place else (0, 0)


def _exits(function: object) -> bool:
    return function is sys.exit or function is SystemExit or type(function).__name__ == "Quitter"


def _code_of(value: object) -> int | None:
    if isinstance(value, str):
        return 1
    return value % 256 if isinstance(value, int) else None
