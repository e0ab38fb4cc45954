"""The speed of each host's link, and the bytes that have crossed it.

A host has one queue for what it sends and one for what it receives, as behind a switch. A frame waits in the
sender's, and then in the receiver's. So transfers share a link, and pings wait behind them.
A switch passes on each packet at once, so on idle links a frame takes only the time of the slower one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection
from math import inf

from tools.simulation.peers.kernel import Kernel


class Bandwidth:
    """The links of all hosts.

    Attributes:
        bytes_per_s: by host, in each direction. Other hosts have no limit.
        scale: each byte of data stands for so many. Peers' messages have their true size, so they count less.
        client_scale: the same for what clients send and get. It is 1 while their messages carry data.
    """

    def __init__(self, kernel: Kernel) -> None:
        self.bytes_per_s: dict[str, float] = {}
        self.scale = self.client_scale = 1
        self._kernel = kernel
        self._carried: Counter[tuple[str, str]] = Counter()
        self._free_at: dict[tuple[str, str], float] = {}

    def carry(self, source: str, target: str, size_bytes: int, passed: Callable[[], None]) -> None:
        """Call `passed` when a frame has crossed both links."""
        if source == target:
            passed()
            return
        self._carried[source, target] += size_bytes
        sending_s = size_bytes / self.bytes_per_s.get(source, inf)
        self._queue(
            source, "up", size_bytes, lambda: self._queue(target, "down", size_bytes, passed, sending_s)
        )

    def stall(self, host: str, seconds: float) -> None:
        """Let a host's link carry nothing for a while. As with TCP, frames are late but not lost."""
        for queue in ((host, "up"), (host, "down")):
            self._free_at[queue] = max(self._kernel.now, self._free_at.get(queue, 0.0)) + seconds

    def bytes_between(self, hosts: Collection[str]) -> int:
        """Return what these hosts have sent to each other so far."""
        return sum(size for (one, other), size in self._carried.items() if one in hosts and other in hosts)

    def carried(self) -> Counter[tuple[str, str]]:
        """Return the bytes so far, by sender and receiver."""
        return self._carried.copy()

    def _queue(
        self, host: str, direction: str, size_bytes: int, passed: Callable[[], None], arriving_s: float = 0.0
    ) -> None:
        """Pass a frame whose first packet came `arriving_s` ago."""
        if host not in self.bytes_per_s:
            passed()
            return
        begins_at = max(self._kernel.now - arriving_s, self._free_at.get((host, direction), 0.0))
        ends_at = self._free_at[host, direction] = begins_at + size_bytes / self.bytes_per_s[host]
        self._kernel.at(max(self._kernel.now, ends_at), passed)
