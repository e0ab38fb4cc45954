"""The job of `sample_divided.py`. Its rows are so slow that their task is divided."""

import time
from collections.abc import Iterator

from mapreduce import Job, identity

ROW_S = 0.2


def mapper(line: str) -> Iterator[tuple[int, int]]:
    """Square a number slowly."""
    time.sleep(ROW_S)
    yield int(line), int(line) ** 2


job = Job(mapper=mapper, reducer=identity, partitions=1, divisible=True)
