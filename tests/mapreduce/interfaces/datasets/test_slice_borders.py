"""A split is sliced only where its functions get the same rows and batches as without slices."""

from types import SimpleNamespace

import pytest

from mapreduce.interfaces.datasets.chain_stages import Stage
from mapreduce.interfaces.datasets.slicing.borders import sliceable_stages


@pytest.mark.parametrize(("first", "expected"), [("map", (2, 8)), ("filter", (1, 1)), ("flat_map", (1, 1))])
def test_batches_are_sliced_only_while_each_record_has_given_one_row(first, expected):
    calls = [SimpleNamespace(method=method, function=list) for method in (first, "map_batches")]
    assert sliceable_stages([Stage(calls[0]), Stage(calls[1], size=8)]) == expected
