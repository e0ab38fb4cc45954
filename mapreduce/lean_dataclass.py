"""A cheaper `dataclass` for the engine's own classes that every command or child imports.

`dataclasses` compiles up to six methods for each class, which together take a tenth of a small job's time.
Here it compiles only `__init__` and `__hash__`, and all classes share the others. Only the type checker
enforces `frozen`, so the classes of the public interface are ordinary dataclasses.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, fields
from operator import attrgetter
from typing import Any, TypeVar, dataclass_transform

__all__ = ["lean_dataclass"]

T = TypeVar("T")


@dataclass_transform(field_specifiers=(field,))
def lean_dataclass(
    *, frozen: bool = False, slots: bool = False, kw_only: bool = False, eq: bool = True
) -> Callable[[type[T]], type[T]]:
    """These arguments mean what they do for `dataclasses.dataclass`. The class needs at least one field."""

    def decorate(given: type[T]) -> type[T]:
        has_hash = eq and frozen
        cls: Any = dataclass(eq=False, repr=False, unsafe_hash=has_hash, slots=slots, kw_only=kw_only)(given)
        methods: dict[str, Any] = {"__repr__": _repr}
        if eq:
            # A class that has got a hash keeps it; any other loses that of `object`.
            methods |= {"__eq__": _equality(cls), "__hash__": None}
        if frozen and slots:  # pickled as a dataclass is, for a child of another release than its peer
            methods |= {"__getstate__": _values, "__setstate__": _set_values}
        for name in methods.keys() - vars(cls).keys():
            setattr(cls, name, methods[name])
        return cls  # type: ignore[no-any-return]

    return decorate


def _equality(cls: Any) -> Callable[[Any, Any], Any]:
    values = attrgetter(*[one.name for one in fields(cls) if one.compare])

    def equals(self: Any, other: Any) -> Any:
        return values(self) == values(other) if type(other) is type(self) else NotImplemented

    return equals


def _values(self: Any) -> list[Any]:
    return [getattr(self, one.name) for one in fields(self)]


def _set_values(self: Any, values: list[Any]) -> None:
    for one, value in zip(fields(self), values, strict=False):
        setattr(self, one.name, value)


def _repr(self: Any) -> str:
    shown = (f"{one.name}={getattr(self, one.name)!r}" for one in fields(self) if one.repr)
    return f"{type(self).__qualname__}({', '.join(shown)})"
