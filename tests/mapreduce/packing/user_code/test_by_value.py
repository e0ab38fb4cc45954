"""What is sent by value arrives whole."""

from __future__ import annotations

import pickle
from functools import partialmethod

from mapreduce.packing.user_code.by_value import pickled_by_value


def test_a_class_keeps_its_partial_methods() -> None:
    class Scale:
        def apply(self, factor, number, *, offset):
            return factor * number + offset

        double = partialmethod(apply, 2, offset=1)

    assert pickle.loads(pickled_by_value(Scale))().double(5) == 11
