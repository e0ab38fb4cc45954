"""Reads bytecode: which globals and modules a function uses, what it changes, and a digest of its code.

The analysis is static. It sees `table[key] = 1` and `config.rate = 2`, but no change made through an alias.
Opcodes vary between Python versions, so families such as `LOAD_FAST*` are matched by their names.

Disassembling is slow, so the analyses that all of a project's code gets are cached for its next run
(`mapreduce.packing.user_code.state.kept_analyses`).
"""

from __future__ import annotations

import dis
import re
from collections.abc import Callable, Iterable, Iterator, Sequence, Set
from functools import lru_cache
from inspect import CO_VARARGS, CO_VARKEYWORDS
from itertools import pairwise, zip_longest
from types import CodeType, FunctionType
from typing import Any, NamedTuple

from xxhash import xxh3_128_digest

from mapreduce.packing.user_code.state.kept_analyses import analyses

Path = tuple[str, ...]
"""A global, with the attributes that code then takes: ("os", "path", "join")."""

# Each packing walks all code that the program names. If that exceeds a cache, nothing is ever found there.
MAX_ANALYSED = 1 << 16

_GLOBAL_LOADS = frozenset({"LOAD_GLOBAL", "LOAD_NAME", "LOAD_FROM_DICT_OR_GLOBALS"})
_ATTRIBUTE_LOADS = frozenset({"LOAD_ATTR", "LOAD_METHOD"})
CHANGING_METHODS = frozenset(
    {"add", "append", "clear", "discard", "extend", "insert", "pop", "remove", "setdefault", "update"}
    | {"manual_seed", "seed"}
)
SETTER = re.compile(
    r"seed|manual_seed|set_\w+|set(locale|context|recursionlimit|err)|register\w*|chdir|umask|putenv|tzset"
    r"|field_size_limit|simplefilter|filterwarnings"
)
ASSIGNS = "assigns"
DELETES = "deletes"
FILLS = "fills"
CALLS = "calls"
_LOADS = (*_GLOBAL_LOADS, "LOAD_FAST", "LOAD_DEREF")
_CALLING = frozenset({"PUSH_NULL", "PRECALL", "CALL"})
_STARRED = CO_VARARGS | CO_VARKEYWORDS
_HAS_DOCSTRING = 1 << 26  # `inspect.CO_HAS_DOCSTRING`, since Python 3.14
_CHANGE_BY_OPCODE = {"STORE_SUBSCR": FILLS, "DELETE_SUBSCR": FILLS, "POP_TOP": CALLS}

LOG_METHODS = frozenset({"debug", "info", "warning", "error", "exception", "critical", "log", "isEnabledFor"})
"""Of a logger.  They have no effect while their level is disabled."""


class Import(NamedTuple):
    """An import statement inside a function; `names` is empty for `import module`."""

    module: str
    level: int
    names: tuple[str, ...]


class Uses(NamedTuple):
    """What a code object uses, including the code nested in it.

    Attributes:
        digest: It covers the instructions, constants and names, but not the file, line numbers and docstring.
        paths: The code loads these globals.
        written: The code assigns these globals, or visibly changes them in place.
        names: It has the names of all globals and attributes.
        texts: These are the string constants.
    """

    digest: bytes
    paths: tuple[Path, ...]
    written: tuple[Path, ...]
    imports: tuple[Import, ...]
    names: frozenset[str]
    texts: frozenset[str]


class _Load(NamedTuple):
    """A load of a variable and its attributes. `change` is `ASSIGNS`, `DELETES`, `FILLS`, `CALLS` or ""."""

    line: int
    is_global: bool
    path: Path
    change: str

    @property
    def target(self) -> Path:
        """The path of what is changed: `rows` in `rows.append(row)`."""
        if self.change == FILLS and _ends_in_changing_method(self.path):
            return self.path[:-1]
        return self.path


@lru_cache(MAX_ANALYSED)
def uses_of(code: CodeType) -> Uses:
    """Analyse a code object."""
    digest, paths, written, imports, names, texts = analyses.result(_uses, code)
    return Uses(digest, paths, written, tuple(map(Import._make, imports)), names, texts)


def _uses(code: CodeType) -> tuple[Any, ...]:
    """Return the fields of `Uses`, with plain tuples for the imports."""
    steps = _steps(code)
    loads = [load for load in _loads(steps, _ATTRIBUTE_LOADS) if load.is_global]
    paths = [load.path for load in loads]
    written = [load.target for load in loads if load.change in (ASSIGNS, DELETES, FILLS)]
    written += [(step.argval,) for step in steps if step.opname in ("STORE_GLOBAL", "DELETE_GLOBAL")]
    imports = list(_imports(steps))
    names = set(code.co_names)
    texts = set[str]()
    constants = [code.co_consts[step.arg or 0] for step in steps if step.opcode in dis.hasconst]
    for constant in _flattened(constants):
        if isinstance(constant, str):
            texts.add(constant)
        elif isinstance(constant, bytes):  # `ctypes` takes paths as bytes
            texts.add(constant.decode(errors="surrogateescape"))
        elif isinstance(constant, CodeType):
            inner = uses_of(constant)
            paths += inner.paths
            written += inner.written
            imports += inner.imports
            names |= inner.names
            texts |= inner.texts
    return (
        _digest(code, steps),
        tuple(dict.fromkeys(paths)),
        tuple(written),
        tuple(map(tuple, imports)),
        frozenset(names),
        frozenset(texts),
    )


@lru_cache(MAX_ANALYSED)
def changes_of(code: CodeType) -> list[tuple[str, Path]]:
    """Return what code `ASSIGNS`, `DELETES`, `FILLS`, or `CALLS` for its effect. Nested code is left out.

    Here paths also begin at local variables, and lead through calls without arguments.
    """
    return [(how, path) for _, how, path in changes_by_line(code)]


@lru_cache(MAX_ANALYSED)
def changes_by_line(code: CodeType) -> list[tuple[int, str, Path]]:
    """Return the `changes_of` some code, each after its line."""
    return analyses.result(_changes, code)


def _changes(code: CodeType) -> list[tuple[int, str, Path]]:
    loads = _loads(_steps(code), _ATTRIBUTE_LOADS | _CALLING)
    return [(load.line, load.change, load.target) for load in loads if load.change]


def line_of(step: dis.Instruction) -> int:
    """Return the line of an instruction; 0 if it has none."""
    if step.positions is None:
        return 0
    return step.positions.lineno or 0


@lru_cache(MAX_ANALYSED)
def bound_by_imports(code: CodeType) -> dict[str, tuple[str, str]]:
    """Return the variables that imports assign, also in nested code, with the module and the name there."""
    bound = {}
    for block in nested(code):
        bound.update(bound_by_own_imports(block))
    return bound


def bound_by_own_imports(code: CodeType) -> dict[str, tuple[str, str]]:
    """Like `bound_by_imports`, without nested code."""
    has_import = dis.opmap["IMPORT_NAME"] in code.co_code[::2]  # each opcode precedes a byte of argument
    return analyses.result(_bound, code) if has_import else {}


def _bound(code: CodeType) -> dict[str, tuple[str, str]]:
    bound = {}
    module = ""
    for step, following in pairwise(_steps(code)):
        if step.opname == "IMPORT_NAME":
            module = step.argval
        if step.opname.startswith("IMPORT_") and following.opname.startswith("STORE_"):
            variable = _operands(following)[0]
            bound[variable] = (module, step.argval)
    return bound


def chosen_by_arguments(code: CodeType) -> set[str]:
    """Return the globals that a function assigns after it has read one of its parameters."""
    starred_count = (code.co_flags & _STARRED).bit_count()
    parameters = set(code.co_varnames[: code.co_argcount + code.co_kwonlyargcount + starred_count])
    assigned = set()
    has_read_parameter = False
    for step in _steps(code):
        if _loaded_locals(step) & parameters:
            has_read_parameter = True
        elif has_read_parameter and step.opname == "STORE_GLOBAL":
            assigned.add(step.argval)
    return assigned


def arguments_for(name: str, code: CodeType) -> Iterator[tuple[object, ...]]:
    """Yield a description of the arguments of each call of `name`, by which calls can be compared."""
    steps = _steps(code)
    for index, step in enumerate(steps):
        if step.argval == name and step.opname in _GLOBAL_LOADS | _ATTRIBUTE_LOADS:
            yield tuple(_loaded_before_call(steps[index + 1 :]))


def nested(code: CodeType) -> Iterator[CodeType]:
    """Yield a code object, and those of all functions, classes and comprehensions in it."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from nested(constant)


# -- the digest ----------------------------------------------------------------------------------------


def program_of(code: CodeType, describe: Callable[[object], str]) -> object:
    """Return the instructions of some code without line numbers, each constant as `describe` gives it."""
    return _program(code, _steps(code), describe)


def _program(code: CodeType, steps: Sequence[dis.Instruction], describe: Callable[[object], str]) -> object:
    program: list[tuple[int, str | int | None]] = []
    for step, following in zip_longest(steps, steps[1:]):
        if following is not None and following.argrepr == "__firstlineno__":
            continue  # since Python 3.13 a class body stores its line number
        if step.opcode in dis.hasconst:  # by value, since a docstring shifts the indexes
            program.append((step.opcode, describe(code.co_consts[step.arg or 0])))
        else:
            program.append((step.opcode, step.arg))
    return program


def _digest(code: CodeType, steps: Sequence[dis.Instruction]) -> bytes:
    program = _program(code, steps, constant_text)
    body = (code.co_name, program, code.co_exceptiontable, code.co_flags & ~_HAS_DOCSTRING)
    parameter_counts = (code.co_argcount, code.co_posonlyargcount, code.co_kwonlyargcount)
    names = (code.co_names, code.co_varnames, code.co_freevars, code.co_cellvars)
    return xxh3_128_digest(ascii(body + parameter_counts + names).encode())


def constant_text(constant: object) -> str:
    """Describe a constant in the same way in every process."""
    if isinstance(constant, CodeType):
        return f"<{uses_of(constant).digest.hex()}>"
    if isinstance(constant, tuple):
        return "(" + ",".join(map(constant_text, constant)) + ")"
    if isinstance(constant, frozenset):
        return "{" + ",".join(sorted(map(constant_text, constant))) + "}"
    if type(constant) is int:
        return hex(constant)  # Python limits the number of decimal digits
    return ascii(constant)


def _flattened(constants: Iterable[object]) -> Iterator[object]:
    for constant in constants:
        if isinstance(constant, tuple | frozenset):
            yield from _flattened(constant)
        else:
            yield constant


# -- instructions --------------------------------------------------------------------------------------


def single_steps(code: CodeType) -> Iterator[dis.Instruction]:
    """Yield the instructions of some code, of which none loads more than one variable."""
    return _unfused(_steps(code))


def _steps(code: CodeType) -> list[dis.Instruction]:
    return [step for step in dis.get_instructions(code) if step.opname != "EXTENDED_ARG"]


def _operands(step: dis.Instruction) -> tuple[str, ...]:
    """Return the variables that an instruction names. Since Python 3.13 there may be two."""
    return step.argval if isinstance(step.argval, tuple) else (step.argval,)


def _loaded_locals(step: dis.Instruction) -> set[str]:
    if any(family in step.opname for family in ("LOAD_FAST", "LOAD_DEREF", "LOAD_CLOSURE")):
        return set(_operands(step))
    return set()


def _loaded_before_call(steps: Sequence[dis.Instruction]) -> Iterator[object]:
    for step in steps:
        if step.opname.startswith("CALL"):
            return
        if step.opname.startswith("LOAD_"):
            # The value of a local variable is unknown, so it must equal no other argument.
            yield object() if _loaded_locals(step) else repr(step.argval)


def _imports(steps: Sequence[dis.Instruction]) -> Iterator[Import]:
    for index, step in enumerate(steps):
        if step.opname == "IMPORT_NAME":
            level, names = steps[index - 2 : index]  # the compiler loads them just before
            yield Import(step.argval, level.argval, names.argval or ())


def _loads(steps: Sequence[dis.Instruction], through: Set[str]) -> Iterator[_Load]:
    """Yield each load of a variable. Its path continues as long as the opcodes are in `through`."""
    steps = list(_unfused(steps))
    # The target `table[key]`, and a call that is a statement, begin in the source where their variable does.
    change_at = {
        _source_position(step): _CHANGE_BY_OPCODE[step.opname]
        for step in steps
        if step.opname in _CHANGE_BY_OPCODE
    }
    for index, step in enumerate(steps):
        if not step.opname.startswith(_LOADS):
            continue
        path: Path = (step.argval,)
        end = index + 1
        while steps[end].opname in through:
            if steps[end].opname in _ATTRIBUTE_LOADS:
                path += (steps[end].argval,)
            end += 1
        attribute = _assigned_attribute(steps[end : end + 2])
        position = _source_position(step)
        if attribute:
            path += (attribute,)
            change = DELETES if steps[end].opname == "DELETE_ATTR" else ASSIGNS
        elif _ends_in_changing_method(path):
            change = FILLS
        elif position in change_at:
            change = change_at[position]
        elif SETTER.fullmatch(path[-1]):
            change = CALLS
        else:
            change = ""
        yield _Load(line_of(step), step.opname in _GLOBAL_LOADS, path, change)


def _unfused(steps: Sequence[dis.Instruction]) -> Iterator[dis.Instruction]:
    """Divide each instruction such as `STORE_FAST_LOAD_FAST`, which Python has since 3.13, into two."""
    for index, step in enumerate(steps):
        if "_LOAD_FAST" not in step.opname:
            yield step
            continue
        first, second = step.argval
        yield step._replace(opname=step.opname.partition("_LOAD_FAST")[0], argval=first)
        positions = _begun_by_second(step, steps[index + 1 :])
        yield step._replace(opname="LOAD_FAST", argval=second, positions=positions)


def _begun_by_second(fused: dis.Instruction, later: Sequence[dis.Instruction]) -> dis.Positions | None:
    """Locate the attribute, call or target that begins with the second variable, which has no position."""
    following = later[0]
    if following.opname in _ATTRIBUTE_LOADS or following.opname == "PUSH_NULL":
        return following.positions
    target = next((step for step in later if _CHANGE_BY_OPCODE.get(step.opname) == FILLS), None)
    if target is not None:
        start, end = _span(target)
        is_key_next = start < _span(following)[0] < end
        is_first_in_target = start <= _span(fused)[0] < end
        if is_key_next and not is_first_in_target:
            return target.positions
    return dis.Positions(line_of(fused))


def _span(step: dis.Instruction) -> tuple[tuple[int, int], tuple[int, int]]:
    """Return the line and column at which an instruction's source starts, and those at which it ends."""
    line, end_line, column, end_column = (number or 0 for number in step.positions or dis.Positions())
    return (line, column), (end_line, end_column)


def _ends_in_changing_method(path: Path) -> bool:
    return len(path) > 1 and path[-1] in CHANGING_METHODS


def _source_position(step: dis.Instruction) -> tuple[int | None, int | None] | None:
    if step.positions is None:
        return None
    return step.positions.lineno, step.positions.col_offset


def _assigned_attribute(steps: Sequence[dis.Instruction]) -> str | None:
    """Return the attribute that the next two instructions assign or delete, if any."""
    match [step.opname for step in steps]:
        case ["STORE_ATTR" | "DELETE_ATTR", *_]:
            return str(steps[0].argval)
        case ["COPY", "LOAD_ATTR"]:  # as in `.count += 1`
            return str(steps[1].argval)
    return None


def calls_globals(function: FunctionType) -> bool:
    """Whether a function uses Python's `globals`."""
    return "globals" not in function.__globals__ and ("globals",) in uses_of(function.__code__).paths
