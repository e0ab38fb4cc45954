"""Peers that have only ringreduce get the modules that a step's reader needs."""

import pytest
import ringreduce as rr

from mapreduce.interfaces.datasets.columns.of_parquet import LayoutReader
from mapreduce.packing.specs.shipments import needed_by_engine


class OwnCrawls(rr.Warc):
    pass


@pytest.mark.parametrize(
    ("reader", "modules"),
    [
        (rr.Text, []),
        (rr.Parquet, ["numpy", "pyarrow"]),
        (LayoutReader, ["numpy", "pyarrow"]),
        (OwnCrawls, ["warcio"]),
    ],
)
def test_a_subclass_of_a_reader_needs_what_that_reader_needs(reader, modules):
    job = rr.Job(lambda row: [(1, row)], reader=reader())
    assert needed_by_engine(job, {"out_format": None, "params": None, "output": None}, []) == modules
