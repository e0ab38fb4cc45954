"""What lies on the disks of a ring, and what arrives there: the checks of a ring at rest."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import xxhash

from p2p.jobs.results.leases import LEASE_STAGE
from p2p.storage.segments import FILE_STAGE, parse_header
from p2p.storage.store import Store
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.machines import Machine

_VERSION = 200
_LATER_SEGMENT = b"RSEG" + _VERSION.to_bytes(8, "little") + xxhash.xxh3_128_digest(bytes([_VERSION]))


class Stored:
    """Watches the blocks and parts on all peers. Specs, records and leases are small, and do not count.

    Attributes:
        arrivals: a line for each block or part that a peer has begun to store.
    """

    def __init__(self, ring: Ring) -> None:
        self._ring = ring
        self._later: dict[Machine, Path] = {}
        self.arrivals: list[str] = []
        real = Store.receive

        def receive(store: Store, header: bytes, **options: Any) -> Any:
            writer = real(store, header, **options)
            parsed, machine = parse_header(header), ring.world.here()
            if _is_data(parsed.stage) and machine is not None:
                name = _name(parsed.job, parsed.stage, parsed.covers.attempts[0])
                self.arrivals.append(f"{name} to {machine.name} at {ring.now:.3f}")
            return writer

        ring.interception.replace(Store, "receive", receive)

    @contextmanager
    def nothing_moves(self, cause: str) -> Iterator[None]:
        """Check that no peer is sent a block or a part within the block."""
        before = len(self.arrivals)
        yield
        if moved := self.arrivals[before:]:
            self._ring.world.fail(f"{cause} has moved {len(moved)} copies, first {moved[0]}")
            self._ring.world.raise_if_broken()

    def _holders(self) -> dict[tuple[str, int, int], list[Machine]]:
        """Return the running holders of each (job, stage, attempt), once for each segment."""
        found = defaultdict(list)
        for machine in self._ring.peers:
            store = machine.engine.parts.store
            for job in store.jobs:
                for stage, covers in store.held(job):
                    for attempt in covers.attempts if _is_data(stage) else ():
                        found[job, stage, attempt].append(machine)
        return found

    def misplaced(self, among: Container[str] | None = None) -> str:
        """Say of what there are not exactly R copies, in R zones; or "". `among`: jobs and files."""
        for item, machines in self._holders().items():
            if among is not None and item[0] not in among:
                continue
            zones = {one.options.get("zone", one.name) for one in machines}
            if not len(machines) == len(zones) == self._ring.world.replicas:
                return f"{_name(*item)} lies on {', '.join(one.name for one in machines)}"
        return ""

    def add_later_segments(self) -> None:
        """Put a segment of a later release beside the data of each peer that has any."""
        for machine in self._ring.peers:
            if paths := machine.engine.parts.store.segments():
                beside = Path(self._ring.random.choice(paths))
                path = self._later[machine] = beside.with_name("0.1.1.later.seg")
                path.write_bytes(_LATER_SEGMENT)
                machine.disk.sync_all(self._ring.world.disks.number_of)

    def check_later_segments(self) -> None:
        """What a peer does not understand must outlast all repairs, scrubs and shortages of room."""
        for machine, path in self._later.items():
            if not machine.is_retired and not (path.exists() and path.read_bytes() == _LATER_SEGMENT):
                self._ring.world.fail(f"{machine.name} has deleted or changed a segment of a later release")


def _is_data(stage: int) -> bool:
    return stage == FILE_STAGE or 0 <= stage < LEASE_STAGE


def _name(job: str, stage: int, attempt: int) -> str:
    return f"{'block' if stage == FILE_STAGE else 'part'} {attempt} of {job[:8]}"
