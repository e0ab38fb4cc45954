"""Whether a second call of the user's functions could show outside their process.

*Effects* are writes, connections and subprocesses. Printing, logging and reading are none. Without a fault,
only code without effects is repeated: by a backup, a sample, a measuring job or a second plan.

The check is static. It takes the walk of `reach`, and looks up what that meets in `known_effects`:

- each library, and each function or class that the code takes from one;
- the names of methods, since a row may be a path, a table or an image;
- the arguments of a few calls, such as the mode of `open`.

It does not see a method that a row's class defines, unless the functions name that class.

Shell: looks at the user's functions.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Iterator, Mapping
from io import BytesIO, IOBase, StringIO
from itertools import chain, islice
from types import BuiltinFunctionType, CodeType, ModuleType
from typing import Any

from mapreduce.packing.user_code.state import known_effects as known
from mapreduce.packing.user_code.state.bytecode import Path, bound_by_imports, uses_of
from mapreduce.packing.user_code.state.call_arguments import WrittenCall, calls_in
from mapreduce.packing.user_code.state.definitions import is_own, module_of
from mapreduce.packing.user_code.state.known_effects import Effects
from mapreduce.packing.user_code.state.reach import Walk

# A larger container is data, and its first items stand for the rest.
MAX_ITEMS = 1_000
_CONTAINERS = (dict, list, tuple, set, frozenset)
_WRITING_MODE = re.compile(r"[rbt]*[wax+][bt+]*([:|]\w*)?")  # `tarfile` takes "w:gz"
_STREAMS = frozenset({"stdout", "stderr", "tqdm"})
_JUDGED_BY_ARGUMENTS = known.OPENERS | known.WRITING_IF_GIVEN_PATH | known.MOVING | known.STREAM_METHODS


def effects_of(functions: Iterable[object]) -> Effects:
    """Return the effects of some functions or classes, of our wrappers around them, and of all they call."""
    walk = _EffectWalk()
    walk.run([("", function) for function in functions])
    return max(walk.effects(), default=Effects.NONE)


class _EffectWalk(Walk):
    """Notes what the code takes from libraries, and the calls whose arguments matter."""

    def __init__(self) -> None:
        super().__init__()
        self._taken: set[str] = set()  # such as "os.path.join"
        self._calls: list[WrittenCall] = []
        self._passes_opener = False

    def library(self, module: str, name: str = "") -> None:
        super().library(module, name)
        self._taken.add(f"{module}.{name}" if name else module)

    def data(self, value: Any) -> None:
        if type(value) in _CONTAINERS and len(value) > MAX_ITEMS:
            self.follow(list(islice(value.items() if type(value) is dict else value, MAX_ITEMS)))
        else:
            super().data(value)

    def code(self, code: CodeType, namespace: Mapping[str, Any]) -> None:
        super().code(code, namespace)
        uses = uses_of(code)
        paths = set(uses.paths)
        if uses.imports or not _JUDGED_BY_ARGUMENTS.isdisjoint(uses.names):
            calls = calls_in(code)
            self._calls += calls
            called = {call.callee for call in calls}
            if any(path[-1] in known.OPENERS for path in paths - called):
                self._passes_opener = True
            paths |= called
        imports = bound_by_imports(code)
        self._taken.update(filter(None, (_in_library(path, namespace, imports) for path in paths)))

    def effects(self) -> Iterator[Effects]:
        """Yield what each finding of the finished walk says."""
        found = self.found
        held = chain(self.copied_objects(), self.module_objects())
        built_in = [one for one in held if type(one) is BuiltinFunctionType]
        taken = self._taken | {f"{module_of(one) or 'builtins'}.{one.__name__}" for one in built_in}
        taken |= {name for name in found.imported if name.partition(".")[0] in found.libraries}
        yield from map(known.effects_of_name, taken)

        unseen = {name.rpartition(".")[2] for name in taken} - found.names  # given, or under another name
        names = found.names | unseen
        if found.doubts or self._passes_opener or unseen & (known.OPENERS | known.WRITING_IF_GIVEN_PATH):
            yield Effects.UNKNOWN
        if any(path[0] in known.RUNNING_TEXT for path in self._global_paths()):
            yield Effects.UNKNOWN
        if any(_is_open_for_writing(named.value) for named in found.named):
            yield Effects.SOME
        packages = {name.partition(".")[0] for name in taken}
        if packages & known.DATABASES and (
            "commit" in names or any(map(known.WRITING_SQL.match, self._texts()))
        ):
            yield Effects.SOME

        own = {function.__name__ for function in found.functions}
        has_buffer = bool(names & {"BytesIO", "StringIO"})
        for name in names & known.WRITING_METHODS:
            is_in_doubt = name in own or (has_buffer and name in known.TAKING_BUFFERS)
            yield Effects.UNKNOWN if is_in_doubt else Effects.SOME
        has_paths = "pathlib" in packages and packages.isdisjoint({"pandas", "polars"})
        for call in self._calls:
            yield _effects_of_call(call, has_buffer=has_buffer, has_paths=has_paths)

    def _global_paths(self) -> Iterator[Path]:
        return chain.from_iterable(uses_of(function.__code__).paths for function in self.found.functions)

    def _texts(self) -> Iterator[str]:
        yield from self.found.texts
        yield from (named.value for named in self.found.named if type(named.value) is str)


def _in_library(path: Path, namespace: Mapping[str, Any], imports: Mapping[str, tuple[str, str]]) -> str:
    """Return the dotted name of a path that begins at a library's module; "" for any other."""
    value = namespace.get(path[0])
    if path[0] in imports:
        module, name = imports[path[0]]
        if name != module:  # `from module import name`
            module = f"{module}.{name}"
        elif module.startswith(f"{path[0]}."):  # `import os.path` binds `os`
            module = path[0]
    elif issubclass(type(value), ModuleType):
        module = vars(value)["__name__"]
    else:
        return ""
    return "" if is_own(module) else ".".join((module, *path[1:]))


def _is_open_for_writing(value: Any) -> bool:
    if not issubclass(type(value), IOBase) or isinstance(value, BytesIO | StringIO):
        return False
    is_standard = any(value is stream for stream in (sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__))
    return not is_standard and not value.closed and value.writable()


def _effects_of_call(call: WrittenCall, *, has_buffer: bool, has_paths: bool) -> Effects:
    name = call.callee[-1]
    if name in known.OPENERS:
        return _effects_of_opening(call)
    if name in known.WRITING_IF_GIVEN_PATH and (
        call.positional or known.PATH_KEYWORDS & call.keywords.keys()
    ):
        return Effects.UNKNOWN if has_buffer else Effects.SOME
    # A text's `replace` takes two arguments, and a table's `rename` mostly keywords.
    if name in known.MOVING and len(call.positional) == 1 and not call.keywords:
        return Effects.SOME if has_paths else Effects.UNKNOWN
    # The file may be held where the walk does not look.
    if name in known.STREAM_METHODS and not has_buffer and _STREAMS.isdisjoint(call.callee):
        return Effects.UNKNOWN
    return Effects.NONE


def _effects_of_opening(call: WrittenCall) -> Effects:
    """The mode is the second argument, or the first of a path's method. None stands for a variable."""
    modes = [*call.positional[1:2], call.keywords.get("mode", "r")]
    if None in modes:
        return Effects.SOME
    if len(call.callee) > 1:
        modes += call.positional[:1]
    is_writing = any(mode and _WRITING_MODE.fullmatch(mode) for mode in modes)
    return Effects.SOME if is_writing else Effects.NONE
