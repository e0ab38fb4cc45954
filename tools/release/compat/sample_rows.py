"""The functions of the datasets in `sample_ranges.py` and `sample_urls.py`."""

import time
from collections.abc import Iterable, Iterator
from random import Random

PADDING_BYTES = 1 << 20  # the 18 rows exceed what one reduce task gets


def padded(item: int) -> Iterator[tuple[str, tuple[int, bytes]]]:
    """Yield large pairs that do not compress."""
    for key in "fedcba":
        yield key, (item, Random(f"{item}{key}").randbytes(PADDING_BYTES))


def firsts(key: str, values: Iterable[tuple[int, bytes]]) -> Iterator[tuple[str, list[int]]]:
    """Drop the padding."""
    yield key, [item for item, _ in values]


def shouted(line: str) -> str:
    """Return a line in capitals."""
    time.sleep(0)  # a function that is known to be quick gets no slices
    return line.upper()


def with_own_column(line: str) -> dict[str, int]:
    """Return a row with a column that no other row has."""
    return {"shared": 1, line: 2}
