"""The methods of `Dataset` that return one total of all rows. Each is a short program of other methods.

Shell: they run jobs.
"""

from __future__ import annotations

from collections import Counter
from operator import add
from typing import TYPE_CHECKING, Any, TypeVar, cast

from mapreduce.errors import JobDefinitionError
from mapreduce.interfaces.datasets import verb_functions
from mapreduce.interfaces.datasets.api import verbs
from mapreduce.interfaces.datasets.api.action_methods import ActionMethods
from mapreduce.interfaces.datasets.api.other_keywords import with_hints_in_methods
from mapreduce.records.values.columns import short_repr

if TYPE_CHECKING:
    from mapreduce.interfaces.datasets.api.dataset import Dataset

__all__ = ["TotalMethods"]

T_co = TypeVar("T_co", covariant=True)


@with_hints_in_methods(())
class TotalMethods(ActionMethods[T_co]):
    """A base of `Dataset`."""

    __slots__ = ()

    def sum(self, column: str | None = None) -> Any:
        """Return the sum of the rows, or of one column. None is left out, and the sum of no values is 0.

        It adds numbers, as `aggregate` does. For arrays or other objects, use `reduce`.

        >>> rr.items([1, None, 4]).sum(), rr.items([{"price": 3}]).sum("price")
        (5, 3)
        """
        total = _total(self, "sum", column)
        return 0 if total is None else total

    def mean(self, column: str | None = None) -> Any:
        """Return the mean of the rows, or of one column. None is left out; without values it returns None.

        >>> rr.items([1, None, 4]).mean()
        2.5
        """
        return _total(self, "mean", column)

    def min(self, column: str | None = None) -> Any:
        """Return the least row, or the least value of a column, other than None and NaN; or else None.

        >>> rr.items([4, None, 1]).min()
        1
        """
        return _total(self, "min", column)

    def max(self, column: str | None = None) -> Any:
        """Return the greatest row or value, like `min`. `top` gives the row that has this value.

        >>> rr.items([{"price": 1}, {"price": 4}]).max("price")
        4
        """
        return _total(self, "max", column)

    def count_by_value(self) -> Counter[T_co]:
        """Return a `Counter` of the rows.

        >>> rr.items(["to", "be", "to"]).count_by_value().most_common()
        [('to', 2), ('be', 1)]
        """
        rows = cast("Dataset[T_co]", self)
        ones = rows._of(verbs.own(self._node, "map", verb_functions.with_one, "count_by_value()"))
        return Counter(dict(ones.reduce_by_key(add).collect()))


def _total(dataset: TotalMethods[Any], function: str, column: str | None) -> Any:
    rows = cast("Dataset[Any]", dataset)
    if column is None:
        column = verb_functions.ONLY_COLUMN
        rows = rows._of(verbs.own(rows._node, "map", verb_functions.as_column, f"{function}()"))
    elif not isinstance(column, str):
        raise JobDefinitionError(
            f"{function}({short_repr(column)}): expected the name of a column, or nothing; to compute the "
            "values, put a map before it"
        )
    (row,) = rows.aggregate({function: (function, column)}).collect()
    return row[function]
