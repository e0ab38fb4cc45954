"""Estimates from bytecode which lines of a program may have run.

A module's top level has run, up to the present line if it is still running. A function may have run if such
a line names it, and so on. Conditions are not evaluated, so both branches of an `if` count.

Shell: reads the source of modules.
"""

from __future__ import annotations

import dis
import sys
from collections.abc import Iterable, Iterator, Mapping
from inspect import CO_NEWLOCALS
from types import CodeType, FrameType
from typing import NamedTuple

from mapreduce.packing.user_code.held_sources import line_of_source
from mapreduce.packing.user_code.state.bytecode import bound_by_imports, line_of

_ALL_LINES = sys.maxsize


class ExecutedLines(NamedTuple):
    """The last line that may have run in each piece of code, and the names that those lines load."""

    last_lines: dict[CodeType, int]
    names: set[str]


def last_line_of(frame: FrameType) -> int:
    """Return the present line of a frame, or the last line of a loop around it."""
    steps = list(dis.get_instructions(frame.f_code))
    jumps = (step for step in steps if "JUMP_BACKWARD" in step.opname)
    loop_ends = [line_of(jump) for jump in jumps if jump.argval <= frame.f_lasti <= jump.offset]
    return max([frame.f_lineno or 0, *loop_ends])


def executed_lines(codes: Iterable[CodeType], running: Mapping[CodeType, int]) -> ExecutedLines:
    """Follow the top levels among some code to the functions among it.

    Args:
        codes: They are top levels and functions. Nested code counts only if it is listed too.
        running: It has the line that each code object has reached, if that has begun and not ended.
    """
    waiting = set(codes)
    aliases = {(alias, name) for code in waiting for alias, (_, name) in bound_by_imports(code).items()}
    executed = ExecutedLines({}, set())
    begun = {code for code in waiting if code in running or code.co_name == "<module>"}
    while begun:
        waiting -= begun
        defined: set[CodeType] = set()
        for code in begun:
            last_line = running.get(code, _ALL_LINES)
            executed.last_lines[code] = last_line
            executed.names.update(loaded_names(code, last_line))
            inner = (constant for constant in code.co_consts if isinstance(constant, CodeType))
            defined.update(part for part in inner if part.co_firstlineno <= last_line)
        while originals := {name for alias, name in aliases if alias in executed.names} - executed.names:
            executed.names.update(originals)
        begun = {code for code in waiting if _called_as(code) in executed.names}
        begun.update(filter(_runs_unnamed, defined & waiting))
    return executed


def _called_as(code: CodeType) -> str:
    """Return the name that leads to a function: for a special method, that of its class."""
    *outer, name = code.co_qualname.split(".")
    return outer[-1] if outer and name.startswith("__") and name.endswith("__") else name


def _runs_unnamed(code: CodeType) -> bool:
    is_class_body = not code.co_flags & CO_NEWLOCALS
    is_expression = code.co_name.startswith("<")  # a lambda or a comprehension
    is_decorated = line_of_source(code.co_filename, code.co_firstlineno).lstrip().startswith("@")
    return is_class_body or is_expression or is_decorated or code.co_qualname == "__getattr__"


def loaded_names(code: CodeType, last_line: int = _ALL_LINES) -> Iterator[str]:
    """Yield the variables and attributes that some code loads, without nested code."""
    for step in dis.get_instructions(code):
        if "LOAD_" in step.opname and step.opcode not in dis.hasconst and line_of(step) <= last_line:
            operands = step.argval if isinstance(step.argval, tuple) else (step.argval,)
            yield from (operand for operand in operands if isinstance(operand, str))
