"""What happens in a seed: users at work, misfortunes, healing, and the last look at everything.

Peers start and find each other; users put files and hand jobs in; misfortunes strike. Then all is healed,
and within `HEALING_S` every job must have its right answer, every name its file, and everything its R
copies. In some seeds time then passes until all jobs have served their time to live, and nothing may be
left of them.
"""

from __future__ import annotations

import os
import traceback
from collections.abc import Callable
from math import inf

from mapreduce.engines.protocol.record import JobRecord
from p2p.blocks import attempt_of, block_count
from p2p.messages.keys import JOB_KEY
from p2p.storage.segments import FILE_STAGE
from tools.simulation.chance import child_random
from tools.simulation.peers import clients, jobs, promises
from tools.simulation.peers.clients import Done
from tools.simulation.peers.interception import WALL_S
from tools.simulation.peers.kernel import Process
from tools.simulation.peers.kinds import Fault
from tools.simulation.peers.machines import PORT, Machine
from tools.simulation.peers.world import PeersWorld, Violation

HURT_S = 16.0
HEALING_S = 120.0
LONG_TTL_S, SHORT_TTL_S = 600.0, 40.0
LEFTOVERS_S = 60.0
NAMES = ("a", "b")


class Story:
    """One seed's."""

    def __init__(self, world: PeersWorld) -> None:
        self._world = world
        self._random = child_random(world.seed, "story")
        self._users = clients.Users(
            self._user_process,
            [f"{name}:{PORT}" for name in world.machines],
            child_random(world.seed, "users"),
            lambda: world.kernel.now,
            world.note,
            world.fail,
        )
        world.jobs_at_work = lambda: [call.id for call in self._users.jobs if call.id and not call.attempts]
        world.jobs_known = lambda: [call.id for call in self._users.jobs if call.id]
        self._users.on_job = world.misfortunes.job_has_begun
        world.on_ready = self._someone_is_ready
        world.on_rivalry = self._put_too
        self._is_brief = self._random.random() < 0.15
        self._is_eager = self._random.random() < 0.4
        # Peers that hold nothing leave soonest, perhaps before anybody has seen to what they keep of jobs.
        self._is_bare = Fault.TWO_SHUTDOWNS in world.misfortunes.enabled and self._random.random() < 0.6
        self._puts_inputs = not self._is_bare and self._random.random() < 0.5
        self._scarce_at: list[float] = []

    def run(self) -> None:
        """Run from start to end.

        Raises:
            Violation: the first promise that was broken.
        """
        world = self._world
        jobs.HELD.clear()
        for machine in world.machines.values():
            world.start(machine)
        self._until(20.0, world.disagreement)
        if self._puts_inputs:
            process = self._users.put_inputs(self._world.replicas)
            self._until(20.0, lambda: "" if process.is_over else "the inputs are not on the ring")
        self._plan()
        world.misfortunes.begin()
        end = world.kernel.now + HURT_S
        while world.kernel.now < end:
            self._pass()
        world.note("all is healed")
        world.misfortunes.heal()
        self._until(HEALING_S, self._what_is_open)
        self._check()
        if self._is_brief:
            self._until(SHORT_TTL_S + LEFTOVERS_S + self._ends_ahead_s(), self._leftovers)

    def _records(self, job: str) -> list[JobRecord | None]:
        """Return a job's final record on each peer."""
        engines = (machine.engine for machine in self._world.present())
        return [engine and engine.parts.finals.records.latest(job) for engine in engines]

    def _ends_ahead_s(self) -> float:
        """Return how far a job's end lies ahead in the agreed time: a lone peer went by its own clock."""
        now = self._world.kernel.now
        clocks = (machine.engine.parts.context.clock for machine in self._world.present() if machine.engine)
        records = (record for call in self._users.jobs for record in self._records(call.id) if record)
        agreed_s = max((clock.at(now) for clock in clocks), default=inf)
        return max((0.0, *(record.ended_at_s - agreed_s for record in records)))

    def _has_lost_a_merge(self, job: str, attempt: int) -> bool:
        """Whether both of two peers have taken the result of a side that did not make this part."""
        if not self._world.is_pair or not self._was_parted():
            return False
        return all(
            record and attempt not in {one.attempt for of in record.stages for one in of.winners if one}
            for record in self._records(job)
        )

    def _user_process(self, name: str, main: Callable[[], object]) -> Process:
        process = self._world.kernel.spawn(name, self._world.home, main)

        def ended(error: BaseException | None) -> None:
            if error is not None:
                frame = traceback.extract_tb(error.__traceback__)[-1]
                place = f"{os.path.basename(frame.filename)}:{frame.lineno}"
                self._world.fail(f"the client of '{name}' raised {type(error).__name__}: {error} ({place})")

        process.on_end = ended
        return process

    # ---- users ---------------------------------------------------------------------------------------------

    def _plan(self) -> None:
        random, users, replicas = self._random, self._users, self._world.replicas

        def put() -> None:
            users.put(random.choice(NAMES), replaces=random.random() < 0.3, replicas=replicas)

        def two_puts() -> None:
            name = random.choice(NAMES)
            for _ in range(2):
                users.put(name, replaces=False, replicas=replicas)

        def submit() -> None:
            task = jobs.task(random.choice(jobs.NAMES))
            ttl_s = SHORT_TTL_S if self._is_brief else LONG_TTL_S
            on_ring = self._puts_inputs and random.random() < 0.6
            split_bytes = 1 << 20 if self._world.is_slow else jobs.SPLIT_BYTES
            users.submit(task, replicas=replicas, ttl_s=ttl_s, on_ring=on_ring, split_bytes=split_bytes)

        def remove() -> None:
            users.remove(random.choice(NAMES))

        calls = ((submit, 1, 2), (put, 0, 2), (two_puts, 0, 1), (remove, 0, 1))
        for act, least, most in calls[:1] if self._is_bare else calls:
            for _ in range(random.randint(least, most)):
                self._world.kernel.after(random.random() * HURT_S * (0.3 if self._is_bare else 0.8), act)

    def _someone_is_ready(self, machine: Machine) -> None:
        """A peer has started: in some seeds a user asks it at once for a name that exists."""
        given = [
            call.name for call in self._users.files if call.outcome is Done.YES and call.data is not None
        ]
        if given and (machine.knows_one or self._random.random() < (0.4 if self._is_eager else 0.1)):
            self._put_too(self._random.choice(given), machine.address)

    def _put_too(self, name: str, address: str) -> Process:
        """Put another file of a name, without --force, at a certain peer."""
        return self._users.put(name, replaces=False, replicas=self._world.replicas, first=address)

    # ---- looking -------------------------------------------------------------------------------------------

    def _pass(self) -> None:
        self._world.pass_time(promises.LOOK_EVERY_S)
        self._watch_what_is_done()
        self._world.copies.look(self._world.kernel.now)
        if len(set(jobs.HELD)) < len(jobs.HELD):
            self._world.fail(f"two tasks have held a lock with one token: {sorted(jobs.HELD)}")
        if 0 < sum(machine.is_up for machine in self._world.present()) < self._world.replicas:
            self._scarce_at.append(self._world.kernel.now)
        if not self._was_parted():  # two halves that both take themselves for the whole may each give a name
            for problem in promises.names_given_twice(self._users.files, self._scarce_at):
                self._world.fail(problem)
        self._world.raise_if_broken()

    def _until(self, seconds: float, problem: Callable[[], str]) -> None:
        end = self._world.kernel.now + seconds
        while found := problem():
            if self._world.kernel.now >= end:
                raise Violation(f"after {seconds:g} s: {found}")
            self._pass()

    def _what_is_open(self) -> str:
        for call in self._users.jobs:
            if call.outcome is Done.OPEN and not call.text:
                return f"the user of job {call.id[:12]} ({call.task.name}) still waits"
        for put in self._users.files:
            if put.outcome is Done.OPEN:
                return f"the put of {put.name} has not ended"
        return self._world.disagreement() or self._world.copies.lacking()

    def _was_parted(self) -> bool:
        fired = self._world.fired
        is_taken_for_dead = self._world.is_pair and fired[Fault.PAUSE] + fired[Fault.SLOW_SYNC]
        return bool(fired[Fault.PARTITION] + fired[Fault.ONE_WAY] + is_taken_for_dead)

    def _check(self) -> None:
        def expected(name: str) -> set[bytes | None]:
            is_excused = self._was_parted() or any(
                call.name == name
                and call.outcome is Done.YES
                and not promises.is_certain(call, self._scarce_at)
                for call in self._users.files
            )
            return promises.possible_contents(self._users.files, name, is_excused=is_excused)

        check = self._users.check_all(expected)
        self._until(HEALING_S, lambda: "" if check.is_over else "the last check has not ended")

    def _leftovers(self) -> str:
        """Say what is left of jobs whose time to live is over."""
        ids = [call.id for call in self._users.jobs if call.id]
        for machine in self._world.present():
            engine = machine.engine
            for job in ids:
                if job in engine.parts.store.jobs:
                    return f"{machine.name} still holds segments of job {job[:12]}, whose time is over"
                if engine.parts.registers.acceptor.get(JOB_KEY + job) is not None:
                    return f"{machine.name} still keeps the record of job {job[:12]}, whose time is over"
                if os.path.exists(os.path.join(machine.disk.directory, "jobs", job)):
                    return f"{machine.name} still has files of job {job[:12]}, whose time is over"
        return ""

    def _watch_what_is_done(self) -> None:
        copies, files = self._world.copies, self._users.files
        for call in files:
            if call.outcome is not Done.YES or call.data is None or call.is_watched:
                continue
            call.is_watched = True

            def stands(call: clients.FileCall = call) -> bool:
                others = [one for one in files if one.name == call.name and one is not call]
                return not any(
                    one.outcome is not Done.NO and (one.replaces or one.outcome is Done.YES) for one in others
                )

            for block in range(block_count(len(call.data), call.block_bytes)):
                name = f"block {block} of {call.name}"
                place = (call.file, FILE_STAGE, attempt_of(block))
                copies.watch(promises.Item(name, *place, call.replicas, stands))
        for job in self._users.jobs:
            for stage, attempt in () if job.is_watched else job.attempts:
                ends = job.ended_at - WALL_S + job.ttl_s

                def lives(ends: float = ends, job: str = job.id, attempt: int = attempt) -> bool:
                    return self._world.kernel.now < ends - 10.0 and not self._has_lost_a_merge(job, attempt)

                name = f"attempt {attempt} of job {job.id[:12]}"
                copies.watch(promises.Item(name, job.id, stage, attempt, job.replicas, lives))
            job.is_watched = bool(job.attempts)
