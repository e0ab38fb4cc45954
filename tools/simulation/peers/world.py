"""The machines of a seed, the network between them, and who watches: everything but what happens in it."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable, Sequence
from hashlib import blake2b

from membership.view import Status
from tools.simulation.chance import child_random
from tools.simulation.peers import promises
from tools.simulation.peers.children import Children
from tools.simulation.peers.disks import Disk, Disks
from tools.simulation.peers.kernel import Kernel, Process
from tools.simulation.peers.kinds import Fault
from tools.simulation.peers.machines import PORT, Machine
from tools.simulation.peers.misfortunes import Misfortunes, draw_faults
from tools.simulation.peers.network import Network
from tools.simulation.peers.overlaps import Overlaps

PAUSED_S = 20.0  # no pause is longer, with what follows from it
DRAIN_LIMIT_S = 20.0  # of a peer that leaves, as in `p2p.peer.loop`


class Violation(Exception):
    """A promise was broken."""


class PeersWorld:
    """All that a seed consists of.

    Args:
        seed: decides everything.
        directory: for all disks.
        faults: for a world that begins without machines, the faults that it has; default: all is drawn.
        is_pair: a world that is drawn has two peers, each of which may go on alone.

    Attributes:
        is_slow: tasks take seconds, and jobs have few of them, so that most peers are idle.
        timings: (what, virtual seconds) for each thing that a story has measured.
    """

    def __init__(
        self, seed: int, directory: str, faults: frozenset[Fault] | None = None, *, is_pair: bool = False
    ) -> None:
        self.seed = seed
        self._directory = directory
        self.kernel = Kernel()
        self.fired: Counter[Fault] = Counter()
        self.history: list[str] = []
        self.violations: list[str] = []
        self.timings: list[tuple[str, float]] = []
        self.machines: dict[str, Machine] = {}
        self._hash = blake2b(digest_size=16)
        random = self._random = child_random(seed, "peers")
        self.network = Network(self.kernel, child_random(seed, "network"), self._count_frame, self._on_frame)
        self.disks = Disks(child_random(seed, "disks"), self._disk_of, self.kernel.sleep, self._count_frame)
        work = child_random(seed, "work")
        if faults is None:
            self.replicas = 2 if is_pair else random.choice((2, 2, 2, 2, 2, 3))
            enabled = draw_faults(random) - ({Fault.WIPE} if is_pair else set())
            self.is_slow = random.random() < (0.7 if Fault.TWO_SHUTDOWNS in enabled else 0.2)
        else:
            self.replicas, enabled, self.is_slow = 2, faults, False
        paces = (0.01, 3.0, 6.0) if self.is_slow else (0.002, 0.01, 0.05, 0.4)
        self.children = Children(self.kernel, lambda: work.choice(paces) * work.random())
        leavers = 2 if enabled & {Fault.SHUTDOWN, Fault.TWO_SHUTDOWNS} else 0
        size = 2 * self.replicas - 1 + random.randint(leavers, 2) if faults is None else 0
        for _ in range(2 if is_pair else size):
            self.add_machine()
        self.home = Machine(
            self.kernel, self.network, "10.0.1.1", os.path.join(directory, "home"), self.machines
        )
        self.winners = promises.Winners(self.fail)
        self.winners.may_fork = self.is_pair = is_pair
        self.copies = promises.Copies(self.machines, self.fail)
        self._overlaps = Overlaps(self.network)
        self.misfortunes = Misfortunes(self, child_random(seed, "faults"), enabled)
        self.jobs_known: Callable[[], list[str]] = list
        self.jobs_at_work: Callable[[], list[str]] = list
        self.on_ready: Callable[[Machine], None] = lambda _machine: None
        self.on_rivalry: Callable[[str, str], Process | None] = lambda _name, _address: None
        self._lost_data_at = -1e9

    @property
    def title(self) -> str:
        """What this seed drew, in a line."""
        faults = ", ".join(sorted(self.misfortunes.enabled)) or "no faults"
        return f"{len(self.machines)} peers, R={self.replicas}, {faults}"

    # ---- what happened -------------------------------------------------------------------------------------

    def note(self, line: str) -> None:
        """Write a line of the history."""
        self.history.append(f"{self.kernel.now:10.3f} {line}")

    def count(self, fault: Fault, detail: str = "") -> None:
        """A fault has really happened."""
        self.fired[fault] += 1
        self.note(f"FAULT {fault} {detail}")

    def fail(self, what: str) -> None:
        """A promise is broken."""
        self.violations.append(what)
        self.note(f"VIOLATION {what}")

    def _count_frame(self, name: str) -> None:
        self.fired[Fault(name)] += 1

    def _on_frame(self, source: str, target: str, size: int) -> None:
        self._hash.update(f"{self.kernel.now:.9f} {source} {target} {size}\n".encode())

    def on_failpoint(self, name: str) -> None:
        machine = self.here()
        if name in ("store.write", "vote.sync") and machine is not None:
            self.disks.write(machine.disk.directory + "/")
        self.misfortunes.reach(name)

    def here(self) -> Machine | None:
        """Return the machine of the process that runs."""
        host = self.kernel.current.host if self.kernel.current is not None else None
        return host if isinstance(host, Machine) and host is not self.home else None

    def _disk_of(self, path: str) -> Disk | None:
        for machine in self.machines.values():
            if path.startswith(machine.disk.directory + "/") or path == machine.disk.directory:
                return machine.disk
        return None

    # ---- machines come and go ------------------------------------------------------------------------------

    def add_machine(self) -> Machine:
        """Return a new machine with an empty disk; its peer is not started."""
        number = len(self.machines) + 1
        name, path = f"10.0.0.{number}", os.path.join(self._directory, f"disk-{number}")
        machine = self.machines[name] = Machine(self.kernel, self.network, name, path, self.machines)
        machine.options["repair_after_s"] = child_random(self.seed, "repair").choice((0, 20))
        return machine

    def present(self) -> list[Machine]:
        """Return all machines that were neither taken away nor switched off."""
        return [machine for machine in self.machines.values() if not (machine.is_retired or machine.is_off)]

    def start(self, machine: Machine, seed: Machine | None = None) -> None:
        """Start a peer, unless it runs.

        Args:
            seed: the only other one whose address it is told; default: it knows all.
        """
        if not machine.is_up and machine in self.present():
            machine.on_ready = self.on_ready
            machine.knows_one = seed is not None
            others = [seed] if seed is not None else [one for one in self.present() if one is not machine]
            machine.start([f"{one.name}:{PORT}" for one in others])

    def start_later(self, machine: Machine, seconds: float) -> None:
        """Start a peer in a while, as whoever looks after it would."""
        self.kernel.after(seconds, lambda: self.start(machine))

    def kill_soon(self, machine: Machine, away_s: float) -> None:
        """A peer crashes at the very moment, from within its own process."""
        assert self.kernel.current is not None
        self.kernel.current.is_killed = True

        def kill() -> None:
            machine.kill()
            self.start_later(machine, away_s)

        self.kernel.at(self.kernel.now, kill)

    def can_lose_data(self, disk_of: Machine | None = None) -> bool:
        """Whether everything has all its copies, so that promises outlive one more loss.

        Args:
            disk_of: all of this machine's disk will be lost, votes too.
        """
        present = self.present()
        is_settled = self.kernel.now - self._lost_data_at > 15.0
        if not is_settled or not all(machine.address and not machine.is_leaving for machine in present):
            return False
        staying = {machine.engine.parts.registers.me for machine in present if machine is not disk_of}
        for job in self.jobs_known():
            groups = [
                group for one in present if (group := one.engine.parts.registers.job_group(job)) is not None
            ]
            # Of a job that is over nobody mends the group; one that began with too few peers has no more.
            members = max(groups, key=lambda group: group.place).members if groups else ()
            if members and len(staying.intersection(members)) < (1 if self.is_pair else self.replicas):
                return False
        return not self.copies.lacking()

    def loses_data(self, machine: Machine) -> None:
        """A fault takes something from a disk."""
        self._lost_data_at = self.kernel.now
        self.copies.fault(machine.name, self.kernel.now)

    def cut_power(self, machines: Sequence[Machine], away_s: float) -> None:
        """Some machines lose power at the same moment."""
        for machine in machines:
            machine.kill(with_power=True)
        for machine in machines:
            self.loses_data(machine)
            changed = machine.disk.lose_power(self._random, self.disks.number_of)
            self.note(f"{machine.name}: {changed} files are not as they were")
            self.start_later(machine, away_s * (0.8 + 0.4 * self._random.random()))

    def retire(self, machine: Machine) -> None:
        """Take a machine away, with its disk."""
        self.note(f"{machine.name} is taken away")
        machine.is_retired = True
        machine.disk.forget()
        self.copies.leave(machine.name)

    def pass_time(self, seconds: float) -> None:
        """Let time pass, and see after peers that have ended by themselves."""
        self.kernel.run(self.kernel.now + seconds)
        for problem in self._overlaps.problems(self.present(), self.kernel.now):
            self.fail(problem)
        for machine in self.present():
            if machine.is_up:
                if machine.engine is not None and machine.engine.parts.faults.count:
                    self.fail(f"{machine.name}: an exception that nobody expected, see its log")
                if machine.is_leaving and machine.leaving_s > DRAIN_LIMIT_S + PAUSED_S:
                    self.fail(f"{machine.name} was asked to leave {machine.leaving_s:.0f} s ago")
            elif machine.crashed:
                if not machine.is_expected:
                    self.fail(f"{machine.name} has ended: {machine.crashed}")
                machine.crashed = ""
                self.start_later(machine, 1.0)
            elif machine.left_after_s is not None:
                # Who leaves before it must has handed on all that it held.
                was_parted = self.kernel.now - self.network.parted_until < DRAIN_LIMIT_S
                is_empty = machine.left_after_s < DRAIN_LIMIT_S - 1.0 and not was_parted
                is_empty = is_empty and not self._has_missed_most(machine)
                if machine.leaves_for_good and is_empty:
                    self.retire(machine)
                else:
                    self.start_later(machine, 1.0)
                machine.left_after_s = None

    def _has_missed_most(self, machine: Machine) -> bool:
        """Whether a peer took half of the ring for dead when it left: to it, pauses look like a partition."""
        dead = {member.id for member in machine.swim.view if member.status is Status.DEAD}
        return 2 * sum(one.node in dead for one in self.present()) >= len(self.present())

    def raise_if_broken(self) -> None:
        """Raise the first promise that was broken, if any was.

        Raises:
            Violation: one was.
        """
        if self.violations:
            raise Violation(self.violations[0])

    def disagreement(self) -> str:
        """Say which peer does not see all others, or ""."""
        everybody = {machine.node for machine in self.present()}
        for machine in self.present():
            if not machine.address or machine.swim is None:
                return f"{machine.name} is not up"
            here = {member.id for member in machine.swim.view.ring_members}
            if here != everybody:
                return f"{machine.name} sees {len(here)} of {len(everybody)} peers"
        catalogues = {machine.engine.parts.ring_files.catalogue.state for machine in self.present()}
        return "" if len(catalogues) == 1 else "not all peers know the same names"

    @property
    def digest(self) -> str:
        """A hash of every frame that has arrived: where two runs of one seed agree in it, they agree."""
        return self._hash.hexdigest()
