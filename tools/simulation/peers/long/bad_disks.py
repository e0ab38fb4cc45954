"""Disks die, fail their reads or damage data under running peers (G21).

A copy counts only while its disk answers, and suspect data is deleted only once a sound copy exists. Each
story ends with the ring's own repair. Then power fails, or a machine is lost, and everything is read.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import inf
from pathlib import Path

from p2p.client.connection import Client
from p2p.client.scrub import scrub_all
from p2p.files import block_replicator, service
from p2p.transport.key_source import KeySource
from tools.simulation.peers.devices import DEATHS, Devices
from tools.simulation.peers.kinds import Fault
from tools.simulation.peers.long.marked_files import FOLDER, LOOSE, PACKED, MarkedFiles
from tools.simulation.peers.long.outputs import Outputs
from tools.simulation.peers.long.ring import HEALING_S, Ring
from tools.simulation.peers.long.users import LINE_BYTES, LINES, TASKS, Users
from tools.simulation.peers.machines import TOKEN, Machine
from tools.simulation.peers.world import Violation

NOTICED_WITHIN_S = 60.0
CHECK_EVERY_S = 4.0
DELETED_AFTER_S = 6.0  # in place of the minutes for which peers keep what seems needless


def dead_disk(ring: Ring, users: Users) -> None:
    """One disk dies or is unmounted, on an idle or a busy ring. It may return."""
    random = ring.random
    scene = _Scene(ring, users, random.choice((2, 3, 3, 4)))
    files = scene.files
    victim = random.choice(files.holders()[random.choice((*LOOSE, *PACKED))])
    others = [one for one in ring.peers if one is not victim]
    death = random.choice(DEATHS)
    is_busy = random.random() < 0.5
    if is_busy:
        scene.begin_job()
    scene.devices.fail(victim, death)
    if is_busy:
        scene.use([victim])
    scene.until(lambda: files.miscounted(others), NOTICED_WITHIN_S)
    scene.check_fired(death)
    scene.until(files.lacking)
    users.finish()
    files.get(must=True)
    users.put("meanwhile", others, must=True)
    for job in users.jobs:
        users.result(job, others, must=True)
    users.finish()
    users.get("meanwhile", [victim])  # it could not store that name, and must not deny it
    ring.wait(1.0)
    if random.random() < 0.7:
        scene.mend(victim)
    else:
        ring.lose(victim)
    scene.end()


def read_errors(ring: Ring, users: Users) -> None:
    """One disk fails its reads for a while, or all do, as on a shared file server. A peer may restart."""
    random = ring.random
    scene = _Scene(ring, users, random.choice((1, 2, 3, 3)))
    victims = ring.peers if random.random() < 0.7 else scene.files.holders()[PACKED[0]][:1]
    if random.random() < 0.5:
        scene.begin_job()
    for machine in victims:
        scene.devices.fail(machine, Fault.UNREADABLE)
    scene.use(victims)
    ring.wait(random.choice((1.0, 5.0, 40.0)))
    scene.check_fired(Fault.UNREADABLE)
    if random.random() < 0.3:
        ring.restart([random.choice(victims)])
        ring.wait(1.0)
    for machine in victims:
        scene.mend(machine)
    scene.perhaps_cut_power()
    scene.end()


def damage(ring: Ring, users: Users) -> None:
    """Each copy of a pack is damaged in another file. Sometimes all copies of one file are damaged too."""
    for wait in ("NO_NAME_ANY_MORE_S", "UNNAMED_S", "IN_USE_S"):
        ring.interception.replace(block_replicator, wait, DELETED_AFTER_S)
    ring.interception.replace(service, "FORGETS_AFTER_S", DELETED_AFTER_S)
    random = ring.random
    scene = _Scene(ring, users, random.choice((2, 3, 3, 4)))
    files = scene.files
    holders = files.holders()
    packed = random.sample(PACKED, len(PACKED))
    for machine in holders[PACKED[0]]:
        files.damage(packed.pop(), machine)
    files.damage(LOOSE[0], random.choice(holders[LOOSE[0]]))
    ruined = random.choice(("", LOOSE[1], packed[0]))
    for machine in holders.get(ruined, ()):
        files.damage(ruined, machine)
    if random.random() < 0.3:
        scene.damage_names(ring.some())
    if random.random() < 0.5:
        users.finish(files.get(must=not ruined))
    scene.scrub(ring.peers)
    if scene.perhaps_cut_power():
        ring.settle()
        scene.scrub(ring.peers)
    users.finish()
    if ruined:
        ring.wait(3 * DELETED_AFTER_S)
        scene.until(lambda: files.miscounted(ring.peers))
        users.finish(files.remove(ruined))
    scene.until(lambda: files.lacking() or files.damage_left())
    scene.end()


class _Scene:
    """A ring of `count` peers that holds files and a result, on devices that can fail."""

    def __init__(self, ring: Ring, users: Users, count: int) -> None:
        self._ring, self._users, self._world, self._random = ring, users, ring.world, ring.random
        self.devices = Devices(ring.world, ring.interception)
        self.files = MarkedFiles(ring, users, self.devices)
        self._check_users, ring.on_look = ring.on_look, self._look
        self._outputs = Outputs(ring, users)
        ring.found(count)
        users.finish(self.files.put(), users.put("input", must=True))
        users.finish(users.result(users.submit("input"), must=True))
        self._written = self._outputs.prepare(1) if ring.random.random() < 0.3 else []
        for written in self._written:  # its blocks are links to the parts
            users.finish(self._outputs.write(written, "output"))
        self.until(self.files.lacking)

    def _look(self) -> None:
        self._check_users()
        for machine in self.devices.outages:
            self._world.loses_data(machine)
            if not machine.is_up and not machine.is_retired:
                machine.is_off = True  # its operator mends the disk before the next start

    def begin_job(self) -> None:
        """Submit a job, which stops in its map stage until `use`."""
        TASKS.gate = self._random.randrange(LINES)
        self._users.submit("input", split_bytes=LINE_BYTES)
        self._ring.wait(self._random.choice((0.1, 1.0)))

    def use(self, victims: Sequence[Machine]) -> None:
        """Begin to read, write and scrub. These calls may fail."""
        TASKS.gate = inf
        self.files.get()
        self._users.put("during")
        self._users.result(self._users.jobs[0], victims)
        self.scrub(victims)

    def scrub(self, machines: Sequence[Machine]) -> None:
        """Begin a scrub on each of these peers."""
        kernel = self._world.kernel

        def main(addresses: list[str]) -> object:
            with Client(KeySource(token=TOKEN).load().keys, addresses) as client:
                return scrub_all(client, pause=kernel.sleep, clock=lambda: kernel.now)

        for machine in machines:
            self._users.call("scrub", main, [machine])

    def damage_names(self, machine: Machine) -> None:
        """Flip a bit in each of a peer's files of names, and restart it."""
        for path in sorted(Path(machine.disk.directory, "names").iterdir()):
            if FOLDER.encode() in (stored := path.read_bytes()) and path.name != "claims":
                path.write_bytes(stored[:-1] + bytes([stored[-1] ^ 1]))
                self._world.count(Fault.ROT, f"{machine.name}: names/{path.name}")
        self._ring.restart([machine])
        self._ring.settle()

    def mend(self, machine: Machine) -> None:
        """End an outage, and start the peer if it has stopped."""
        self.devices.mend(machine)
        if machine.is_off:
            self._ring.switch_on(machine)

    def perhaps_cut_power(self) -> bool:
        """In some seeds, cut the power of all peers during a repair. Return whether it was cut."""
        if self._random.random() < 0.6:
            return False
        self._ring.wait(self._random.choice((0.01, 0.3, 3.0)) * self._random.random())
        self._world.count(Fault.BLACKOUT)
        self._world.cut_power(self._ring.peers, 1.0)
        self._ring.until(self._world.disagreement)
        return True

    def check_fired(self, outage: Fault) -> None:
        """An outage that no peer has run into has tested nothing."""
        if not self._world.fired[outage]:
            raise Violation(f"no peer has met the fault '{outage}'")

    def until(self, problem: Callable[[], str], seconds: float = HEALING_S) -> None:
        """Like `Ring.until`, for costly checks. No last copy may be deleted meanwhile."""
        end = self._ring.now + seconds
        while not (deleted := self.files.deleted()):
            if not (found := problem()):
                return
            if self._ring.now >= end:
                raise Violation(f"after {seconds:g} s: {found}")
            self._ring.wait(min(CHECK_EVERY_S, end - self._ring.now))
        raise Violation(deleted)

    def end(self) -> None:
        """The ring must repair everything by itself, so that it survives a power cut and the next loss."""
        ring, files = self._ring, self.files
        self.until(lambda: files.lacking() or files.miscounted(ring.peers))
        self._users.finish()
        self.perhaps_cut_power()
        ring.heal()
        if len(ring.peers) > 2 or len(self._world.machines) == len(ring.peers) == 2:
            ring.lose(ring.some())
        self._users.read_everything()
        self._users.finish(files.get(must=True))
        for written in self._written:
            self._outputs.expect("output", written)
