"""Pauses the garbage collector while many lasting objects are made.

Shell: changes the collector of this process, and counts its memory.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager

MANY_OBJECTS = 5_000  # the collector searches fewer within a millisecond

_is_search_due = False  # `many_rows` has moved objects past the collector


@contextmanager
def no_collections() -> Iterator[None]:
    """Do not look for garbage: what is made of a hundred thousand files stays alive, and makes none."""
    was_enabled = gc.isenabled()
    if was_enabled:  # otherwise another thread's pause may have just ended, and nobody would enable it again
        gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


@contextmanager
def many_lasting_objects() -> Iterator[None]:
    """Pause the collector, and move what the block has made to the oldest generation without a search."""
    with no_collections():
        before = gc.get_count()[0]
        yield
        if gc.get_count()[0] - before > MANY_OBJECTS:
            _make_old()


@contextmanager
def many_rows() -> Iterator[None]:
    """Like `many_lasting_objects`, for a block that a program may repeat.

    The collector does not count objects that are moved, and would never search again. So the next block
    begins with a search of all objects. That costs less only if the rows outnumber the others.
    """
    global _is_search_due  # noqa: PLW0603  # the collector is the process's
    if _is_search_due and gc.isenabled():
        gc.collect()
        _is_search_due = False
    before = sys.getallocatedblocks()
    with no_collections():
        yield
        if sys.getallocatedblocks() > 2 * before:
            _make_old()
            _is_search_due = True


def _make_old() -> None:
    if not gc.get_freeze_count():  # what the program has frozen must stay so
        gc.freeze()
        gc.unfreeze()
