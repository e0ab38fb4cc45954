"""Peers drop every block of an upload as soon as they may (`p2p.files.blobs.mapped_blocks`).

Whatever happens meanwhile, the job gives the right answer. Unless two disks are lost at once, no task misses
its input, the client does not resubmit, and no dropped block comes back.

In half of the seeds, the lines themselves are shuffled. The faults then come once peers have freed runs too
(`p2p.storage.freed_runs`), so that some parts are the only form of their data on the ring.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterable, Iterator
from contextlib import chdir
from pathlib import Path
from random import Random
from typing import Any

from mapreduce import Job, Step, Text
from mapreduce.packing.specs import configuring
from p2p import blocks
from p2p.client.sending import submission
from p2p.client.swarm import Swarm
from p2p.files.absences import REPAIR_AFTER_S
from p2p.files.service import FORGETS_AFTER_S
from p2p.storage.freed_runs import FreedRuns
from p2p.storage.store import Store
from tools.simulation.peers.interception import WALL_S
from tools.simulation.peers.long.loops import packed
from tools.simulation.peers.long.power import UPLOAD, upload_local_files
from tools.simulation.peers.long.ring import HEALING_S, Ring
from tools.simulation.peers.long.users import CALL_LIMIT_S, Users
from tools.simulation.peers.machines import TOKEN

EVENTS = ("takeover", "reboots", "two losses", "later step", "detached reader", "late reader", "drain")
BLOCK_BYTES = 80 << 10
LINE_BYTES = (30_000, 30_000, 60_000, 60_000, 300_000)  # the longest spans several splits
READER = Text(max_record_bytes=max(LINE_BYTES) + 1)
LINES = 60
LINE_S = 2.0
LOST_AFTER_S = 20


def measure(line: str) -> Iterator[tuple[int, int]]:
    """Emit a line's number and length, after a time that varies, so that tasks end out of order."""
    time.sleep(LINE_S * (int(line[:4]) % 3))
    yield int(line[:4]), len(line)


def add_up(number: int, lengths: Iterable[int]) -> Iterator[tuple[int, int]]:
    """Emit the sum of a line's lengths."""
    time.sleep(LINE_S / 4)
    yield number, sum(lengths)


def scramble(line: str) -> Iterator[tuple[int, bytes]]:
    """Emit a line's number, and as many bytes as it has, which do not compress."""
    number = int(line[:4])
    yield number, Random(number).randbytes(len(line))


def unscramble(number: int, values: Iterable[bytes]) -> Iterator[tuple[int, int]]:
    """Emit the number of a line's intact bytes."""
    time.sleep(LINE_S / 2)
    yield number, sum(len(value) for value in values if value == Random(number).randbytes(len(value)))


def mapped(ring: Ring, users: Users) -> None:
    """The seeds go through `EVENTS`."""
    ring.interception.replace(configuring, "pack", packed)
    ring.interception.replace(submission, "_upload_temporary_inputs", upload_local_files)
    ring.interception.replace(blocks, "LEAST_BLOCK_BYTES", BLOCK_BYTES)
    ring.profile = "lan"
    event = EVENTS[ring.world.seed % len(EVENTS)]
    wait_s = LOST_AFTER_S if event == "two losses" else REPAIR_AFTER_S
    ring.next_options = [{"repair_after_s": wait_s} for _ in range(4)]
    ring.found(4)
    ring.wait(FORGETS_AFTER_S)
    os.makedirs(ring.world.home.disk.directory, exist_ok=True)
    with chdir(ring.world.home.disk.directory):
        _Story(ring, users, event).play()


class _Story:
    def __init__(self, ring: Ring, users: Users, event: str) -> None:
        self._ring, self._users, self._world, self._event = ring, users, ring.world, event
        self._drops = 0
        self._shuffles = event != "later step" and ring.world.seed // len(EVENTS) % 2 == 0
        self._freeings = 0
        self._lengths = ring.random.choices(LINE_BYTES, k=LINES // 2 if self._shuffles else LINES)

    def play(self) -> None:
        """Run the jobs to their end."""
        ring = self._ring
        lines = (f"{number:04}".ljust(length, "x") + "\n" for number, length in enumerate(self._lengths))
        Path(UPLOAD).write_text("".join(lines), encoding="ascii")
        os.utime(UPLOAD, (WALL_S, WALL_S))
        self._press_stores()
        client = self._users.call("job", self._follow, must=True)
        if self._event == "detached reader":
            self._users.call("detached job", self._detach, must=True)
        else:
            if not ring.wait(HEALING_S, lambda: self._drops > 0):
                self._world.fail("no block has yielded")
            if self._shuffles and not ring.wait(CALL_LIMIT_S, lambda: self._freeings > 0):
                self._world.fail("no run was freed")
            longest_s = LINE_S / 2 if self._shuffles else 4 * LINE_S
            ring.wait(ring.random.uniform(0, longest_s), lambda: client.is_over)
            self._disturb()
        self._users.finish()
        # Tasks fetch a few copies more, and a second job sends the blocks again.
        if self._drops > 8 * sum(self._lengths) // BLOCK_BYTES:
            self._world.fail(f"G18: {self._drops} blocks were dropped")

    def _press_stores(self) -> None:
        real = Store.make_room
        real_free = FreedRuns.free

        def make_room(store: Store, more_bytes: int) -> None:
            while store.spares.drop_mapped_input():
                self._drops += 1
            real(store, more_bytes)

        def free(runs: FreedRuns, *request: Any) -> None:
            self._freeings += 1
            real_free(runs, *request)

        self._ring.interception.replace(Store, "make_room", make_room)
        self._ring.interception.replace(FreedRuns, "free", free)

    def _disturb(self) -> None:
        ring = self._ring
        two = ring.random.sample(ring.peers, 2)
        match self._event:
            case "takeover":
                ring.lose(next(one for one in ring.peers if any("leads job" in line for line in one.log)))
            case "reboots":
                ring.restart(ring.random.choice((two, ring.peers)))
            case "two losses":
                for machine in two:
                    ring.lose(machine)
                    ring.add()
            case "late reader":
                self._users.call("detached job", self._detach, must=True)
            case "drain":
                ring.dismiss(two[:1])

    def _follow(self, addresses: list[str]) -> None:
        reads = 2 if self._event == "later step" else 1
        job = Job(scramble, unscramble, reader=READER, partitions=12) if self._shuffles else _job(reads)
        with Swarm(addresses, token=TOKEN) as swarm:
            result = job.run([UPLOAD], on=swarm, split_bytes=BLOCK_BYTES, on_message=self._hear)
            self._check(result, reads)

    def _detach(self, addresses: list[str]) -> None:
        with Swarm(addresses, token=TOKEN) as swarm:
            handle = swarm.submit(_job(2), [UPLOAD], split_bytes=BLOCK_BYTES, out_format="msgpack")
            handle.wait(CALL_LIMIT_S)
            self._check(handle.result(), 2)

    def _hear(self, line: str) -> None:
        self._world.note(line)
        if "uploaded input" in line and self._event != "two losses":
            self._world.fail(f"G4: {line}")

    def _check(self, pairs: Iterable[tuple[int, int]], reads: int) -> None:
        if sorted(pairs) != [(number, reads * length) for number, length in enumerate(self._lengths)]:
            self._world.fail("the job gave a wrong answer")


def _job(reads: int) -> Job:
    """Return a job with so many steps that read the input."""
    steps = {f"read{number}": Step(mapper=measure, reader=READER) for number in range(reads)}
    return Job(steps={**steps, "sum": Step(reducer=add_up, after=tuple(steps), partitions=4)})
