"""SHA-256 for a file that is hashed again and again while it grows, as a log is at each merge of lines.

The process remembers the state of SHA-256 after each large piece, under the xxh3-128 of all bytes up to
there. A later hash of the same bytes takes that state. So known bytes are still read, but only by xxh3, which
is many times faster. No stamp is trusted, and no state can be stale.
"""

from __future__ import annotations

from hashlib import sha256

from xxhash import xxh3_128

LEAST_PIECE_BYTES = 64 << 10
MAX_STATES = 16_384  # then all are forgotten

_EMPTY = sha256()
_states = {xxh3_128().digest(): _EMPTY}


class GrowingHash:
    """Stands in for `hashlib.sha256()`. It is fast if the pieces are cut as they were before."""

    def __init__(self) -> None:
        self._key = xxh3_128()
        self._state = _EMPTY  # others may have it too, so it is never changed

    def update(self, piece: bytes) -> None:
        """Add bytes."""
        self._key.update(piece)
        key = self._key.digest()
        state = _states.get(key)
        if state is None:
            state = self._state.copy()
            state.update(piece)
            if len(piece) >= LEAST_PIECE_BYTES:
                if len(_states) >= MAX_STATES:
                    _states.clear()
                _states[key] = state
        self._state = state

    def hexdigest(self) -> str:
        """Return the SHA-256 of all bytes so far."""
        return self._state.hexdigest()
