"""Values whose class the user has written: enums, namedtuples and dataclasses.

A class travels as its name.  Where it is imported the value is built again, without a call of its `__init__`
or of anything else that the user wrote; the fields must be those that were sent.  Elsewhere, in a program
that has not imported the class, the value arrives in its plain form: an enum as its value, a namedtuple as a
tuple, a dataclass as a dict of its fields.
"""

from __future__ import annotations

from collections.abc import Callable
from types import MemberDescriptorType
from typing import Any, Final

from mapreduce.errors import BadValue
from mapreduce.records.values.kinds import ATOMS, Kind, full_name


def _unfound(value_type: type) -> BadValue:
    return BadValue(
        f"a {full_name(value_type)} cannot be sent: other processes cannot find its class by name; "
        "define it at the top level of its module"
    )


# -- enums ---------------------------------------------------------------------------------------------


def enum_kind(value_type: type) -> Kind | None:
    """Return how an enum's members travel; None if its class has no name and they stand for plain values.

    Raises:
        BadValue: the class has no name by which it can be found, and there is no plain value.
    """
    from mapreduce.records.values.class_lookup import name_of

    name = name_of(value_type)
    if name is None:
        if issubclass(value_type, (str, bytes, int, float, tuple)):
            return None
        raise _unfound(value_type)
    module = value_type.__module__

    def apart(member: Any) -> list[Any]:
        value = member._value_
        is_plain = type(value) in ATOMS or (type(value) is tuple and ATOMS.issuperset(map(type, value)))
        return [module, name, member.name, value if is_plain else member.name]

    return Kind("enum", 15, apart, is_atom=True)


def _enum_built(content: list[Any]) -> Any:
    from enum import Enum, Flag

    from mapreduce.records.values.class_lookup import find

    module, class_name, name, value = content
    found = find(module, class_name)
    if isinstance(found, type) and issubclass(found, Enum):
        member = found.__members__.get(name)
        if member is not None:
            return member
        if issubclass(found, Flag) and isinstance(value, int):
            try:
                return found(value)  # several flags together
            except ValueError:
                pass
    return value


# -- namedtuples ---------------------------------------------------------------------------------------


def namedtuple_kind(value_type: type) -> Kind | None:
    """Return how a namedtuple travels; None for another tuple, or one whose class has no name."""
    from mapreduce.records.values.class_lookup import name_of

    fields = getattr(value_type, "_fields", None)
    if type(fields) is not tuple or not all(type(field) is str for field in fields):
        return None
    name = name_of(value_type)
    if name is None:
        return None
    head = [value_type.__module__, name, " ".join(fields)]
    return Kind("namedtuple", 16, lambda value: [*head, *tuple.__iter__(value)])


def _namedtuple_built(content: list[Any]) -> Any:
    from mapreduce.records.values.class_lookup import find

    module, class_name, fields, *values = content
    found = find(module, class_name)
    if isinstance(found, type) and issubclass(found, tuple):
        names = getattr(found, "_fields", None)
        if type(names) is tuple and " ".join(map(str, names)) == fields and len(names) == len(values):
            return tuple.__new__(found, values)
    return tuple(values)


# -- dataclasses ---------------------------------------------------------------------------------------


def dataclass_kind(value_type: type) -> Kind:
    """Return how a dataclass travels.

    Raises:
        BadValue: the class has no name by which it can be found.
    """
    from dataclasses import fields

    from mapreduce.records.values.class_lookup import name_of

    name = name_of(value_type)
    if name is None:
        raise _unfound(value_type)
    names = [field.name for field in fields(value_type)]
    head = [value_type.__module__, name]
    known = frozenset(names)

    def apart(value: Any) -> list[Any]:
        held = {field: getattr(value, field) for field in names if hasattr(value, field)}
        # What __post_init__ or a cached property has added.
        more = {key: item for key, item in getattr(value, "__dict__", {}).items() if key not in known}
        return [*head, held, more]

    return Kind("dataclass", 17, apart)


def _dataclass_built(content: list[Any]) -> Any:
    from dataclasses import fields, is_dataclass

    from mapreduce.records.values.class_lookup import find

    module, class_name, held, more = content
    found = find(module, class_name)
    if not (isinstance(found, type) and is_dataclass(found)):
        return held
    if not {field.name for field in fields(found)} >= set(held):
        return held
    try:
        value: Any = object.__new__(found)
    except TypeError:  # based on a type with a memory layout of its own
        return held
    for name, item in {**held, **more}.items():
        _set(value, name, item)
    return value


def _set(value: Any, name: str, item: Any) -> None:
    """Set an attribute past everything that the class may have to say about it."""
    for base in type(value).__mro__:
        slot = vars(base).get(name)
        if type(slot) is MemberDescriptorType:
            slot.__set__(value, item)
            return
    names = getattr(value, "__dict__", None)
    if names is not None:
        names[name] = item


# -- other names ---------------------------------------------------------------------------------------


def factory_name(function: Any) -> str | None:
    """Return the name by which a task of the same job finds a function or a class, None if there is none."""
    from mapreduce.records.values.class_lookup import find

    module = getattr(function, "__module__", None)
    name = getattr(function, "__qualname__", None)
    if isinstance(module, str) and isinstance(name, str) and find(module, name) is function:
        return f"{module}:{name}"
    return None


def factory(name: str) -> Any:
    """Return what `factory_name` has named; None outside of tasks: data must not choose what is called."""
    from mapreduce.records.values import class_lookup

    module, _, inside = name.partition(":")
    return class_lookup.find(module, inside) if class_lookup.in_task else None


def in_task() -> bool:
    """Whether this process runs a job's tasks now, not a program that reads a result."""
    from mapreduce.records.values import class_lookup

    return class_lookup.in_task


def known_numpy() -> Any:
    """Return numpy; None if it would have to be imported outside of tasks."""
    from mapreduce.records.values import class_lookup

    if class_lookup.in_task:
        import numpy

        return numpy
    return class_lookup.imported("numpy")


BUILT: Final[dict[int, Callable[[Any], Any]]] = {15: _enum_built, 16: _namedtuple_built, 17: _dataclass_built}
