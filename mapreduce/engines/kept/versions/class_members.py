"""What the author of a class has written, without what Python and libraries derive from it.

The derived part, such as a dataclass's `__init__` or pydantic's schema, differs between their versions.

Shell: looks at the modules of this process.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import MISSING, fields, is_dataclass
from enum import Enum
from functools import cached_property, partial, partialmethod, singledispatchmethod
from types import FunctionType, MemberDescriptorType, ModuleType
from typing import Any

from mapreduce.engines.kept.versions.our_subclasses import counted_fields, counted_metadata
from mapreduce.packing.user_code.state.definitions import closed_values, is_own, module_of

_DECLARATIONS = frozenset(
    {"__annotations__", "__attrs_attrs__", "__private_attributes__"}
    | {"__struct_config__", "__struct_defaults__", "__struct_encode_fields__"}
)
_BUILDERS = ("__new__", "__init__", "__post_init__", "__annotate_func__")  # a row shows what they have done
_OF_PROTOCOLS = ("_is_protocol", "_is_runtime_protocol")
_VALIDATORS = ("field_validators", "field_serializers", "model_validators", "model_serializers", "validators")


def written_members(
    kind: Any, attributes: dict[str, Any], is_assigned: Callable[[str], bool]
) -> dict[str, Any]:
    """Choose among the attributes of a class, and add its declared fields.

    Args:
        is_assigned: It says whether the program's source assigns a name.
    """
    is_named_tuple = issubclass(kind, tuple) and "_fields" in attributes
    found = {}
    for name, value in attributes.items():
        if name in ("__doc__", *_OF_PROTOCOLS) or isinstance(value, MemberDescriptorType):
            continue
        is_reserved = name.startswith("_") and (name.endswith("_") or is_named_tuple)
        if not is_reserved or name in _DECLARATIONS or is_assigned(name) or _is_written_method(value):
            found[name] = value
    if is_named_tuple:
        found = {name: value for name, value in found.items() if name not in kind._fields}
        found["_fields"] = kind._fields, kind._field_defaults
    if issubclass(kind, Enum):
        found = {name: value for name, value in found.items() if name not in kind.__members__}
        found["__members__"] = dict(kind.__members__)
    if "__dataclass_fields__" in attributes:
        options = kind.__dataclass_params__
        found["__options__"] = options.eq, options.order, options.frozen, options.repr
        found["__fields__"] = [_field(kind, one) for one in counted_fields(kind).values()]
    if "__pydantic_decorators__" in attributes:
        declared = getattr(kind, "__pydantic_fields__", None) or kind.model_fields
        found["__fields__"] = dict(declared)
        decorators = (getattr(kind.__pydantic_decorators__, name) for name in _VALIDATORS)
        found["__validators__"] = [
            (name, getattr(one.info, "fields", ()), one.info.mode)
            for group in decorators
            for name, one in group.items()
        ]
    return dict(sorted(found.items()))


def classes_of_rows(namespaces: Iterable[Mapping[str, Any]]) -> list[type]:
    """Return the user's classes in sight that a row can have, with their bases."""
    values = [value for names in {id(one): one for one in namespaces}.values() for value in names.values()]
    for module in [one for one in values if type(one) is ModuleType and is_own(one.__name__)]:
        values += vars(module).values()
    kinds = (one for one in values if issubclass(type(one), type))
    bases = (
        base for one in kinds if is_dataclass(one) or issubclass(one, tuple | Enum) for base in one.__mro__
    )
    return [base for base in bases if is_own(module_of(base))]


def members_of_rows(classes: Iterable[type]) -> list[tuple[str, str, object]]:
    """Return the class's name, the name and the value of each method or constant of some classes."""
    found = {}
    for base in classes:
        for name, member in vars(base).items():
            method = _function_of(member)
            is_method = isinstance(method, FunctionType) and name not in _BUILDERS
            if _is_written_method(method) if is_method else _is_constant(base, name, member):
                found[base.__qualname__, name, id(method)] = method
    return sorted(((owner, name, one) for (owner, name, _), one in found.items()), key=lambda one: one[:2])


def _is_constant(kind: type, name: str, member: object) -> bool:
    """The default of a field is none, since each row has its own value."""
    is_field = is_dataclass(kind) and any(one.name == name for one in fields(kind))
    is_plain = isinstance(member, str | bytes | int | float | tuple | list | dict | set | frozenset)
    return is_plain and not (is_field or name.startswith("_") or isinstance(member, Enum))


def _function_of(member: object) -> object:
    match member:
        case property():
            return member.fget
        case cached_property():
            return member.func
        case staticmethod() | classmethod():
            return member.__func__
    return member


def _field(kind: type, field: Any) -> tuple[object, ...]:
    defaults = [() if one is MISSING else (one,) for one in (field.default, field.default_factory)]
    return field.name, defaults, field.init, field.repr, field.compare, counted_metadata(kind, field)


def _is_written_method(value: Any) -> bool:
    if isinstance(value, property):
        return _is_written_method(value.fget)
    if isinstance(value, FunctionType) and is_own(value.__globals__.get("__name__")):
        code = value.__code__
        is_of_tuple = value.__globals__.get("__name__", "").startswith("namedtuple_")
        return not (
            is_of_tuple or "__create_fn__" in code.co_qualname or code.co_filename.startswith("<attrs")
        )
    if hasattr(value, "__wrapped__"):
        return _is_written_method(value.__wrapped__)
    if isinstance(value, FunctionType):  # a decorator need not say what it wraps
        held = [one for one in closed_values(value).values() if isinstance(one, FunctionType)]
        return any(is_own(one.__globals__.get("__name__")) and _is_written_method(one) for one in held)
    return isinstance(value, partial | partialmethod | singledispatchmethod) or (
        callable(value) and is_own(module_of(type(value)))
    )
