"""A field that contradicts the sample, in a column whose numbers have separators.

Such a column is often one that a program never looks at, and then a stray field must not fail the job. Nobody
can tell which columns a function reads. So the row gets a value that fails as soon as anything uses it.
"""

from __future__ import annotations

from typing import Any, NoReturn, Self

from mapreduce.errors import InputError

_OPERATORS = "add sub mul truediv floordiv mod divmod pow"
_USES = (
    "eq ne lt le gt ge hash bool str repr format int float complex index round trunc floor ceil neg pos abs "
    "len iter getitem contains reduce_ex"
)


class UnreadField:
    """Raises `InputError` with its message on any use. A row that holds one can still be copied."""

    __slots__ = ("message", "problem")

    def __init__(self, place: str, problem: str) -> None:
        self.message = f"{place}: {problem}"
        self.problem = problem

    def __copy__(self) -> Self:
        return self

    def __deepcopy__(self, _: object) -> Self:
        return self

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):  # libraries probe for their protocols
            raise AttributeError(name)
        self.fail()

    def fail(self, *_: object) -> NoReturn:
        """Report the field."""
        raise InputError(self.message)


for _name in (*_USES.split(), *_OPERATORS.split(), *(f"r{one}" for one in _OPERATORS.split())):
    setattr(UnreadField, f"__{_name}__", UnreadField.fail)
