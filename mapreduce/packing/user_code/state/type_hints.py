"""Sends the objects in a script's annotations by value: aliases, `NewType`, type parameters, references.

Most of them pickle as their name in `__main__`, which a worker does not have. The pickles made here name only
the standard library and cloudpickle, so peers of every release open them.

An alias may refer to itself, and a bound to its own class. Such objects are immutable, and only the syntax of
PEP 695 makes them lazy. The worker therefore executes a statement such as `type Tree[T] = _Tree_value` first,
and gets the values of the placeholders afterwards.

Shell: looks at the modules of this process.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from importlib import import_module
from operator import getitem, is_
from types import FunctionType
from typing import Any, ForwardRef, NewType, ParamSpecArgs, ParamSpecKwargs, TypeVar, is_typeddict

from mapreduce.packing.user_code import class_table
from mapreduce.packing.user_code.code import MAIN
from mapreduce.packing.user_code.pickles import Deferred
from mapreduce.system.annotations import annotations_of, is_alias, is_type_parameter, lazy_parts

Reduction = tuple[Any, ...]
_STARS = {"TypeVar": "", "TypeVarTuple": "*", "ParamSpec": "**"}


def with_evaluated_annotations(function: FunctionType) -> FunctionType:
    """Return a function, or a copy of it, whose `__annotations__` cloudpickle can read without an error."""
    if getattr(function, "__annotate__", None) is None:
        return function
    copy = FunctionType(function.__code__, function.__globals__, closure=function.__closure__)
    for name in ("__name__", "__qualname__", "__module__", "__doc__", "__defaults__", "__kwdefaults__"):
        setattr(copy, name, getattr(function, name))
    vars(copy).update(vars(function))
    copy.__annotations__ = annotations_of(function)
    return copy


def annotation_attributes(kind: type) -> dict[str, object]:
    """Return the attributes that give the copy of a class its annotations, in the order to set them."""
    annotations = annotations_of(kind)
    if not annotations:
        return {}
    attributes: dict[str, object] = {"__annotations__": annotations}
    if sys.version_info >= (3, 14) and is_typeddict(kind):  # a subclass calls this to inherit the fields
        attributes["__annotate_func__"] = _annotate_returning(annotations)
    return attributes


def annotate_reduction(annotate: FunctionType) -> Reduction:
    """Pickle an `__annotate__` function by its result. `functools.update_wrapper` copies them to objects."""
    holder: Any = FunctionType(
        annotate.__code__, {}, closure=annotate.__closure__
    )  # any new function will do
    holder.__annotate__ = annotate
    return getitem, ((_annotate_returning(annotations_of(holder)),), 0)


def _annotate_returning(annotations: dict[str, Any]) -> Callable[[int], object]:
    """Return an `__annotate__` function that holds nothing but its result."""
    annotationlib = import_module("annotationlib")
    by_format = dict.fromkeys(annotationlib.Format, annotations)
    by_format[annotationlib.Format.STRING] = annotationlib.annotations_to_string(annotations)
    return partial(getitem, by_format)


class HintReducer:
    """Reduces the type hints of one pickle. `main_name` is the name of the script's module in workers."""

    def __init__(self, main_name: str) -> None:
        self._main_name = main_name
        self._alias_parameters: dict[object, Reduction] = {}

    def reduction(self, hint: Any) -> Reduction | None:
        """Return how to pickle a type hint; None for other objects, and where cloudpickle's way is right."""
        kind = type(hint)
        if sys.version_info >= (3, 14) and kind is ForwardRef:
            return self._reference(hint)
        if kind is ParamSpecArgs:
            return getattr, (hint.__origin__, "args")
        if kind is ParamSpecKwargs:
            return getattr, (hint.__origin__, "kwargs")
        if kind is NewType and not _is_importable(hint):
            return NewType, (hint.__name__, hint.__supertype__), vars(hint)
        if is_alias(kind) and not _is_importable(hint):
            return self._alias(hint)
        if is_type_parameter(kind) and not _is_importable(hint):
            return self._alias_parameters.get(hint) or self._parameter(hint)
        return None

    def _reference(self, reference: Any) -> Reduction:
        """Leave out the scope of a reference, which holds every global of its module."""
        module = reference.__forward_module__
        if module is None and reference.__globals__:
            module = reference.__globals__.get("__name__")
        if module == MAIN:
            module = self._main_name
        make = partial(ForwardRef, module=module, is_class=reference.__forward_is_class__)
        return make, (reference.__forward_arg__,), (None, {"__extra_names__": reference.__extra_names__})

    def _alias(self, alias: Any) -> Reduction:
        name = alias.__name__
        parameters = alias.__type_params__
        placeholders = _placeholders(alias)
        for index, parameter in enumerate(parameters):
            placeholders |= _placeholders(parameter)
            # The statement makes new parameters, and the alias's value must use those.
            self._alias_parameters[parameter] = getitem, (Deferred(getattr, alias, "__type_params__"), index)
        brackets = f"[{', '.join(map(_declaration, parameters))}]" if parameters else ""
        scope = {"__name__": self._main_name}
        made = _defined(f"type {name}{brackets} = _{name}_value", name, scope)
        return _filled_later(made, scope, placeholders)

    def _parameter(self, parameter: Any) -> Reduction | None:
        is_declared_in_brackets = sys.version_info >= (3, 12) and parameter.__module__ == "typing"
        if not is_declared_in_brackets:
            return None if type(parameter) is TypeVar else (type(parameter), (parameter.__name__,))
        scope = {"__name__": self._main_name}
        holder = _defined(f"type Holder[{_declaration(parameter)}] = None", "Holder", scope)
        made = Deferred(getitem, Deferred(getattr, holder, "__type_params__"), 0)
        # By this id, two pickles that hold the parameter give one object, as they do for its class.
        tracked = Deferred(class_table.unifier(), class_table.track(parameter), made)
        return _filled_later(tracked, scope, _placeholders(parameter))


def _is_importable(hint: Any) -> bool:
    module = hint.__module__
    return module != MAIN and getattr(sys.modules.get(module), hint.__name__, None) is hint


def _placeholders(hint: Any) -> dict[str, object]:
    return {f"_{hint.__name__}_{name}": part for name, part in lazy_parts(hint).items()}


def _declaration(parameter: Any) -> str:
    """Return the source of a type parameter, such as `T: _T_bound`."""
    name: str = parameter.__name__
    parts = lazy_parts(parameter)
    source = _STARS[type(parameter).__name__] + name
    if "constraints" in parts:
        source += f": (*_{name}_constraints,)"
    elif "bound" in parts and type(parameter) is TypeVar:
        source += f": _{name}_bound"
    if "default" in parts and sys.version_info >= (3, 13):
        source += f" = _{name}_default"
    return source


def _defined(statement: str, name: str, scope: dict[str, str]) -> Deferred:
    """Return an object that pickles as what a statement binds to `name`."""
    steps = (Deferred(exec, statement, scope), Deferred(getitem, scope, name))
    return Deferred(getitem, steps, -1)


def _filled_later(made: Deferred, scope: dict[str, str], placeholders: dict[str, object]) -> Reduction:
    """Fill the scope as the object's state: pickle writes that last, so it may refer to the object."""
    state = Deferred(dict.update, scope, placeholders)
    ignore_state = is_  # any importable function of two arguments without an effect
    return getitem, ((made,), 0), state, None, None, ignore_state
