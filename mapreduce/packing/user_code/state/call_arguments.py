"""Lists the calls in some bytecode, with their keywords and those arguments that are constants."""

from __future__ import annotations

import dis
from functools import lru_cache
from types import CodeType
from typing import NamedTuple

from mapreduce.packing.user_code.state.bytecode import MAX_ANALYSED, Path, nested
from mapreduce.packing.user_code.state.data_flow import NEW, DataFlow

_CONSTANT = "<constant>"
_COMPUTED = "<computed>"


class WrittenCall(NamedTuple):
    """A call. An argument is the text of its constant, or None if it is no constant.

    A call with `*` or `**` has two positional arguments, of which nothing is known.
    """

    callee: Path
    positional: list[str | None]
    keywords: dict[str, str | None]


@lru_cache(MAX_ANALYSED)
def calls_in(code: CodeType) -> list[WrittenCall]:
    """Return the calls of a code object, and of the code nested in it."""
    return [call for block in nested(code) for call in _ArgumentFlow(block).written]


class _ArgumentFlow(DataFlow):
    """Also has paths for constants, and for what is taken from a computed value such as `folder / name`."""

    def __init__(self, code: CodeType) -> None:
        self.written: list[WrittenCall] = []
        self._keywords: tuple[str, ...] = ()  # of the next call
        super().__init__(code)

    def _merged(self, ours: Path, theirs: Path) -> Path:
        return ours if ours == theirs else NEW

    def _take(self, part: str, *, popped: int, pushed: int) -> None:
        owner = self._pop(popped)[0] or (_COMPUTED,)
        self._stack += [(*owner, part)] * pushed

    def _run(self, step: dis.Instruction, following: dis.Instruction) -> None:
        if step.opname == "KW_NAMES" or following.opname == "CALL_KW":  # the second since Python 3.13
            self._keywords = self.code.co_consts[step.arg or 0]
        if step.opname == "LOAD_CONST":
            value = step.argval
            self._stack.append((_CONSTANT, value if isinstance(value, str) else type(value).__name__))
        elif step.opname == "LOAD_NAME":  # in the body of a class or a module
            self._stack.append((step.argval,))
        else:
            super()._run(step, following)
        if step.opname in ("CALL", "CALL_KW", "CALL_FUNCTION_EX"):
            self._note_call(step)

    def _note_call(self, step: dis.Instruction) -> None:
        callee, paths, _ = self.calls[-1]
        keywords, self._keywords = self._keywords, ()
        arguments = [path[1] if len(path) == 2 and path[0] == _CONSTANT else None for path in paths]
        arguments = [None, None] if step.opname == "CALL_FUNCTION_EX" else arguments[: step.arg]
        count = len(arguments) - len(keywords)
        if callee:
            named = dict(zip(keywords, arguments[count:], strict=True))
            self.written.append(WrittenCall(callee, arguments[:count], named))
