"""Joins and conversions give the same results with and without the compiled core."""

from __future__ import annotations

from random import Random

import pytest

from mapreduce.records import compiled
from tools.checks.core import fuzzing, named_rows
from tools.checks.core.data import Data

pytestmark = pytest.mark.skipif(compiled.core is None, reason=compiled.status)


@pytest.mark.parametrize("check", named_rows.CHECKS)
def test_generated_rows_give_the_same_results_without_the_core(check: fuzzing.Check) -> None:
    for seed in range(12):
        fuzzing.compare(check, Data(Random(seed)).pairs())
