"""The rings of the benchmark: equal machines, and unlike ones. Pure."""

from __future__ import annotations

from dataclasses import dataclass, replace


@dataclass(frozen=True, slots=True, kw_only=True)
class Peer:
    """One machine.

    Attributes:
        link_share: its link's speed, relative to a usual peer's.
        slowness: how many times as long the functions of `slow-map` and `slow-reduce` take on it.
        joins_after_s: it starts so long after the job; 0: with the ring.
        is_added: the ring to compare with lacks it.
    """

    slots: int = 2
    link_share: float = 1.0
    slowness: int = 1
    joins_after_s: float = 0.0
    is_added: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Layout:
    """The machines of a ring. Those that join late come last.

    Attributes:
        name: "" for equal machines.
        jobs: those that show its weakness.
        silent_s: in each job, one link drops all packets for so long.
    """

    name: str = ""
    peers: tuple[Peer, ...]
    jobs: tuple[str, ...] = ()
    silent_s: float = 0.0

    @property
    def has_joiner(self) -> bool:
        """Whether a machine joins during the job."""
        return any(peer.joins_after_s for peer in self.peers)

    def plain(self) -> Layout:
        """Return the ring to compare with: no added machines, and no silence."""
        peers = tuple(peer for peer in self.peers if not peer.is_added)
        return Layout(name=f"without {self.name}", peers=peers, jobs=self.jobs)

    def slowed(self, factor: int) -> Layout:
        """Return this ring with every machine's `slowness` multiplied."""
        return replace(self, peers=tuple(replace(one, slowness=factor * one.slowness) for one in self.peers))

    def strongest(self) -> list[int]:
        """Return the numbers of the peers with the most slots."""
        most = max(peer.slots for peer in self.peers)
        return [number for number, peer in enumerate(self.peers) if peer.slots == most]


def equal(peers: int, slots: int) -> Layout:
    """Return a ring of equal machines."""
    return Layout(peers=(Peer(slots=slots),) * peers)


_THREE = (Peer(),) * 3
_SLOW_LINK = Peer(link_share=0.1, is_added=True)
_SMALL = Peer(slots=1, is_added=True)
_LAYOUTS = (
    Layout(name="slow-link", peers=(*_THREE, _SLOW_LINK), jobs=("sort", "sort-again", "slow-map")),
    Layout(name="small", peers=(Peer(slots=8), Peer(slots=8), _SMALL, _SMALL, _SMALL), jobs=("slow-reduce",)),
    Layout(name="slow-machine", peers=(*_THREE, Peer(slowness=3, is_added=True)), jobs=("slow-reduce",)),
    Layout(
        name="joiner", peers=(*_THREE, Peer(slots=4, joins_after_s=8, is_added=True)), jobs=("slow-reduce",)
    ),
    Layout(name="silence", peers=(Peer(),) * 4, jobs=("sort",), silent_s=3.0),
    Layout(name="mixed", peers=(Peer(slots=4), Peer(), _SMALL, _SLOW_LINK), jobs=("sort",)),
)
UNLIKE = {layout.name: layout for layout in _LAYOUTS}
