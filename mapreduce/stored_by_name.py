"""Pickles of a job's immutable values that other releases can open: they hold fields by name.

A dataclass with `slots` pickles its fields by position, so one more field makes every stored job unreadable.
`@stored_by_name(...)` above `@dataclass` replaces that:

    format 1   a list of values; the decorator's arguments are the fields' names in that order
    format 2   the format's number, the names of the fields that differ from their defaults, {name: value}

A field that a pickle lacks gets its default, so a new field needs one that means "as before".  A field that
this release does not know is left out if it has its default.  If not, the job is refused by name: without the
field it would give another result.  A field with `compare=False` only adds a check, and is always left out.
So is one with `metadata=IGNORABLE`, which still counts when values or kept tasks are compared.

Names are written as `_name_`: `mapreduce.packing.specs.bundling` takes words in a pickle for names of the
user's modules."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import MISSING, fields
from typing import Any, Final, TypeVar

from mapreduce.errors import JobDefinitionError

__all__ = ["IGNORABLE", "stored_by_name", "value_stored_by_name"]

FORMAT: Final = 2
IGNORABLE: Final = {"ignorable": True}
T = TypeVar("T")


def stored_by_name(*first: str) -> Callable[[type[T]], type[T]]:
    """Have a dataclass pickle its fields by name.

    Args:
        first: Release 0.1.0 stored these fields by position, in this order. A class that was added later
            names none.
    """

    def mark(cls: Any) -> Any:
        cls.__reduce_ex__ = _reduce
        cls.__setstate__ = _set_state
        cls._stored_by_position = first
        return cls

    return mark


def value_stored_by_name(cls: type[T], version: int, changed: tuple[str, ...]) -> T:
    """Make the value that a pickle's fields are then put into.  Pickles name this function.

    Raises:
        JobDefinitionError: this release would not understand the value.
    """
    if version > FORMAT:
        raise JobDefinitionError(
            f"the job's {cls.__name__} is stored in format {version}; this release of ringreduce reads"
            f" formats 1 to {FORMAT}: use the release that the job was submitted with"
        )
    known = {f"_{field.name}_" for field in fields(cls)}  # type: ignore[arg-type]  # only dataclasses are marked
    for name in changed:
        if name not in known:
            raise JobDefinitionError(
                f"the job uses {cls.__name__}({name.strip('_')}=…), which this release of ringreduce does not"
                " know: use the release that the job was submitted with"
            )
    return object.__new__(cls)


def _reduce(self: Any, protocol: int) -> str | tuple[Any, ...]:
    cls = type(self)
    if cls.__setstate__ is not _set_state:  # a user's subclass with a form of its own
        return object.__reduce_ex__(self, protocol)
    state = {f"_{field.name}_": getattr(self, field.name) for field in fields(self)}
    defaults = {f"_{field.name}_": _default(field) for field in fields(self)}
    binding = [f"_{field.name}_" for field in fields(self) if field.compare and field.metadata != IGNORABLE]
    changed = tuple(name for name in binding if not _same(state[name], defaults[name]))
    return value_stored_by_name, (cls, FORMAT, changed), state


def _set_state(self: Any, state: dict[str, Any] | list[Any]) -> None:
    if isinstance(state, list):
        state = {f"_{name}_": value for name, value in zip(self._stored_by_position, state, strict=True)}
    for field in fields(self):
        value = state[f"_{field.name}_"] if f"_{field.name}_" in state else _default(field)
        if value is MISSING:
            raise JobDefinitionError(f"the stored {type(self).__name__} has no {field.name}")
        object.__setattr__(self, field.name, value)


def _default(field: Any) -> Any:
    return field.default if field.default_factory is MISSING else field.default_factory()


def _same(value: Any, default: Any) -> bool:
    # Other types may compare in ways of their own, as arrays do.
    return value is default or (type(value) is type(default) and bool(value == default))
