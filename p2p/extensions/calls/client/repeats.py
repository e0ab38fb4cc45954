"""Stores the pieces of calls that are too small for a large value, but travel with batch after batch.

Storing a value costs round trips and files, so it does not pay for a piece that comes only a few times. A
piece therefore travels inside batches, once in each, until its copies add up to `LARGE_BYTES`. From then on
it is a large value (`p2p.extensions.calls.client.supplies`).

Shell: writes the files of values.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from contextlib import suppress
from typing import TYPE_CHECKING

from xxhash import xxh3_128_hexdigest

from mapreduce.extensions.calls.pickle_pieces import BULK_BYTES, LARGE_BYTES

if TYPE_CHECKING:
    from mapreduce.extensions.calls.call_writer import Pickled
    from mapreduce.extensions.calls.large_values import LargeValue, LargeValues


MAX_COUNTED = 4096
MAX_STORED = 256  # beyond this, the one that was unused for longest is dropped
FILE_READ_BYTES = 128  # a worker opens a stored piece for each call, which is worth so many bytes of a link


class Repeats:
    """The pieces that one executor has sent more than once."""

    def __init__(self, store: LargeValues) -> None:
        self._store = store
        self._sent_bytes: OrderedDict[str, int] = OrderedDict()  # by digest
        self._stored: OrderedDict[str, LargeValue] = OrderedDict()

    def shortened(self, calls: list[Pickled]) -> tuple[list[Pickled], list[LargeValue]]:
        """Return the calls of a batch with digests in place of stored pieces, and the values of those.

        Equal pieces that remain become one object, which the batch's pickle holds once.
        """
        uses = Counter(
            piece
            for call in calls
            if call.size_bytes >= BULK_BYTES
            for piece in call.pieces
            if len(piece) >= BULK_BYTES
        )
        if not uses:
            return calls, []
        replacements: dict[bytes | str, bytes | str] = {}
        values = []
        for piece, count in uses.items():
            assert isinstance(piece, bytes), "a digest is short"
            value = self._stored_value(piece, len(piece) - count * FILE_READ_BYTES)
            replacements[piece] = piece if value is None else value.digest
            if value is not None:
                values.append(value)
        shortened = [
            call._replace(pieces=tuple([replacements.get(piece, piece) for piece in call.pieces]))
            for call in calls
        ]
        return shortened, values

    def _stored_value(self, piece: bytes, saved_bytes: int) -> LargeValue | None:
        if saved_bytes <= 0:
            return None
        digest = xxh3_128_hexdigest(piece)
        if digest in self._stored:
            self._stored.move_to_end(digest)
            return self._stored[digest]
        sent_bytes = self._sent_bytes.pop(digest, 0) + len(piece)
        if sent_bytes > LARGE_BYTES:
            with suppress(OSError):  # with a full disk it stays in its batches
                self._stored[digest] = self._store.add(memoryview(piece), lingers=False)
                if len(self._stored) > MAX_STORED:
                    self._stored.popitem(last=False)
                return self._stored[digest]
        self._sent_bytes[digest] = sent_bytes
        if len(self._sent_bytes) > MAX_COUNTED:
            self._sent_bytes.popitem(last=False)
        return None
