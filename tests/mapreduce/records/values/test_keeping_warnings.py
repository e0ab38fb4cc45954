"""Only a plain `object()` that loses its identity in a copy gets a warning."""

import pickle
from argparse import Namespace

import pytest

from mapreduce.packing.user_code.sentinels import sentinel_reduction
from mapreduce.records.values.keeping import keep
from mapreduce.records.values.pickled import pickling


@pytest.mark.parametrize("kind", [object, Namespace])
def test_a_copy_warns_of_a_nameless_sentinel_but_not_of_another_instance(kind, capsys):
    value = kind()
    with pickling(pickle.loads, sentinel_reduction):
        assert keep(value) is not value
    assert ("arrives as another object" in capsys.readouterr().err) is (kind is object)
