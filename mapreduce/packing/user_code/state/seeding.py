"""Recognises a call of `random.seed` or `numpy.random.seed`, which leaves no state in a warm worker.

The worker seeds both anew before its next job (`mapreduce.tasks.drawing.global_generators`).

Shell: looks at the modules of this process.
"""

from __future__ import annotations

from types import FunctionType, ModuleType

from mapreduce.packing.user_code.state.bytecode import CALLS, FILLS, Path, bound_by_imports
from mapreduce.packing.user_code.whose_code import names_of

_GENERATORS = ("random", "numpy.random")


def is_seed_call(function: FunctionType, how: str, path: Path) -> bool:
    """Whether one of the `changes_of` a function is such a call."""
    if how == FILLS:  # the path lacks the method, and these modules have no other changing one
        return _full_name(function, path) in _GENERATORS
    return how == CALLS and _full_name(function, path) in [f"{module}.seed" for module in _GENERATORS]


def _full_name(function: FunctionType, path: Path) -> str:
    """Spell a path without aliases, if it begins at an import; else return ""."""
    first, *rest = path
    if imported := bound_by_imports(function.__code__).get(first):
        module, name = imported
        return ".".join([module, *rest] if name == module else [module, name, *rest])
    value = function.__globals__.get(first)
    if type(value) is ModuleType:
        return ".".join([value.__name__, *rest])
    for module in _GENERATORS:
        if value is not None and value is names_of(module).get("seed"):
            return ".".join([module, "seed", *rest])
    return ""
