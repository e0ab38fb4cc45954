"""How long the turns of the peer's loop take, and what the longest one was busy with.

A *turn* is one pass through the loop in `p2p.peer.loop`.

During a turn the peer reads no messages. After a few seconds clients give up on it and other peers suspect
it. Long work must therefore be split into steps, and these measurements show whether it is.

CPU contention also makes turns long.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

LONG_TURN_S = 0.5


class Turns:
    """Measures the turns of one loop.

    Args:
        log: It is told of each turn above `LONG_TURN_S`.

    Attributes:
        clock: It returns monotonic seconds, and is set when the loop starts to run.
    """

    def __init__(self, log: Callable[[str], None]) -> None:
        self.clock: Callable[[], float] = float
        self._log = log
        self._began_at = 0.0
        self._at = 0.0
        # The longest step of this turn.
        self._step_s = 0.0
        self._step = ""
        self._longest_s = 0.0
        self._longest = ""

    def begin(self) -> None:
        """A turn begins."""
        self._began_at = self._at = self.clock()
        self._step_s = 0.0

    def did(self, step: str) -> None:
        """Name what was done since the last call."""
        now = self.clock()
        if now - self._at > self._step_s:
            self._step_s = now - self._at
            self._step = step
        self._at = now

    def end(self) -> None:
        """The turn is over."""
        took_s = self._at - self._began_at
        if took_s > self._longest_s:
            self._longest_s = took_s
            self._longest = self._step
        if took_s > LONG_TURN_S:
            self._log(f"heard nothing for {took_s:.2f} s: {self._step} took {self._step_s:.2f} s")

    def counters(self) -> Mapping[str, int]:
        """Return the longest turn, once by itself and once under the name of its longest step."""
        if not self._longest:
            return {}
        longest_ms = round(self._longest_s * 1000)
        return {"longest_turn_ms": longest_ms, f"longest_turn_{self._longest}_ms": longest_ms}
