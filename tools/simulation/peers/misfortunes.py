"""What hurts the peers of one seed, and when.

*Swarm testing* (Groce et al., 2012): each seed has some kinds of faults and not others, so that a rare one is
not always drowned by a frequent one.

What destroys data is survivable by what is promised: R copies outlive the loss of R - 1.  So after a disk was
lost, or bytes of it, nothing else is destroyed until the swarm has all its copies again.  A loss of power
destroys what was not synced, of as many machines as it likes: what was reported done was synced.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from random import Random
from statistics import median_low
from typing import TYPE_CHECKING

from p2p.peer.engine import HOUSEKEEPING_S
from tools.simulation.chance import child_random
from tools.simulation.peers.kinds import OF_LONG_STORIES, ON_PURPOSE, Fault
from tools.simulation.peers.machines import PORT, Machine

if TYPE_CHECKING:
    from tools.simulation.peers.kernel import Process
    from tools.simulation.peers.world import PeersWorld


_OF_FRAMES = (Fault.LOST, Fault.DELAYED, Fault.DOUBLED, Fault.REORDERED, Fault.FORMER)
_STANDING = (*_OF_FRAMES, Fault.CLOCKS, Fault.SLOW_SYNC, Fault.AT_MOMENT)
KINDS_AT_MOST = 7
MEAN_PAUSE_S = 2.5
HARMLESS_STEP_S = 20.0
CUT = "cut"  # the name that is asked for by a put that is cut off


def draw_faults(random: Random) -> frozenset[Fault]:
    """Return the kinds of faults of a seed; one seed in twenty has none."""
    if random.random() < 0.05:
        return frozenset()
    kinds = [fault for fault in Fault if fault not in ON_PURPOSE and fault not in OF_LONG_STORIES]
    return frozenset(random.sample(kinds, random.randint(1, KINDS_AT_MOST)))


class Misfortunes:
    """Hurts the peers of a world until it is healed."""

    def __init__(self, world: PeersWorld, random: Random, enabled: frozenset[Fault]) -> None:
        self._world = world
        self._random = random
        self._purpose = child_random(world.seed, "purpose")
        self.enabled = enabled.union(
            fault for fault, kind in ON_PURPOSE.items() if kind in enabled and self._purpose.random() < 0.5
        )
        self._cut_put: Process | None = None  # its client
        self._strikes: dict[Fault, Callable[[], object]] = {
            Fault.PARTITION: self._partition,
            Fault.ONE_WAY: self._one_way,
            Fault.CRASH: lambda: self._crash(self._later()),
            Fault.QUICK: lambda: self._crash(random.choice((0.0, 0.000_3, 0.002)), name=Fault.QUICK),
            Fault.WIPE: self._wipe,
            Fault.POWER: self._power,
            Fault.BLACKOUT: self._blackout,
            Fault.SHUTDOWN: lambda: self._shutdown(1),
            Fault.TWO_SHUTDOWNS: lambda: self._shutdown(2),
            Fault.JUMP: lambda: self._clock(Fault.JUMP, 1),
            Fault.BACK: lambda: self._clock(Fault.BACK, -1),
            Fault.PAUSE: self._pause,
            Fault.FULL: lambda: self.fill(self._some()),
            Fault.FAILING: lambda: self.break_disk(self._some()),
            Fault.ROT: self._rot,
        }
        self._moment = 0
        self.is_over = True  # they have not begun

    def begin(self) -> None:
        """Turn on what lasts, and let the first fault come."""
        self.is_over = False
        world, random, enabled = self._world, self._random, self.enabled
        faults = world.network.faults
        faults.lost = random.choice((0.01, 0.05)) if Fault.LOST in enabled else 0.0
        faults.delayed = random.choice((0.01, 0.05)) if Fault.DELAYED in enabled else 0.0
        faults.doubled = 0.05 if Fault.DOUBLED in enabled else 0.0
        faults.reordered = 0.1 if Fault.REORDERED in enabled else 0.0
        faults.late = 0.5 if Fault.FORMER in enabled else 0.0
        for machine in world.machines.values():
            if Fault.CLOCKS in enabled:
                machine.clock_error_s = random.choice((0.0, random.uniform(-5, 5), 3_600.0, -3_600.0))
                world.count(Fault.CLOCKS)
            machine.disk.sync_s = random.choice((0.0, 0.02, 0.5)) if Fault.SLOW_SYNC in enabled else 0.0
        if Fault.AT_MOMENT in enabled:
            self._moment = random.randint(1, 400)
        if Fault.CUT_PUT in enabled:
            world.kernel.after(self._purpose.random() * 8.0, self._begin_cut_put)
        self._next()

    def _next(self) -> None:
        strikes = [fault for fault in self._strikes if fault in self.enabled]
        if not strikes:
            return

        def strike() -> None:
            if not self.is_over:
                self._strikes[self._random.choice(strikes)]()
                self._next()

        self._world.kernel.after(self._random.expovariate(1 / MEAN_PAUSE_S), strike)

    def heal(self) -> None:
        """No more faults; what lasts ends."""
        world = self._world
        self.is_over = True
        world.network.faults = type(world.network.faults)()
        world.network.blocked.clear()
        # Setting most clocks while all machines are off looks like a shorter or longer outage to any program.
        step_s = median_low(-machine.clock_error_s for machine in world.machines.values())
        is_noticed = abs(step_s) <= HARMLESS_STEP_S or any(
            machine.is_up for machine in world.machines.values()
        )
        for machine in world.machines.values():
            if is_noticed:
                machine.clock_error_s = 0.0
            machine.disk.sync_s, machine.disk.error, machine.disk.free_bytes = 0.0, 0, 1 << 40

    def reach(self, name: str) -> None:
        """A process has come to a failpoint."""
        if not self._moment or self.is_over:
            return
        self._moment -= 1
        machine = self._world.here()
        if not self._moment and machine is not None and machine.is_up:
            self._moment = self._random.randint(50, 800)
            self._world.count(Fault.AT_MOMENT, f"{machine.name} at {name}")
            self._world.kill_soon(machine, self._later())

    def job_has_begun(self) -> None:
        """A job was just handed in: those who keep its record may have to leave now."""
        if not self.is_over and Fault.TWO_SHUTDOWNS in self.enabled:
            leave = self._keepers_leave if Fault.KEEPERS in self.enabled else lambda: self._shutdown(2)
            self._world.kernel.after(self._random.random(), leave)

    def name_is_granted(self, name: str) -> None:
        """A peer has just granted a name to a put: it and another one may be started again at this moment.

        Meanwhile the put waits for the other's word, and another put asks for the same name.
        """
        world, granter = self._world, self._world.here()
        if self.is_over or Fault.QUICK not in self.enabled or granter is None or name == CUT:
            return
        if self._random.random() > 0.3:
            return
        others = [machine for machine in world.present() if machine.is_up and machine is not granter]
        if not others:
            return
        other = self._random.choice(others)
        world.count(Fault.QUICK, f"{granter.name} and {other.name}, when {name} was granted")

        def strike() -> None:
            for machine in (granter, other):
                machine.kill()
                world.start(machine)

        world.kernel.after(self._random.choice((0.0, 0.001, 0.002)), strike)
        address = f"{self._random.choice((granter, other)).name}:{PORT}"
        world.kernel.after(self._random.random(), lambda: world.on_rivalry(name, address))

    def name_is_written(self, name: str) -> None:
        """A peer has written down what a name stands for.

        If it is the first to do so of a put that is to be cut off, it crashes before it tells anybody, and so
        does the put's client; all others are started again, and another put asks them for the name.
        """
        world, first, client = self._world, self._world.here(), self._cut_put
        if name != CUT or self.is_over or first is None or client is None:
            return
        self._cut_put = None
        others = [machine for machine in world.present() if machine.is_up and machine is not first]
        if not others:
            return
        world.count(Fault.CUT_PUT, f"{first.name} knows {name}")
        blocked = world.network.blocked
        links = {(first.name, machine.name) for machine in world.machines.values()} - blocked
        blocked |= links

        def strike() -> None:
            if not client.is_over:
                world.kernel.kill(client)
            for machine in (first, *others):
                machine.kill()
            for machine in others:
                world.start(machine)
            world.start_later(first, 7.0)

        world.kernel.at(world.kernel.now, strike)
        world.kernel.after(0.01, lambda: blocked.difference_update(links))
        address = f"{self._purpose.choice(others).name}:{PORT}"
        world.kernel.after(self._purpose.random(), lambda: world.on_rivalry(name, address))

    # ---- strikes -------------------------------------------------------------------------------------------

    def _later(self) -> float:
        return self._random.choice((0.05, 1.0, 3.0, 8.0)) * (0.5 + self._random.random())

    def _some(self) -> Machine | None:
        up = [machine for machine in self._world.present() if machine.is_up]
        return self._random.choice(up) if up else None

    def _crash(self, away_s: float, name: Fault = Fault.CRASH) -> None:
        machine = self._some()
        if machine is not None:
            self._world.count(name, machine.name)
            machine.kill()
            self._world.start_later(machine, away_s)

    def _wipe(self) -> None:
        machine = self._some()
        if machine is not None and self._world.can_lose_data(machine):
            self._world.count(Fault.WIPE, machine.name)
            machine.kill()
            self._world.loses_data(machine)
            machine.disk.forget()
            if self._random.random() < 0.5:
                self._world.start_later(machine, self._random.choice((0.0, self._later())))
                return
            # It comes back while the only peer that it was told of is being started again.
            seed = self._some()
            if seed is not None:
                seed.kill()
                self._world.start_later(seed, self._random.uniform(0.5, 5.0))
            self._world.start(machine, seed)

    def _power(self) -> None:
        machine = self._some()
        if machine is not None and self._world.can_lose_data():
            self._world.count(Fault.POWER, machine.name)
            self._world.cut_power([machine], self._later())

    def _blackout(self) -> None:
        if self._world.can_lose_data():
            self._world.count(Fault.BLACKOUT)
            self._world.cut_power(self._world.present(), self._later())

    def _shutdown(self, count: int) -> None:
        """Have peers leave, by preference those that keep the record of a job that runs."""
        world, random = self._world, self._random
        here = [machine for machine in world.present() if machine.address and not machine.is_leaving]
        if self.is_over or len(here) - count < 2 * world.replicas - 1 or len(here) < len(world.present()):
            return
        jobs = world.jobs_at_work()
        if count == 2 and not jobs:
            return  # later, when it hurts
        keepers: list[Machine] = []
        if jobs:
            group = next(
                (
                    found
                    for one in here
                    if (found := one.engine.parts.registers.job_group(jobs[-1])) is not None
                ),
                None,
            )
            nodes = {member.node for member in group.members} if group is not None else set()
            # The leader would see to the group before it goes.
            keepers = [
                one for one in here if one.node in nodes and one.engine.parts.leading.get(jobs[-1]) is None
            ]
        chosen = random.sample(keepers if len(keepers) >= count and random.random() < 0.7 else here, count)
        fault = Fault.SHUTDOWN if count == 1 else Fault.TWO_SHUTDOWNS
        for_good = random.random() < 0.6
        world.count(fault, ", ".join(machine.name for machine in chosen) + (" for good" if for_good else ""))
        for machine in chosen:
            machine.terminate(for_good=for_good)

    def _keepers_leave(self) -> None:
        """All but the leader who keep a running job's record leave for good, as soon as they have no task.

        The leader has just looked at who keeps it, and does so again in a second.
        """
        world, jobs = self._world, self._world.jobs_at_work()
        here = [machine for machine in world.present() if machine.address and not machine.is_leaving]
        if self.is_over or not jobs:
            return
        job = jobs[-1]
        leader = next(
            (machine for machine in here if machine.engine.parts.leading.get(job) is not None), None
        )
        group = leader.engine.parts.registers.job_group(job) if leader is not None else None
        if leader is None or group is None or len(here) < len(world.present()):
            world.kernel.after(0.5, self._keepers_leave)
            return
        nodes = {member.node for member in group.members}
        keepers = [machine for machine in here if machine.node in nodes and machine is not leader]
        since_s = world.kernel.now - leader.engine._next_housekeeping + HOUSEKEEPING_S
        if since_s > 0.01 or any(machine.engine.parts.worker.held_count(job) for machine in keepers):
            due_at = leader.engine._next_housekeeping + 0.001  # in the past if the leader is paused
            world.kernel.at(
                due_at if due_at > world.kernel.now else world.kernel.now + 0.1, self._keepers_leave
            )
        elif keepers and len(here) - len(keepers) >= 2 * world.replicas - 1:
            world.count(Fault.KEEPERS, ", ".join(machine.name for machine in keepers))
            for machine in keepers:
                machine.terminate(for_good=True)

    def _begin_cut_put(self) -> None:
        """Have somebody put a file whose name will be written down by one peer alone."""
        machine = self._some()
        if machine is not None and not self.is_over:
            self._cut_put = self._world.on_rivalry(CUT, f"{machine.name}:{PORT}")

    def _clock(self, fault: Fault, direction: int) -> None:
        machine = self._some()
        if machine is not None:
            seconds = direction * self._random.choice((0.5, 20.0, 7_200.0))
            self._world.count(fault, f"{machine.name} by {seconds:g} s")
            machine.clock_error_s += seconds

    def _pause(self) -> None:
        machine = self._some()
        if machine is not None and machine.process is not None:
            seconds = self._random.choice((0.3, 2.0, 6.0, 14.0))
            self._world.count(Fault.PAUSE, f"{machine.name} for {seconds:g} s")
            self._world.kernel.pause(machine.process, seconds)

    def _partition(self) -> None:
        names = [machine.name for machine in self._world.present()]
        self._random.shuffle(names)
        border = self._random.randint(1, len(names) - 1)
        left, right = names[:border], names[border:]
        self._world.count(Fault.PARTITION, f"{' '.join(left)} | {' '.join(right)}")
        self._block({(a, b) for a in left for b in right} | {(b, a) for a in left for b in right})

    def _one_way(self) -> None:
        source, target = self._random.sample([one.name for one in self._world.present()], 2)
        self._world.count(Fault.ONE_WAY, f"{source} to {target}")
        self._block({(source, target)})

    def _block(self, links: set[tuple[str, str]]) -> None:
        blocked = self._world.network.blocked
        blocked |= links
        seconds = self._random.choice((0.5, 3.0, 9.0))
        self._world.network.parted_until = self._world.kernel.now + seconds
        self._world.kernel.after(seconds, lambda: blocked.difference_update(links))

    def fill(self, machine: Machine | None) -> None:
        """Let a disk be full, or nearly, for some seconds."""
        if machine is not None:
            machine.disk.free_bytes = self._random.choice((0, 100 << 20))
            self._world.count(Fault.FULL, f"{machine.name}: {machine.disk.free_bytes:,} bytes free")
            self._world.kernel.after(self._later(), lambda: setattr(machine.disk, "free_bytes", 1 << 40))

    def break_disk(self, machine: Machine | None) -> None:
        """Let a disk fail for some seconds."""
        if machine is not None:
            self._world.count(Fault.FAILING, machine.name)
            machine.disk.error = errno.EIO
            self._world.kernel.after(self._later(), lambda: setattr(machine.disk, "error", 0))

    def _rot(self) -> None:
        machine = self._some()
        if machine is not None and self._world.can_lose_data():
            self.rot(machine)

    def rot(self, machine: Machine) -> None:
        """Flip one bit in one of a disk's segments."""
        files = [
            os.path.join(directory, name)
            for directory, _, names in sorted(os.walk(os.path.join(machine.disk.directory, "segments")))
            for name in sorted(names)
            if name.endswith((".seg", ".part"))
        ]
        if files:
            path = self._random.choice(files)
            size = os.path.getsize(path)
            if not size:
                return
            self._world.count(Fault.ROT, f"{machine.name}: {os.path.basename(path)}")
            self._world.loses_data(machine)
            with open(path, "r+b") as file:
                at = self._random.randrange(size)
                file.seek(at)
                before = file.read(1)
                file.seek(at)
                file.write(bytes([before[0] ^ (1 << self._random.randrange(8))]))
