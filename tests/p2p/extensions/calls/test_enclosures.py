"""Which large arguments of a pool's calls are *enclosed* in their batch, and which are *stored* on the ring.

Enclosing is cheaper for a value that one call uses, and storing for one that many use. `Enclosures.choose`
returns the values that a batch encloses, so whatever it leaves out is stored.
"""

from __future__ import annotations

import os
import pickle
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from itertools import count

import pytest

from mapreduce.extensions.calls.call_writer import Pickled
from mapreduce.extensions.calls.large_values import LargeValue, LargeValues
from mapreduce.extensions.calls.pickle_pieces import LARGE_BYTES, PieceWriter, unpickler_of
from mapreduce.extensions.calls.programs import Packer, Series
from p2p.extensions.calls.client.batches import (
    FIRST_STORED,
    MAX_BATCH_BYTES,
    MAX_UNFINISHED_BYTES,
    MAX_VALUE_BYTES,
    Enclosures,
    with_enclosed,
)
from p2p.messages import calls as q
from tests.p2p.extensions.calls.test_client_side import PROGRAM, A, B, Ring

MIB = 1 << 20
NO_MEMORY_LIMIT = 0
_numbers = count()


def new_calls(length: int, size_bytes: int = MIB) -> list[Pickled]:
    """Return calls that each have one large argument, which no other call has."""
    return [Pickled((), (LargeValue(str(next(_numbers)), "", size_bytes, uses=1),)) for _ in range(length)]


def calls_of_map(large: LargeValues, function: object, *arguments: tuple[object, ...]) -> list[Pickled]:
    """Pickle a call for each tuple of arguments, as one `map` does."""
    packer = Packer(large, None, ())
    series = Series()
    return [packer.prepare((function, *own), {}, series)[1] for own in arguments]


@pytest.fixture
def enclosures() -> Enclosures:
    """A chooser that is past an executor's first values, which it always stores."""
    enclosures = Enclosures()
    assert not enclosures.choose(new_calls(FIRST_STORED), NO_MEMORY_LIMIT)
    return enclosures


@pytest.fixture
def large() -> Iterator[LargeValues]:
    with closing(LargeValues(None)) as large:
        yield large


def test_an_argument_travels_in_its_batch_and_is_stored_for_a_retry(large: LargeValues) -> None:
    ring = Ring()
    argument = b"a" * LARGE_BYTES
    _, call = Packer(large, None, ()).prepare((len, argument), {})
    ring.batches.add(A, 1, PROGRAM, new_calls(FIRST_STORED), 1.0)  # the first values are always stored
    ring.batches.add(A, 2, PROGRAM, [call], 1.0)
    ring.errands.accept()
    ring.run(1)
    first_try = ring.seen(q.RunBatch)[-1]
    assert argument in first_try.calls
    assert not first_try.values
    assert ring.errands.uploads == 1  # only for batch 1

    ring.batches.receive(q.BatchEnded(2))
    ring.batches.add(B, 3, PROGRAM, [call], 1.0)
    ring.run(1)
    _, _, retry = ring.seen(q.RunBatch)
    assert argument not in retry.calls
    assert len(retry.values) == 1


def test_only_the_argument_that_no_waiting_call_shares_is_enclosed(
    enclosures: Enclosures, large: LargeValues
) -> None:
    bound, shared, first, second = (bytes([number]) * LARGE_BYTES for number in range(4))
    sent, _waiting = calls_of_map(large, partial(max, bound), (shared, first), (shared, second))
    own_argument = sent.large[-1]
    assert enclosures.choose([sent], NO_MEMORY_LIMIT) == [own_argument]


def test_a_value_bound_to_a_mapped_function_is_stored(enclosures: Enclosures, large: LargeValues) -> None:
    calls = calls_of_map(large, partial(max, bytes(LARGE_BYTES)), (0,), (1,))
    assert all(call.large for call in calls)
    assert not enclosures.choose(calls, NO_MEMORY_LIMIT)


@pytest.mark.parametrize("is_new_object", [False, True])
def test_enclosing_stops_when_each_value_is_used_twice(enclosures: Enclosures, is_new_object: bool) -> None:
    enclosed = []
    for first_call in new_calls(20):
        enclosed += enclosures.choose([first_call], NO_MEMORY_LIMIT)
        (value,) = first_call.large
        if is_new_object:  # the client had forgotten the value, so only its digest shows the second use
            value = replace(value)
        else:
            value.uses += 1
        second_call = Pickled((), (value,))
        enclosed += enclosures.choose([second_call], NO_MEMORY_LIMIT)
    assert len(enclosed) == 1  # the first wrong guess


def test_retries_do_not_stop_enclosing(enclosures: Enclosures) -> None:
    calls = new_calls(4)
    assert len(enclosures.choose(calls, NO_MEMORY_LIMIT)) == 4
    assert not enclosures.choose(calls, NO_MEMORY_LIMIT)  # the same calls again
    assert enclosures.choose(new_calls(1), NO_MEMORY_LIMIT)


def test_a_value_is_stored_if_it_is_huge_or_its_worker_is_small(enclosures: Enclosures) -> None:
    assert not enclosures.choose(new_calls(1, MAX_VALUE_BYTES + 1), NO_MEMORY_LIMIT)
    assert not enclosures.choose(new_calls(1), worker_bytes=16 * MIB)


def test_enclosed_bytes_are_limited_for_each_batch_and_for_all_unfinished_ones(
    enclosures: Enclosures,
) -> None:
    batches = [enclosures.choose(new_calls(100), NO_MEMORY_LIMIT) for _ in range(20)]
    assert len(batches[0]) * MIB == MAX_BATCH_BYTES
    assert sum(map(len, batches)) * MIB == MAX_UNFINISHED_BYTES
    enclosures.release(batches[0])
    assert enclosures.choose(new_calls(1), NO_MEMORY_LIMIT)


def test_a_pickle_opens_whichever_of_its_values_is_enclosed(large: LargeValues) -> None:
    numpy = pytest.importorskip("numpy")
    array = numpy.arange(LARGE_BYTES)
    plain = [b"N0" * LARGE_BYTES, list(range(LARGE_BYTES))]  # the first begins like an array's mark
    writer = PieceWriter(large)
    pickle.dump((array, plain), writer, protocol=5)
    writer.cut()
    paths = {value.digest: value.path for value in writer.large}
    for value in writer.large:
        (call,) = with_enclosed([Pickled(tuple(writer.pieces))], [value])
        opened_array, opened_plain = unpickler_of(call.pieces, paths.__getitem__).load()
        assert opened_plain == plain
        assert opened_array.flags.writeable
        assert (opened_array == array).all()


def test_a_small_piece_that_repeats_is_stored_once_its_copies_add_up(large: LargeValues) -> None:
    ring = Ring(large=large)
    common = bytes(LARGE_BYTES // 4 - 1000)  # four copies are not yet large, but five are
    packer = Packer(large, None, ())
    for batch in range(1, 11):
        calls = [packer.prepare((len, (common, batch, index)), {})[1] for index in range(3)]
        ring.batches.add(A, batch, PROGRAM, calls, 1.0)
    ring.errands.accept()
    ring.run(2)
    orders = ring.seen(q.RunBatch)
    enclosed_copies = [len(order.calls) // len(common) for order in orders]
    stored_values = [len(order.values) for order in orders]
    assert enclosed_copies == [1] * 4 + [0] * 6  # the three calls of a batch share one copy
    assert stored_values == [0] * 4 + [1] * 6
    assert ring.errands.uploads == 1

    # A worker still gets the last call's arguments, from the stored value.
    last_call = pickle.loads(orders[-1].calls)[2]
    unpickler = unpickler_of(last_call, partial(os.path.join, large._work.path))
    assert unpickler.load() == (1, ())  # one argument, and no keywords
    assert unpickler.load() is len
    assert unpickler.load() == (common, 10, 2)
