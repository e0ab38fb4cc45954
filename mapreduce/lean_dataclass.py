"""A cheaper `dataclass` for the engine's own classes that every command or child imports.

`dataclasses` compiles up to six methods for each class, which together take a tenth of a small job's time.
Here it compiles only `__init__`, and all classes share the other methods. Only the type checker enforces
`frozen`, so the classes of the public interface are ordinary dataclasses.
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
        cls: Any = dataclass(eq=False, repr=False, slots=slots, kw_only=kw_only)(given)
        methods: dict[str, Any] = {"__repr__": _repr}
        if eq:
            methods |= _comparisons([one.name for one in fields(cls) if one.compare], frozen)
        if frozen and slots:  # pickled as a dataclass is, for a child of another release than its peer
            methods |= {"__getstate__": _values, "__setstate__": _set_values}
        for name in methods.keys() - vars(cls).keys():
            setattr(cls, name, methods[name])
        return cls  # type: ignore[no-any-return]

    return decorate


def _comparisons(names: list[str], is_hashable: bool) -> dict[str, Any]:
    values = attrgetter(*names)

    def equals(self: Any, other: Any) -> Any:
        return values(self) == values(other) if type(other) is type(self) else NotImplemented

    def __hash__(self: Any) -> int:  # noqa: N807  # it becomes that method
        return hash(values(self))

    return {"__eq__": equals, "__hash__": __hash__ if is_hashable else None}


def _values(self: Any) -> list[Any]:
    return [getattr(self, one.name) for one in fields(self)]


def _set_values(self: Any, values: list[Any]) -> None:
    for one, value in zip(fields(self), values, strict=False):
        setattr(self, one.name, value)


def _repr(self: Any) -> str:
    shown = (f"{one.name}={getattr(self, one.name)!r}" for one in fields(self) if one.repr)
    return f"{type(self).__qualname__}({', '.join(shown)})"
