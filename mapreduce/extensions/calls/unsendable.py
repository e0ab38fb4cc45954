"""Names the variable that keeps a call from being pickled.

Shell: pickles the user's values on trial.
"""

from __future__ import annotations

from collections.abc import Sequence

from mapreduce.extensions.calls.objects.registry import NotShareable
from mapreduce.extensions.calls.pickling import CallPickler, Table
from mapreduce.packing.user_code.state.job_pickles import UnpicklableVariable
from mapreduce.packing.user_code.state.reach import Named, reach

_REMEDY = (
    "create open files and connections inside the function, or in the initializer; "
    "to share a lock, queue or value, take it from multiprocessing or its Manager()"
)
_FOR_A_LOGGER = "import or create the logger inside the function, or in a module of yours"


def why_unsendable(definitions: Sequence[object], error: BaseException) -> str:
    """Return the message for functions and classes whose pickling has raised `error`."""
    remedy = ""
    if isinstance(error, UnpicklableVariable):
        remedy = error.remedy and f"; or {error.remedy}"
        error = error.__cause__ or error
    named = _variable_that_raises(definitions, error)
    variable = "a value that the function uses" if named is None else _called(named)
    advice = _advice(error, named and named.value)
    return f"{variable} cannot be sent to workers: {error}{advice}{remedy if _REMEDY in advice else ''}"


def note_on_unsendable(name: str, value: object, error: BaseException) -> str:
    """Return a note for the error that pickling a part of a call has raised."""
    named = _variable_that_raises([value], error) if callable(value) else None
    culprit = name if named is None else f"{_called(named)} of {name}"
    return f"{culprit} cannot be sent to workers{_advice(error, value if named is None else named.value)}"


def _called(named: Named) -> str:
    return f"the {named.role} `{named.name}`"


def _advice(error: BaseException, culprit: object) -> str:
    if any("Logger" in kind.__name__ for kind in type(culprit).__mro__):  # also of loguru and structlog
        return f"; {_FOR_A_LOGGER}"
    return "" if isinstance(error, NotShareable) else f"; {_REMEDY}"


def _variable_that_raises(values: Sequence[object], error: BaseException) -> Named | None:
    found = reach(values)
    in_modules = set(map(id, found.places.values()))  # workers mostly make their own, so these come last
    for named in sorted(found.named, key=lambda named: id(named.value) in in_modules):
        if not named.role:
            continue
        try:
            CallPickler(lambda _: None, Table()).dump(named.value)
        except Exception as raised:
            if str(raised) == str(error):
                return named
    return None
