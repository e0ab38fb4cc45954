"""Reads the annotations of user code, in the same way on every Python.

Since Python 3.14 a function `__annotate__` computes annotations on demand (PEP 649). They are then missing
from `vars(cls)`, and both `__annotations__` and `inspect.signature` raise `NameError` for a name that is
imported under `TYPE_CHECKING`. The closure of that function holds the whole class body, so it is neither
sent nor compared: its result is.
"""

from __future__ import annotations

import inspect
import typing
from collections.abc import Callable
from contextlib import suppress
from types import FunctionType
from typing import Any

_ARE_LAZY = "__annotate__" in vars(FunctionType)

LAZY_ATTRIBUTES = frozenset(
    {"__annotate__", "__annotate_func__", "__annotations_cache__", "__classdictcell__"}
)
"""Where a class of Python 3.14 keeps that function, its result and its view of the class body."""


def annotations_of(definition: Callable[..., object]) -> dict[str, Any]:
    """Return the annotations of a function or class. Strings stay; an undefined name is a `ForwardRef`."""
    if _ARE_LAZY:
        from annotationlib import Format, get_annotations  # type: ignore[import-not-found]  # new in 3.14

        for form in (Format.FORWARDREF, Format.STRING):
            with suppress(Exception):  # an annotation may be any expression, and has never run
                return dict(get_annotations(definition, format=form))
    else:
        with suppress(ValueError):  # a class may define `__annotations__` as a property
            return inspect.get_annotations(definition)
    return {}


def signature_of(function: Callable[..., object], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Return the parameters of a callable as `inspect.signature` does, but evaluate no annotation."""
    options: dict[str, Any] = {"follow_wrapped": follow_wrapped}
    if _ARE_LAZY:
        from annotationlib import Format

        options["annotation_format"] = Format.STRING
    return inspect.signature(function, **options)


def is_annotate_function(function: FunctionType) -> bool:
    """Whether Python has made this function to compute annotations."""
    return _ARE_LAZY and function.__code__.co_name == "__annotate__"


def is_alias(kind: type) -> bool:
    """Whether this is the class of the aliases that a `type` statement makes."""
    return kind.__name__ == "TypeAliasType" and kind.__module__ == "typing"


def is_type_parameter(kind: type) -> bool:
    """Whether this is the class of a `T`, `*Ts` or `**P`."""
    return kind.__name__ in ("TypeVar", "TypeVarTuple", "ParamSpec") and kind.__module__ == "typing"


def lazy_parts(hint: object) -> dict[str, Any]:
    """Return the "value" of an alias, or the "bound", "constraints" and "default" of a type parameter.

    Python evaluates these on demand (PEP 695). One that is absent or cannot be evaluated is left out.
    """
    no_default = getattr(typing, "NoDefault", None)
    absent = {"value": object(), "bound": None, "constraints": (), "default": no_default}
    parts = {}
    for name, if_absent in absent.items():
        with suppress(Exception):
            part = getattr(hint, f"__{name}__")
            if part != if_absent:
                parts[name] = part
    return parts
