"""The cases: which machines run which job, and what happens meanwhile. Sizes and speeds are the true ones."""

from __future__ import annotations

from dataclasses import dataclass, replace


@dataclass(frozen=True, slots=True, kw_only=True)
class Host:
    """A machine.

    Attributes:
        speed: of each slot, relative to a usual machine.
        is_added: the ring to compare with lacks it.
        joins_after_s: it starts so long after the job; 0: before the input is put.
        disk_bytes: its quota; 0: none.
    """

    slots: int = 2
    mbit: float = 250
    speed: float = 1.0
    is_added: bool = False
    joins_after_s: float = 0.0
    disk_bytes: int = 0

    @property
    def bytes_per_s(self) -> float:
        """Of its link, each way."""
        return self.mbit * 125_000


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """A sort of a ring file, or with no `partitions` a job that only maps.

    Attributes:
        map_s, reduce_s: what all tasks of the stage compute, on one usual slot.
        row_bytes: as simulated.
        scale: a simulated byte stands for so many.
        jobs: how often the job runs.
        silent_s: one link carries nothing for so long, once the peers have sent a quarter of the input.
        loss_after_s: the last machine is lost so long after the job's start; 0: never.
        writes_only_keys: the output is much smaller than the shuffle.
    """

    hosts: tuple[Host, ...]
    size_bytes: int = 128 << 20
    split_bytes: int = 8 << 20
    row_bytes: int = 4096
    partitions: int = 12
    map_s: float = 2.0
    reduce_s: float = 2.0
    scale: int = 16
    jobs: int = 1
    silent_s: float = 0.0
    loss_after_s: float = 0.0
    writes_only_keys: bool = False
    replicas: int = 2

    def plain(self) -> Case:
        """Return the case to compare with: no added machines, and no silence."""
        return replace(self, hosts=tuple(host for host in self.hosts if not host.is_added), silent_s=0.0)


_THREE = (Host(),) * 3
_SLOW_LINK = Host(mbit=25, is_added=True)
_SLOW_MACHINE = Host(speed=1 / 3, is_added=True)
_SMALL = (Host(slots=1, is_added=True),) * 3
_COMPUTING = Case(hosts=(), size_bytes=1 << 20, split_bytes=64 << 10, row_bytes=1024, scale=1, map_s=1.0)
_HEADLINE = Case(hosts=(), size_bytes=100 << 20)
_TEN = (
    (32, 1000),
    (16, 1000),
    (16, 1000),
    (8, 1000),
    (8, 1000),
    (8, 500),
    (4, 1000),
    (4, 500),
    (4, 250),
    (4, 100),
)

CASES = {
    "slow-link": Case(hosts=(*_THREE, _SLOW_LINK), jobs=2),
    "slots": replace(_COMPUTING, hosts=(Host(slots=8), Host(slots=8), *_SMALL), partitions=64, reduce_s=160),
    "slots-sort": Case(hosts=(Host(slots=8), Host(slots=8), *_SMALL), partitions=32),
    "slow-machine": replace(_COMPUTING, hosts=(*_THREE, _SLOW_MACHINE), partitions=8, reduce_s=48),
    "joiner": replace(
        _COMPUTING,
        hosts=(*_THREE, Host(slots=6, is_added=True, joins_after_s=5)),
        partitions=48,
        reduce_s=160,
    ),
    "silence": replace(_HEADLINE, hosts=(Host(mbit=50),) * 4, partitions=8, silent_s=3.0),
    "equal": replace(
        _HEADLINE, hosts=(Host(mbit=50),) * 2 + (Host(mbit=50, is_added=True),) * 6, partitions=16
    ),
    "computing": replace(
        _COMPUTING,
        hosts=(*_THREE, _SLOW_LINK, _SLOW_MACHINE),
        split_bytes=8 << 10,
        partitions=0,
        map_s=240,
        reduce_s=0,
    ),
    "ten": Case(
        hosts=tuple(Host(slots=slots, mbit=mbit) for slots, mbit in _TEN),
        size_bytes=10**10,
        split_bytes=32 << 20,
        partitions=104,
        map_s=100,
        reduce_s=100,
        scale=128,
    ),
}
