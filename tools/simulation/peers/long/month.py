"""A month of a ring with unlike disks, which nobody looks after.

A day has one event. In the night one machine, always the same, is off while a job runs. After the event, and
again in the morning, the ring must come to rest: R copies of everything, no more, and nothing on its way.

Idle peers cost as much CPU as busy ones, so the clocks jump over the time in which peers only wait.
"""

from __future__ import annotations

import io
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random
from typing import Any

from mapreduce import Job, task
from mapreduce.packing.specs import configuring
from mapreduce.packing.specs.spec import MAX_TTL_S
from membership.swim.swim import Swim
from p2p.blocks import AFTER_BYTES, attempt_of
from p2p.client.receiving.download import Download
from p2p.client.swarm import Swarm
from p2p.files.absences import REPAIR_AFTER_S
from p2p.storage.segments import FILE_STAGE
from tools.simulation.peers.kinds import Fault
from tools.simulation.peers.long.loops import packed
from tools.simulation.peers.long.power import PowerCut
from tools.simulation.peers.long.ring import DAY_S, Ring
from tools.simulation.peers.long.stored import Stored
from tools.simulation.peers.long.users import LINE_BYTES, LINES, Users, file_client, lines_of
from tools.simulation.peers.machines import TOKEN
from tools.simulation.peers.promises import Item

DAYS = 29  # and the day of the founding
HOUR_S = 3_600.0
BLOCK_BYTES = 8 << 10
SEGMENT_BYTES = BLOCK_BYTES + AFTER_BYTES
DISK_BYTES = 20 * SEGMENT_BYTES
SMALL_DISK_BYTES = 3 * SEGMENT_BYTES
ROOMY, TIGHT = 0.2, 0.6  # the share of all disks that files take
RERUNS = 6
FITTING_RESULTS = 4
DOZE_S = 5.0  # what peers have reported before such a jump still counts as fresh
AWAKE_S = 0.6
JUMPS_S = (DOZE_S, DOZE_S, DOZE_S, 120.0) * 5


def month(ring: Ring, users: Users) -> None:
    """Three days of the month have an event, and one of them a night. The others are skipped."""
    days = ring.random.sample(range(DAYS), 3)
    _Month(ring, users).live(days, nights=days[:1])


def whole_month(ring: Ring, users: Users) -> None:
    """No day and no night is skipped."""
    _Month(ring, users).live(list(range(DAYS)), nights=list(range(DAYS)))


def inflate(line: str) -> Iterator[tuple[str, str]]:
    """Emit a line with as many bytes as the job asks for."""
    yield line, _noise(line, task.params["bytes"])


def _noise(line: str, size_bytes: int) -> str:
    return Random(line).randbytes(size_bytes // 2).hex()


class _Month:
    """The ring of one month, with its files and a result that are to last."""

    def __init__(self, ring: Ring, users: Users) -> None:
        self._ring, self._users, self._world, self._random = ring, users, ring.world, ring.random
        self._stored = Stored(ring)
        ring.interception.replace(configuring, "pack", packed)
        ring.interception.replace(configuring, "repack", lambda job, _code: packed(job))
        ring.interception.replace(Download, "follow", lambda *_: None)  # it would start a real thread
        # A jump of the clocks is no sign of overload, which would slow down the detection of failures.
        ring.interception.replace(Swim, "_oversleep", Swim._postpone)
        ring.profile = "lan"
        disks = [self._random.randint(DISK_BYTES, DISK_BYTES * 5 // 4) for _ in range(3)] + [SMALL_DISK_BYTES]
        self._random.shuffle(disks)
        ring.next_options = [{"max_disk_bytes": size, "repair_after_s": REPAIR_AFTER_S} for size in disks]
        self._used = self._random.choice((ROOMY, TIGHT))
        if self._used == ROOMY and self._random.random() < 0.5:
            for options, zone in zip(ring.next_options, "aabb", strict=True):
                options["zone"] = zone
        self._world.note(f"files take {self._used:.0%} of {ring.next_options}")
        self._desktop = self._random.choice(ring.found(len(disks)))
        self._free_bytes = int(sum(disks) * (1 - self._used))
        blocks = int(sum(disks) * self._used) // self._world.replicas // SEGMENT_BYTES
        # The last blocks have fewer bytes behind them, so their segments are half as large on average.
        self._archive = self._random.randbytes(blocks * BLOCK_BYTES + AFTER_BYTES // 2)

    def live(self, days: list[int], nights: list[int]) -> None:
        """Fill the ring, play these days and nights, and read everything."""
        ring, users = self._ring, self._users
        began_at = ring.now
        users.finish(users.put("input", must=True))
        keep: dict[str, Any] = self._random.choice(({}, {"keep": "lines@1"}))
        users.finish(users.result(users.submit("input", ttl_s=MAX_TTL_S, **keep), must=True))
        users.finish(users.call("put archive", self._put_archive, must=True))
        self._stored.add_later_segments()
        self._come_to_rest()
        events = [self._reboot, self._cut, self._power_cut, self._replace, self._rerun, self._return_late]
        self._random.shuffle(events)
        for number, day in enumerate(sorted(days)):
            self._idle(began_at + (day + 0.5) * DAY_S - ring.now)
            event = events[number % len(events)]
            self._world.count(Fault.DAYS, f"to day {day + 1}: {event.__name__.strip('_')}")
            event()
            if day in nights:
                self._night()
        self._idle(began_at + (DAYS + 0.5) * DAY_S - ring.now)
        self._doze_until(self._stored.misplaced)
        users.call("get archive", self._get_archive, must=True)
        users.read_everything()
        if len(days) == DAYS or self._random.random() < 0.3:
            PowerCut(ring, users, "input").play()
            users.read_everything()
        self._stored.check_later_segments()

    # ---- time ----------------------------------------------------------------------------------------------

    def _doze(self, seconds: float = DOZE_S) -> None:
        if seconds > DOZE_S:
            self._ring.until(self._doubt)  # the jump would turn a moment's doubt into a long absence
        self._world.kernel.skip(seconds)
        self._ring.wait(AWAKE_S)

    def _doubt(self) -> str:
        running = {machine.node for machine in self._ring.peers}
        for machine in self._ring.peers:
            if not running <= machine.engine.parts.ring_files.blocks.peers.present:
                return f"{machine.name} does not count the copies of all peers that run"
        return ""

    def _doze_until(self, problem: Callable[[], str]) -> None:
        for seconds in JUMPS_S:
            if not problem():
                return
            self._doze(seconds)
        self._ring.until(problem)  # the jumps themselves may have been in the way

    def _come_to_rest(self) -> None:
        self._await_verdict()
        # A power cut may bring back files of expired jobs. Those have until the end of the month.
        lasting = {job for job, _, _ in self._world.copies.items}
        for machine in self._ring.peers:  # also files that no user has put, such as a kept step's index
            blocks = machine.engine.parts.ring_files.blocks
            lasting.update(filter(blocks.wanted, blocks.mine))
        self._doze_until(lambda: self._world.copies.lacking() or self._stored.misplaced(lasting))

    def _idle(self, seconds: float) -> None:
        with self._stored.nothing_moves("an idle ring"):
            self._doze(seconds)
            self._doze()

    def _await_verdict(self) -> None:
        """Wait until the peers that run see each other, and no others."""
        self._ring.until(self._world.disagreement)
        self._ring.wait(AWAKE_S)

    # ---- events --------------------------------------------------------------------------------------------

    def _reboot(self) -> None:
        """One machine is away for a moment, or for up to two minutes."""
        ring, machine = self._ring, self._ring.some()
        with self._stored.nothing_moves("a reboot"):
            if self._random.random() < 0.3:
                ring.restart([machine])
            else:
                ring.switch_off(machine)
                self._await_verdict()
                self._doze(self._random.uniform(0.0, 90.0))
                ring.switch_on(machine)
            self._come_to_rest()

    def _cut(self) -> None:
        with self._stored.nothing_moves("a short cut"):
            self._ring.cut([self._ring.some()])
            self._ring.wait(self._random.uniform(2.0, 15.0))
            self._ring.mend()
            self._come_to_rest()

    def _power_cut(self) -> None:
        """All machines lose power for an hour, and boot at different speeds."""
        ring, machines = self._ring, self._ring.peers
        with self._stored.nothing_moves("a power cut"):
            for machine in machines:
                ring.switch_off(machine)
            self._doze(HOUR_S)
            for machine in self._random.sample(machines, len(machines)):
                ring.switch_on(machine)
                ring.wait(self._random.uniform(0.0, 3.0))
            self._come_to_rest()

    def _replace(self) -> None:
        """A machine is lost or dismissed, and one with a larger disk joins."""
        ring, old = self._ring, self._ring.some()
        ring.next_options = [
            old.options | {"max_disk_bytes": old.options["max_disk_bytes"] + DISK_BYTES // 2}
        ]
        if self._random.random() < 0.3:
            ring.replace(old, gracefully=True)
        else:
            ring.lose(old)
            ring.wait(self._random.uniform(0.0, 5.0))
            ring.add()
        if old is self._desktop:
            self._desktop = ring.peers[-1]
        self._come_to_rest()

    def _return_late(self) -> None:
        """A machine returns after its data was copied. Another is cut off while the surplus is dropped."""
        ring = self._ring
        late, other = self._random.sample(ring.peers, 2)
        ring.switch_off(late)
        self._await_repair()
        ring.switch_on(late)
        ring.wait(self._random.uniform(0.0, 3.0))
        ring.cut([other])
        for _ in range(4):
            self._doze()
        ring.mend()
        self._come_to_rest()

    def _rerun(self) -> None:
        """A user runs a job again and again. Together its results exceed the free space."""
        for _ in range(RERUNS):
            self._run_job(self._free_bytes // FITTING_RESULTS // self._world.replicas)
        self._doze(2 * HOUR_S)
        self._come_to_rest()

    def _night(self) -> None:
        self._ring.switch_off(self._desktop, gracefully=self._random.random() < 0.3)
        self._await_repair()
        self._run_job(BLOCK_BYTES)
        self._doze(8 * HOUR_S)
        self._ring.switch_on(self._desktop)
        self._come_to_rest()

    def _await_repair(self) -> None:
        """Let an absence grow long. If the other disks have room, they must make up for it."""
        self._await_verdict()
        self._doze(HOUR_S)
        if self._used == ROOMY:
            self._doze_until(self._world.copies.lacking)
        else:
            self._doze()

    # ---- users ---------------------------------------------------------------------------------------------

    def _put_archive(self, addresses: list[str]) -> None:
        source, replicas = io.BytesIO(self._archive), self._world.replicas
        with file_client(addresses) as client:
            entry, _ = client.put(source, "archive", block_bytes=BLOCK_BYTES, replicas=replicas)
        for block in range(entry.blocks):
            place = (entry.file, FILE_STAGE, attempt_of(block))
            self._world.copies.watch(Item(f"block {block} of the archive", *place, replicas, lambda: True))

    def _get_archive(self, addresses: list[str]) -> None:
        chunks: list[bytes] = []
        with file_client(addresses) as client:
            client.get(client.file("archive"), chunks.append)
        if b"".join(chunks) != self._archive:
            self._world.fail("the archive has other bytes than were put")

    def _run_job(self, result_bytes: int) -> None:
        """Run a job whose result goes to its user's disk."""
        line_bytes = result_bytes // LINES
        lines = lines_of(self._users.writes[0].size or 0)
        expected = [f"{line}\t{_noise(line, line_bytes)}" for line in lines]
        output = Path(self._world.home.disk.directory, "result")
        options: dict[str, Any] = {"split_bytes": LINE_BYTES, "on_message": self._world.note}

        def main(addresses: list[str]) -> str:
            job = Job(mapper=inflate, params={"bytes": line_bytes})
            with Swarm(addresses, token=TOKEN) as swarm:
                swarm.submit(job, ["ring:input"], output=output, **options).result()
            found = [line for part in sorted(output.glob("part-*")) for line in part.read_text().splitlines()]
            shutil.rmtree(output)
            if found != expected:
                self._world.fail("a job gave a wrong answer")
            return "right"

        self._users.finish(self._users.call(f"job of {result_bytes} bytes", main, must=True))
