"""Moves the large parts of a program's pickle into the store that holds large arguments.

What remains is a small *incomplete* pickle (`mapreduce.packing.user_code.state.incomplete`). The names in a
job's pickle decide which modules and packages travel, so it lists those of the parts that have left.

Shell: writes and reads files.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

from mapreduce.extensions.calls.pickle_pieces import LARGE_BYTES, Piece, PieceWriter, unpickler_of
from mapreduce.packing.user_code.state import incomplete
from mapreduce.plan import OWN_SIDE_FILE

if TYPE_CHECKING:
    from mapreduce.extensions.calls.large_values import LargeValues


MAX_INLINE_BYTES = 4 << 20  # of code and small objects; up to here, all their words stay visible


class ProgramStream(PieceWriter):
    """The file into which a program is pickled. `pickled` is what `getvalue` has returned."""

    def __init__(self, store: LargeValues) -> None:
        super().__init__(store, lingers=False)  # the former values of a global would fill the disk
        self.pickled = b""
        self._inline_bytes = 0
        self._names: set[str] = set()

    def cut(self) -> None:
        """End the present piece."""
        from mapreduce.packing.user_code.imported_names import deciding_strings  # workers need not import it

        fits = self._inline_bytes + len(self._pending) <= MAX_INLINE_BYTES
        if fits or len(self._pending) < LARGE_BYTES:
            self._inline_bytes += len(self._pending)
            self.pieces.append(bytes(self._pending))
            self._pending.clear()
        else:
            self._names |= deciding_strings(self._pending)
            super().cut()

    def getvalue(self) -> bytes:
        """End the pickle and return it; it is incomplete if it has large parts."""
        self.cut()
        if self.large:
            self.pickled = incomplete.pickle_of(partial(_opened, self.pieces, sorted(self._names)))
        else:
            self.pickled = self.whole()
        return self.pickled

    def whole(self) -> bytes:
        """Return the pickle with its large parts in it."""
        files = {}
        for value in self.large:
            with open(value.path, "rb") as file:
                files[value.digest] = file.read()
        return b"".join(piece if isinstance(piece, bytes) else files[piece] for piece in self.pieces)


def _opened(pieces: Sequence[Piece], _names: Sequence[str], side_files: Mapping[str, str]) -> object:
    return unpickler_of(pieces, lambda digest: side_files[OWN_SIDE_FILE + digest]).load()
