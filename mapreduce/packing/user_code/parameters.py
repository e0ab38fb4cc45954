"""A job's parameters: from `--param K=V` to values of the types the job expects.

A job declares its parameters by their defaults, in `Job(params={...})` or as the arguments of a function
`job(rounds=10)` that makes the job.  The default's type is the parameter's type; so user code never parses
text, and a misspelt name is found before any work.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from inspect import Parameter
from types import FunctionType
from typing import Any

from mapreduce.errors import JobDefinitionError
from mapreduce.planned import PlannedJob
from mapreduce.system.annotations import (
    annotations_of,
    signature_of,
)
from mapreduce.system.spelling import closest

REQUIRED = Parameter.empty
"""Stands for the default of an argument that has none."""

_TRUTHS = dict.fromkeys(("yes", "true", "on", "1"), True) | dict.fromkeys(("no", "false", "off", "0"), False)
_READERS: dict[str, Any] = {
    "str": str,
    "int": int,
    "float": float,
    "bool": lambda text: _TRUTHS[text.lower()],
}
_EXPECTED = {"bool": "yes or no", "int": "a whole number", "float": "a number"}


def typed_params(job: PlannedJob, params: Mapping[str, str], also: Iterable[str] = ()) -> dict[str, Any]:
    """Give parameters written as text the types of the job's defaults.

    Args:
        job: If it declares no parameters, any name is accepted and its value stays text.
        also: These names are declared elsewhere. They serve the message about a wrong name.

    Raises:
        JobDefinitionError: an undeclared name, or a text that does not fit the default's type.
    """
    check_param_names(job, params, also)
    return {
        name: typed(name, text, job.params[name]) if name in job.params else text
        for name, text in params.items()
    }


def check_param_names(job: PlannedJob, names: Iterable[str], also: Iterable[str] = ()) -> None:
    """Raise `JobDefinitionError` for a parameter that the job does not declare, if it declares any."""
    declared = sorted(map(str, {*job.params, *also}))
    for name in names:
        if declared and name not in job.params:
            hint = f"{closest(str(name), declared)}; it has: {', '.join(declared)}"
            raise JobDefinitionError(f"the job has no parameter {name!r}{hint}")


def arguments_of(function: FunctionType) -> dict[str, tuple[Any, str]]:
    """Return {argument: (default or `REQUIRED`, name of its annotated type or "")}.

    Raises:
        JobDefinitionError: it has arguments that cannot be given by name.
    """
    arguments = signature_of(function, follow_wrapped=False).parameters.values()
    if any(one.kind not in (one.POSITIONAL_OR_KEYWORD, one.KEYWORD_ONLY) for one in arguments):
        raise JobDefinitionError(
            f"{function.__name__}() makes a job, so it must take named arguments only: no *, ** or /"
        )
    hints = annotations_of(function)
    return {one.name: (one.default, _type_name(hints.get(one.name))) for one in arguments}


def _type_name(annotation: Any) -> str:
    # With postponed evaluation an annotation is its source text.
    return annotation if isinstance(annotation, str) else getattr(annotation, "__name__", "")


def typed(name: str, text: str, default: Any, annotation: str = "") -> Any:
    """Give one parameter its type: the default's, or the annotation's where there is no default.

    Anything but str, bool, int and float is written as JSON; where neither default nor annotation says
    what is wanted, a text that is no JSON stays text.

    Raises:
        JobDefinitionError: the text does not fit.
    """
    open_ended = default is None or default is REQUIRED
    kind = annotation if open_ended else type(default).__name__
    try:
        if kind in _READERS:
            return _READERS[kind](text)
        return _from_json(text, None if open_ended else default)
    except (KeyError, ValueError):
        because = f"it is declared {kind}" if open_ended else f"the default is {default!r}"
        expected = _EXPECTED.get(kind, f"JSON for a {kind}")
        raise JobDefinitionError(f"--param {name}={text}: expected {expected}, as {because}") from None


def _from_json(text: str, default: Any) -> Any:
    import json

    if default is None:
        with suppress(ValueError):
            return json.loads(text)
        return text
    value = json.loads(text)
    if isinstance(default, tuple | set | frozenset) and isinstance(value, list):
        return type(default)(value)
    if not isinstance(value, type(default)):
        raise ValueError(value)
    return value
