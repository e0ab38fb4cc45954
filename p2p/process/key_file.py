"""A running peer reads `keys.json` again when it has changed, so that keys can be replaced without a stop.

An unusable file is logged and ignored. That is a damaged file, or one with another ring key, which requires
restarting all peers.

Shell: looks at a file.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from p2p.core.service import Effect, Timer
from p2p.errors import PeerError
from p2p.transport import keys
from p2p.transport.keys import KeySet

LOOK_EVERY_S = 2.0


@dataclass(eq=False, repr=False)
class KeyFile(Timer):
    """A service that reloads the key file. It handles no messages.

    Args:
        directory: It contains `keys.json`.
        held: This peer has read these keys there.
        take: It is given the keys that are valid from now on.
    """

    _directory: Path
    _held: KeySet
    _take: Callable[[KeySet], None]
    _log: Callable[[str], None]

    def __post_init__(self) -> None:
        self._state = self._look()

    def tick(self, now: float) -> Sequence[Effect]:
        """See `Service.tick`."""
        self.due_at = now + LOOK_EVERY_S
        state = self._look()
        if state not in (self._state, None):  # while it is moved away, what was read counts
            self._state = state
            self._read()
        return ()

    def _look(self) -> tuple[int, int, int] | None:
        try:
            found = os.stat(self._directory / keys.KEY_FILE)
        except OSError:
            return None
        return found.st_ino, found.st_mtime_ns, found.st_size

    def _read(self) -> None:
        try:
            found = keys.load(self._directory, self._held.cluster)
        except PeerError as error:
            self._log(f"the keys have changed and cannot be used: {error}")
            return
        if found.ring != self._held.ring or not found.may_serve:
            self._log("the keys are now those of another ring: they apply after a restart")
        elif found != self._held:
            self._held = found
            self._take(found)
            self._log("the keys have changed, and apply from now on")
