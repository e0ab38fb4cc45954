"""What an operator, or bad luck, does to a ring over its life. Each method returns when it has happened."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Sequence
from typing import Any

from p2p.files.block_replicator import UNNAMED_S
from p2p.files.service import FORGETS_AFTER_S
from tools.simulation.chance import child_random
from tools.simulation.peers.interception import Interception
from tools.simulation.peers.kinds import Fault
from tools.simulation.peers.machines import Machine
from tools.simulation.peers.promises import LOOK_EVERY_S
from tools.simulation.peers.world import PeersWorld, Violation

DAY_S = 86_400.0
HEALING_S = 120.0
REST_S = 12.0
"""What `Ring.heal` allows for repairs that cannot be seen from outside, such as those of a job's group."""
MAX_PEERS = 5


class Ring:
    """The machines of a long story.

    Attributes:
        random: for the story's own choices.
        interception: lets a story lower a bound of the product.
        profile: of the peers that are started.
        next_options: for each of the next machines that are added, as `Machine.options`.
        on_look: called every `LOOK_EVERY_S`.
    """

    def __init__(self, world: PeersWorld, interception: Interception) -> None:
        self.world = world
        self.interception = interception
        self.random = child_random(world.seed, "long story")
        self.on_look: Callable[[], None] = lambda: None
        self.next_options: list[dict[str, Any]] = []
        self.profile = self.random.choice(("local", "lan"))

    @property
    def now(self) -> float:
        """The true time."""
        return self.world.kernel.now

    @property
    def peers(self) -> list[Machine]:
        """The machines that are meant to run."""
        return self.world.present()

    def some(self) -> Machine:
        """Draw one of `peers`."""
        return self.random.choice(self.peers)

    # ---- time ----------------------------------------------------------------------------------------------

    def wait(self, seconds: float, is_enough: Callable[[], bool] = lambda: False) -> bool:
        """Let time pass, at most until something holds; return whether it does.

        Raises:
            Violation: a promise was broken meanwhile.
        """
        world, end = self.world, self.now + seconds
        while self.now < end and not is_enough():
            world.kernel.run(min(end, self.now + LOOK_EVERY_S), is_enough)
            world.pass_time(0.0)
            world.copies.look(self.now)
            self.on_look()
            world.raise_if_broken()
        return is_enough()

    def until(self, problem: Callable[[], str], seconds: float = HEALING_S) -> None:
        """Let time pass until there is no problem.

        Raises:
            Violation: it is still there after so long.
        """
        end = self.now + seconds
        while found := problem():
            if self.now >= end:
                raise Violation(f"after {seconds:g} s: {found}")
            self.wait(LOOK_EVERY_S)

    def settle(self) -> None:
        """Wait until all peers see each other, know the same names, and hold all copies."""
        self.until(lambda: self.world.disagreement() or self.world.copies.lacking())

    def heal(self) -> None:
        """Wait until the ring must survive the next loss."""
        self.settle()
        self.wait(REST_S)
        self.settle()

    def pass_days(self, days: int) -> None:
        """Let days pass while the peers run: the clocks jump by a day or two, with some seconds between."""
        self.world.count(Fault.DAYS, f"{days}")
        while days > 0:
            self.skip(min(days, 2) * DAY_S)
            days -= 2

    def skip(self, seconds: float) -> None:
        """Let all clocks jump ahead, and give the peers time for what is due then."""
        self.world.kernel.skip(seconds)
        self.wait(6.0)

    def wait_for_deletions(self) -> None:
        """Let the time pass after which peers delete blocks without a name, and forget old removals."""
        self.skip(2 * UNNAMED_S)
        self.wait(FORGETS_AFTER_S + 6.0)

    # ---- machines ------------------------------------------------------------------------------------------

    def found(self, count: int) -> list[Machine]:
        """Start the first peers."""
        machines = [self._new() for _ in range(count)]
        for machine in machines:
            self.world.start(machine)
        self.settle()
        self.wait(3.0)
        self.world.misfortunes.begin()
        # Over minutes, worse weather would part the ring by itself, and the stories say when that happens.
        faults = self.world.network.faults
        faults.lost, faults.delay_s = min(faults.lost, 0.01), 0.1
        for machine in machines:
            machine.disk.sync_s = min(machine.disk.sync_s, 0.05)
        self.world.network.lossless.add(self.world.home.name)  # so that a user's call has no excuse to fail
        return machines

    def add(self) -> Machine:
        """Start a peer on a new machine; it has not joined yet."""
        machine = self._new()
        self.world.count(Fault.JOIN, machine.name)
        self.world.start(machine)
        return machine

    def _new(self) -> Machine:
        machine = self.world.add_machine()
        machine.options["profile"] = self.profile
        if self.next_options:
            machine.options |= self.next_options.pop(0)
        return machine

    def lose(self, machine: Machine, *, silently: bool | None = None) -> None:
        """Lose a machine and its disk without warning; by default chance decides whether its host says so."""
        self.world.count(Fault.LOSS, machine.name)
        self.world.loses_data(machine)
        machine.kill(with_power=self.random.random() < 0.5 if silently is None else silently)
        self.world.retire(machine)

    def dismiss(self, machines: Sequence[Machine]) -> None:
        """Shut peers down at once, and take each away when its process has ended."""
        self.world.count(Fault.SHRINK, ", ".join(machine.name for machine in machines))
        for machine in machines:
            machine.terminate(for_good=True)
        while left := [machine for machine in machines if not machine.is_retired]:
            self.wait(LOOK_EVERY_S)  # the world limits how long a peer may take
            for machine in left:
                if not machine.is_leaving and not machine.is_retired:
                    machine.kill()
                    self.world.retire(machine)

    def switch_off(self, machine: Machine, *, gracefully: bool = False) -> None:
        """Stop a peer until `switch_on`, by a shutdown or else by a power cut."""
        world = self.world
        world.count(Fault.OFF, f"{machine.name} by a {'shutdown' if gracefully else 'power cut'}")
        if gracefully:
            machine.terminate(for_good=False)
            self.wait(HEALING_S, lambda: not machine.is_up)
        machine.is_off = True
        world.loses_data(machine)
        world.copies.leave(machine.name)
        machine.kill(with_power=True)
        if not gracefully:
            machine.disk.lose_power(self.random, world.disks.number_of)

    def switch_on(self, machine: Machine) -> None:
        """Start a peer that was switched off; it has not joined yet."""
        self.world.note(f"{machine.name} is switched on")
        machine.is_off = False
        self.world.start(machine)
        machine.options.pop("is_restored", None)

    def restart(self, machines: Sequence[Machine]) -> None:
        """Kill peers, and start them again a moment later."""
        for machine in machines:
            self.world.count(Fault.CRASH, machine.name)
            machine.kill()
        self.wait(self.random.choice((0.1, 3.0)))
        for machine in machines:
            self.world.start(machine)

    def change(self) -> None:
        """Change the ring in one way that files, results and jobs must survive. It has not healed yet."""
        random, peers = self.random, self.peers
        kinds = ["restart", "restart all"] + ["disk"] * (len(peers) > 1)
        kinds += ["grow", "grow", "replace", "replace", "hand over"] if len(peers) < MAX_PEERS else []
        kinds += ["lose", "lose", "leave", "shrink"] if len(peers) > 1 else []
        # Prefer the oldest peers, which have been given the most.
        victim = peers[0] if random.random() < 0.7 else self.some()
        match random.choice(kinds):
            case "restart":
                self.restart([victim])
            case "restart all":
                self.restart(peers)
            case "disk":
                self.hurt_disk(victim)
                self.wait(15.0)
            case "grow":
                for _ in range(random.randint(1, MAX_PEERS - len(peers))):
                    self.add()
            case "replace":
                self.replace(victim, gracefully=False)
            case "hand over":
                self.replace(victim, gracefully=True)
            case "lose":
                self.lose(victim)
            case "leave":
                self.dismiss([victim])
            case _:
                self.dismiss(random.sample(peers, random.randint(1, len(peers) - 1)))

    def replace(self, machine: Machine, *, gracefully: bool) -> None:
        """Add a machine, and take another away."""
        self.add()
        if gracefully:
            self.settle()
            self.dismiss([machine])
        else:
            if len(self.peers) == 2:  # the old peer has the only copies
                self.heal()
            elif len(self.peers) == 3:  # the group of a running job may lack its third member
                self.settle()
                self.wait(5.0)
            self.lose(machine)

    # ---- links and disks -----------------------------------------------------------------------------------

    def cut(self, side: Sequence[Machine]) -> None:
        """Cut some machines off from all others until `mend`. Users still reach all of them."""
        rest = [one for one in self.world.machines.values() if one not in side]
        self.world.count(Fault.PARTITION, " ".join(one.name for one in side))
        links = {(a.name, b.name) for a in side for b in rest}
        self.world.network.blocked |= links | {(b, a) for a, b in links}

    def mend(self) -> None:
        """End all cuts."""
        self.world.note("the network is whole again")
        self.world.network.blocked.clear()
        self.world.network.parted_until = self.now

    def slow_down(self, machine: Machine, *, delay_s: float, seconds: float) -> None:
        """Delay all that other peers send to a machine, for a while."""
        slow = self.world.network.slow
        self.world.count(Fault.DELAYED, f"all to {machine.name}, by {delay_s:g} s")
        slow[machine.name] = delay_s
        self.world.kernel.after(seconds, lambda: slow.pop(machine.name))

    def hurt_disk(self, machine: Machine) -> None:
        """Flip a bit on a machine's disk, or let the disk be full or fail for some seconds."""
        misfortunes = self.world.misfortunes
        self.random.choice((misfortunes.rot, misfortunes.fill, misfortunes.break_disk))(machine)

    def back_up(self, machine: Machine) -> str:
        """Copy a running peer's data directory, and return where the copy is."""
        return shutil.copytree(machine.disk.directory, f"{machine.disk.directory}.backup")

    def restore(self, machine: Machine, backup: str) -> None:
        """Give a machine that is off a new disk with its backup on it, for a start with --restored."""
        self.world.count(Fault.RESTORE, machine.name)
        machine.disk.forget()
        machine.options["is_restored"] = True
        os.rename(backup, machine.disk.directory)
        machine.disk.sync_all(self.world.disks.number_of)
