"""What keys are, written from the contract alone: an oracle that shares nothing with the code it judges.

Two keys are one when they are equal in Python. Keys are ordered by rank, then value; numbers have one rank.
"""

from __future__ import annotations

import functools
import math
from typing import Any

from hypothesis import strategies as st

# Keys that are equal, or that a float or msgpack would take for one another, in key order.
CONFUSABLE: list[Any] = [
    None,
    -math.inf,
    -(2**70),
    -(2**63) - 1,
    -(2**63),
    -float(2**63),
    -(2**53) - 1,
    -float(2**53),
    False,
    0,
    -0.0,
    0.0,
    0.5,
    True,
    1,
    1.0,
    2**53,
    float(2**53),
    2**53 + 1,
    2**63 - 1,
    2**63,
    float(2**63),
    2**64 - 1,
    2**64,
    float(2**64),
    2**70,
    2**70 + 1,
    math.inf,
    "",
    "1",
    "None",
    "\ud800",
    "\ue000",
    b"",
    b"1",
    (),
    (None,),
    (-0.0,),
    (0.0,),
    (0, 1),
    (True,),
    (1,),
    (1.0,),
    (1, 0),
    (2**70,),
    ("",),
    ("a", None),
    ("a", "b"),
    ("\ud800",),
    (b"",),
    ((),),
    ((1,),),
    ((1.0,),),
]

scalars = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(),
    st.floats(allow_nan=False),
    st.text(st.characters()),
    st.binary(),
)
keys = st.one_of(
    st.sampled_from(CONFUSABLE),
    st.recursive(scalars, lambda inner: st.lists(inner, max_size=4).map(tuple), max_leaves=6),
)
values = st.recursive(
    st.one_of(scalars, st.just(math.nan)),
    lambda inner: st.one_of(
        st.lists(inner, max_size=4),
        st.lists(inner, max_size=4).map(tuple),
        st.dictionaries(st.one_of(st.text(), st.integers(), st.tuples(st.integers())), inner, max_size=3),
    ),
    max_leaves=8,
)


def exactly(value: Any) -> Any:
    """Return something that is equal for two values only if their types and bits are."""
    kind = type(value).__name__
    if isinstance(value, float):
        return kind, value.hex()
    if isinstance(value, (tuple, list)):
        return kind, tuple(map(exactly, value))
    if isinstance(value, dict):
        return kind, tuple((exactly(key), exactly(item)) for key, item in value.items())
    return kind, value


def compare(left: Any, right: Any) -> int:
    """Compare two keys as the contract says: rank, then value, tuples element by element."""
    ranks = {type(None): 0, bool: 1, int: 1, float: 1, str: 2, bytes: 3, tuple: 4}
    if found := ranks[type(left)] - ranks[type(right)]:
        return found
    if isinstance(left, tuple):
        for one, other in zip(left, right, strict=False):
            if found := compare(one, other):
                return found
        return len(left) - len(right)
    if left is None:
        return 0
    return int(left > right) - int(left < right)


in_order = functools.cmp_to_key(compare)
