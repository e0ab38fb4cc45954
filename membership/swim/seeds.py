"""Seed addresses, which are used to join and are retried indefinitely.

Once a node answers at a seed's address, the seed counts as answered while that node is in the ring. If the
node dies, the address is retried, because it may be the only link to another partition. A seed that has never
answered is reported once and retried.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from membership.bounds import NodeId


@dataclass(slots=True)
class Seed:
    """One address.

    Attributes:
        address: It has the form "host:port".
        number: It identifies the last `SyncRequest` sent there, and is -1 before the first.
        node: This node answered there last.
        announced: The seed's silence has been reported.
    """

    address: str
    number: int = -1
    node: NodeId | None = None
    announced: bool = False


class Seeds:
    """All seeds of a peer, in the order given, each once."""

    __slots__ = ("_seeds",)

    def __init__(self, addresses: Sequence[str]) -> None:
        self._seeds = [Seed(address) for address in dict.fromkeys(addresses)]

    def add(self, address: str) -> None:
        """Take a further seed."""
        if all(seed.address != address for seed in self._seeds):
            self._seeds.append(Seed(address))

    def answered(self, number: int, node: NodeId) -> None:
        """Note that `node` answered the request with this number, if it went to a seed."""
        for seed in self._seeds:
            if seed.number == number:
                seed.node = node

    def heard_from(self, address: str, node: NodeId) -> None:
        """Note that `node` uses this address, if it is a seed's."""
        for seed in self._seeds:
            if seed.address == address:
                seed.node = node

    def silent(self, is_here: Callable[[NodeId], bool]) -> list[Seed]:
        """Return the seeds at which no current member is known."""
        return [seed for seed in self._seeds if seed.node is None or not is_here(seed.node)]
