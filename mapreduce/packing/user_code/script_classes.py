"""Classes of a script, which travel by value.

cloudpickle creates an empty class and then sets its attributes. This module repairs what that loses:

* A metaclass sees no class body. A `msgspec.Struct` is therefore rebuilt from its fields. Other metaclasses
  draw a warning, unless they are known to survive.
* Attributes lose their order, and enums their aliases and the attributes of their members.
* Since Python 3.14, annotations are left out.
* `__init_subclass__` runs again, and registers the class a second time.

Names inside quoted annotations do not travel, so `get_type_hints` cannot resolve them on a worker.

Shell: looks at the modules of this process.
"""

from __future__ import annotations

import re
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator
from enum import EnumType
from operator import getitem, setitem
from types import MemberDescriptorType, new_class
from typing import Any, NamedTuple, get_type_hints, is_typeddict

from mapreduce.packing.user_code import class_table
from mapreduce.packing.user_code.code import MAIN
from mapreduce.packing.user_code.pickles import Deferred
from mapreduce.packing.user_code.state.bytecode import uses_of
from mapreduce.packing.user_code.state.definitions import module_of, under_its_name
from mapreduce.packing.user_code.state.reach import reach
from mapreduce.packing.user_code.state.type_hints import annotation_attributes
from mapreduce.system.annotations import (
    LAZY_ATTRIBUTES,
    annotations_of,
)
from mapreduce.system.warning_lines import warn

# Their metaclasses keep all they know in the attributes of the class, or cloudpickle has a rule for them.
_SURVIVING = ("abc", "builtins", "enum", "pydantic", "typing", "typing_extensions")
_READING_THE_BODY = frozenset({"__new__", "__init__", "__prepare__"})
_MADE_BY_MSGSPEC = r"__(struct_|msgspec_|match_args__|slots__|dict__|weakref__)|_abc_"


def class_reduction(kind: type) -> tuple[Any, ...] | None:
    """Return how to pickle a class that cloudpickle would damage; None for any other class."""
    if type(kind) is type:
        return None
    travels_by_name = module_of(kind) != MAIN and under_its_name(kind) is kind
    if travels_by_name:
        return None
    msgspec = sys.modules.get("msgspec")
    if msgspec is not None and isinstance(kind, type(msgspec.Struct)):
        return _struct_reduction(kind)
    if vars(kind).get("__pydantic_complete__") is False and hasattr(kind, "model_rebuild"):
        # A model that names a later class is completed at its first use, and cannot be unpickled before.
        kind.model_rebuild(raise_errors=False)
    _warn_if_metaclass_needs_body(kind)
    return None


def _warn_if_metaclass_needs_body(kind: type) -> None:
    for meta in type(kind).__mro__:
        package = module_of(meta).partition(".")[0]
        if package not in _SURVIVING and _READING_THE_BODY.intersection(vars(meta)):
            warn(
                f"the class {kind.__qualname__} is sent to workers without its body, which its metaclass "
                f"{meta.__qualname__} may need; define it at the top level of a module that you import"
            )
            return


def as_written(kind: type, reduced: Any) -> Any:
    """Repair cloudpickle's reduction of a class, so that the copy has the attributes of the original."""
    if type(reduced) is not tuple:
        return reduced
    if getattr(reduced[0], "__name__", "") not in ("_make_skeleton_class", "_make_skeleton_enum"):
        return reduced
    make, arguments, (attributes, slots), *rest = reduced
    if isinstance(kind, EnumType):
        # cloudpickle iterates over the enum, which skips aliases and combined flags.
        members = {name: member._value_ for name, member in vars(kind)["_member_map_"].items()}
        arguments = (*arguments[:3], members, *arguments[4:])
        attributes = {name: value for name, value in attributes.items() if name not in members}
    else:
        attributes = _in_definition_order(kind, attributes)
    if is_typeddict(kind):  # Python 3.11 gives a subclass the base `dict`, which its metaclass refuses
        bases = tuple(base for base in arguments[2] if base is not dict)
        arguments = (*arguments[:2], bases, *arguments[3:])
    attributes = {name: value for name, value in attributes.items() if name not in LAZY_ATTRIBUTES}
    attributes |= annotation_attributes(kind)
    return make, arguments, (attributes, slots), *rest


def _in_definition_order(kind: type, sent: dict[str, object]) -> dict[str, object]:
    """Undo cloudpickle's sorting, and restore the public attributes that it drops if a base has them too."""
    attributes = {}
    for name, value in vars(kind).items():
        if type(value) is MemberDescriptorType:  # a slot
            continue
        if name in sent:
            attributes[name] = sent[name]
        elif not name.startswith("_"):
            attributes[name] = value
    return attributes


def filled_members(kind: object) -> list[Deferred]:
    """For an enum, return a call that restores its members' attributes and evaluates to the enum."""
    if not isinstance(kind, EnumType):
        return []
    members: list[object] = list(kind.__members__.values())
    calls = []
    for member in members:
        for name, value in vars(member).items():
            is_set_by_enum = name.startswith("_") and name.endswith("_")
            if not is_set_by_enum:
                calls.append(Deferred(setattr, member, name, value))
    if not calls:
        return []
    return [_class_after(calls, kind)]


def _class_after(calls: list[Deferred], kind: type) -> Deferred:
    """Return an object whose pickle makes the calls and then evaluates to the class."""
    return Deferred(getitem, (kind, *calls), 0)


# -- registries of subclasses --------------------------------------------------------------------------


class _Variable(NamedTuple):
    """A class attribute or a global. In a worker, `assign(owner, name, value)` sets it."""

    assign: Callable[..., None]
    owner: type | Deferred
    name: str
    value: object


def reset_registries(kind: object) -> list[Deferred]:
    """Return a call that undoes a class's second registration in a worker, and evaluates to the class.

    The script's `__init_subclass__` must run there, since it may tell a library of the class. But its own
    lists, dicts and counters arrive with the class already in them, so they are set back afterwards.
    """
    if not isinstance(kind, type):
        return []
    bases = [base for base in kind.__mro__[1:] if module_of(base) == MAIN]
    hooks = [vars(base)["__init_subclass__"] for base in bases if "__init_subclass__" in vars(base)]
    if not hooks:
        return []
    variables = _variables_used_by(hooks, bases)
    calls = [Deferred(*variable) for variable in variables if type(variable.value) in (int, tuple)]
    registries = {id(variable.value): variable.value for variable in variables}
    for registry in list(registries.values()):
        if isinstance(registry, dict):  # it may hold a list for each category
            registries.update({id(entry): entry for entry in registry.values()})
    for registry in registries.values():
        calls += _refilling_calls(registry)
    return [_class_after(calls, kind)]


def _variables_used_by(hooks: list[object], bases: list[type]) -> list[_Variable]:
    found = reach([getattr(hook, "__func__", hook) for hook in hooks], through_data=False)
    script_globals = vars(sys.modules[MAIN])
    variables = [
        _Variable(setattr, base, name, value) for base in bases for name, value in vars(base).items()
    ]
    for function in found.functions:
        if function.__globals__ is script_globals:
            worker_globals = Deferred(getattr, function, "__globals__")
            for name, *_ in uses_of(function.__code__).paths:
                variables.append(_Variable(setitem, worker_globals, name, script_globals.get(name)))
    used_names = {name for name in found.names if not name.startswith("__")}
    return [variable for variable in variables if variable.name in used_names]


def _refilling_calls(registry: Any) -> Iterator[Deferred]:
    """Yield the calls that give a container its present contents again, in place."""
    kind = type(registry)
    if kind is list:
        yield Deferred(setitem, registry, slice(None), registry.copy())
    elif kind in (dict, defaultdict, set):
        yield Deferred(kind.clear, registry)
        yield Deferred(kind.update, registry, registry.copy())


# -- msgspec -------------------------------------------------------------------------------------------


def _struct_reduction(kind: Any) -> tuple[Any, ...]:
    annotations = _struct_annotations(kind)
    fields = {name: field for name, field in _struct_fields(kind).items() if name in annotations}
    config = kind.__struct_config__
    options = {name: getattr(config, name) for name in dir(config) if not name.startswith("_")}
    options["kw_only"] = any(name not in kind.__match_args__ for name in fields)
    attributes = {
        name: value
        for name, value in vars(kind).items()
        if not re.match(_MADE_BY_MSGSPEC, name)
        and name not in LAZY_ATTRIBUTES
        and not isinstance(value, MemberDescriptorType)
    }
    attributes["__annotations__"] = annotations
    attributes["__qualname__"] = kind.__qualname__
    # By this id, two pickles that hold the class give one class.
    tracked = class_table.track(kind)
    bases = vars(kind).get("__orig_bases__", kind.__bases__)
    has_post_init = "__post_init__" in attributes
    arguments = (tracked, type(kind), kind.__name__, bases, fields, options, has_post_init)
    return _struct, arguments, attributes, None, None, _fill


def _struct_annotations(kind: type) -> dict[str, object]:
    """Return a Struct's own annotations. Strings are resolved here, as a worker lacks the names in them."""
    written = annotations_of(kind)
    try:
        resolved = get_type_hints(kind, include_extras=True)
    except NameError:
        return written
    return {name: resolved[name] for name in written}


def _struct_fields(kind: Any) -> dict[str, dict[str, object]]:
    """Return the arguments of `msgspec.field` for each field of a Struct, including inherited fields."""
    from msgspec import NODEFAULT

    names = kind.__struct_fields__
    defaults = dict(zip(reversed(names), reversed(kind.__struct_defaults__), strict=False))
    fields = {}
    for name, encoded_name in zip(names, kind.__struct_encode_fields__, strict=True):
        default: Any = defaults.get(name, NODEFAULT)
        is_factory = type(default).__name__ == "Factory" and "msgspec" in module_of(type(default))
        if is_factory:
            fields[name] = {"name": encoded_name, "default_factory": default.factory}
        else:
            fields[name] = {"name": encoded_name, "default": default}
    return fields


def _struct(
    tracked: str,
    meta: type,
    name: str,
    bases: tuple[type, ...],
    fields: dict[str, dict[str, Any]],
    options: dict[str, Any],
    has_post_init: bool,
) -> Any:
    """Make a Struct without its methods and types, which may refer to it."""
    from msgspec import field

    body: dict[str, Any] = {field_name: field(**arguments) for field_name, arguments in fields.items()}
    body["__annotations__"] = dict.fromkeys(fields, Any)
    if has_post_init:  # msgspec looks it up once, now
        body["__post_init__"] = lambda self: kind.__post_init__(self)  # noqa: PLW0108  # set later
    made = new_class(name, bases, {"metaclass": meta, **options}, lambda names: names.update(body))
    kind: Any = class_table.unifier()(tracked, made)
    return kind


def _fill(kind: type, attributes: dict[str, Any]) -> None:
    for name, value in attributes.items():
        setattr(kind, name, value)
