"""Keeps resolving the names of `--join` that had no address when the peer started.

Machines that start together may get their names later. A look-up can take many seconds, so a thread does it.

Shell: resolves names in a thread.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from math import inf

from p2p.core.service import Effect, Timer
from p2p.errors import NameNotResolved
from p2p.transport.addresses import parse_address, resolve

RETRY_S = 5.0


class LateSeeds(Timer):
    """A service that looks the names up again and again. It handles no messages.

    Args:
        names: These addresses did not resolve.
        add: It takes a resolved address and the time.
    """

    def __init__(
        self, names: Sequence[str], add: Callable[[str, float], None], log: Callable[[str], None]
    ) -> None:
        self._found = dict.fromkeys(names, "")  # written by the thread while it lives, else by `tick`
        self._add = add
        self._log = log
        self._thread = threading.Thread()

    def start(self, now: float) -> Sequence[Effect]:
        """See `Service.start`."""
        self.due_at = now + RETRY_S if self._found else inf
        return ()

    def tick(self, now: float) -> Sequence[Effect]:
        """Pass on what the last look-up has found, and begin the next."""
        if not self._thread.is_alive():
            for name in [name for name, address in self._found.items() if address]:
                self._log(f"--join: {name} resolves to {self._found[name]}")
                self._add(self._found.pop(name), now)
            if self._found:
                self._thread = threading.Thread(target=self._look_up, daemon=True)
                self._thread.start()
        return self.start(now)

    def _look_up(self) -> None:
        for name in self._found:
            with suppress(NameNotResolved):
                self._found[name] = str(resolve(parse_address(name)))
