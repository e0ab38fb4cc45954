"""Machines lose power while a job runs, and return in any order, from seconds to days apart (G19).

The job must end with the right answer, without a command and without a failed attempt. It may revoke an
output only if the ring has stopped waiting, or if all machines are back and some had not synced theirs.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import chdir
from math import inf
from pathlib import Path
from typing import Any

from mapreduce import Job, Step
from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.ring.replicas.output_tracker import OutputTracker
from membership.swim.swim import Swim
from p2p.client.sending import submission
from p2p.client.swarm import Swarm
from p2p.files.absences import REPAIR_AFTER_S
from tools.simulation.peers.interception import WALL_S
from tools.simulation.peers.long.loops import packed
from tools.simulation.peers.long.ring import DAY_S, HEALING_S, Ring
from tools.simulation.peers.long.users import (
    JOB_LIMIT_S,
    LINE_BYTES,
    LINES,
    TASKS,
    Users,
    content,
    file_client,
    lines_of,
)
from tools.simulation.peers.machines import TOKEN, Machine

UPLOAD = "upload"
STAGES = ("map", "reduce", "second step")
GAPS_S = (0.0, 25.0, 60.0, 120.0, 200.0)
LONG_GAPS_S = (3_600.0, DAY_S, 2 * DAY_S)
MAX_LONG_GAPS = 3  # a job's data lasts for a week
DOZE_S = 3.0
DOZES = 5  # twice as many while a task may look for its input
AWAKE_S = 0.3


def power(ring: Ring, users: Users) -> None:
    """Four or five peers, in zones or not, keep two or three copies."""
    random = ring.random
    # A jump of the clocks is no sign of overload, which would slow down the detection of failures.
    ring.interception.replace(Swim, "_oversleep", Swim._postpone)
    ring.profile = "lan"
    ring.world.replicas = random.choice((2, 2, 3))
    count = 5 if ring.world.replicas == 3 else random.choice((4, 5))
    ring.next_options = [{"repair_after_s": REPAIR_AFTER_S} for _ in range(count)]
    if random.random() < 0.4:
        for number, options in enumerate(ring.next_options):
            options["zone"] = "abc"[number % ring.world.replicas]
    ring.found(count)
    for number in range(2):
        users.put(f"input/{number}", must=True)
    users.finish()
    PowerCut(ring, users, "input/", random.choice((0, 1, MAX_LONG_GAPS))).play(may_lose_disks=True)


def spread(line: str) -> Iterator[tuple[str, int]]:
    """Emit the line under keys of several partitions."""
    TASKS.on_map("map")
    for number in range(LINES):
        yield f"{number} {line}", 1


def add_up(key: str, values: Iterable[int]) -> Iterator[tuple[str, int]]:
    """Count how often a key was emitted."""
    TASKS.on_map("reduce")
    yield key, sum(values)


def pass_on(key: str, count: int) -> Iterator[tuple[str, int]]:
    """Copy a pair of the first step."""
    TASKS.on_map("second step")
    yield key, count


def upload_local_files(given: Any, *_arguments: object, **_options: object) -> None:
    """Simulated peers would find a local file at its path."""
    if local := [source for source in given.sources if source.name == UPLOAD]:
        given.bring(local)


class PowerCut:
    """One detached job, and a power cut in one of its stages.

    Args:
        source: the job reads these files of the ring, or an upload.
        long_gaps: at most so many machines return only after the ring has stopped waiting.
    """

    def __init__(self, ring: Ring, users: Users, source: str, long_gaps: int = 0) -> None:
        self._ring, self._users, self._world, self._random = ring, users, ring.world, ring.random
        self._source = f"ring:{source}"
        self._sizes = [write.size or 0 for write in users.writes if write.name.startswith(source)]
        self._stage = self._random.choice(("map", *STAGES))
        self._job = ""
        self._ttl_s = 3_600.0 + long_gaps * max(LONG_GAPS_S)
        self._passes = inf
        self._is_held = False
        self._may_revoke = False
        self._has_lost_disks = False
        self._long_gaps = long_gaps

    def play(self, *, may_lose_disks: bool = False) -> None:
        """Run the job to its end. If `may_lose_disks`, the last two machines sometimes never return."""
        ring, random = self._ring, self._random
        self._watch_losses()
        self._run_into_stage()
        count = random.choice((len(ring.peers), random.randint(2, len(ring.peers))))
        machines = random.sample(ring.peers, count)
        is_flushed = random.random() < 0.6  # as by the system, half a minute after a write
        self._world.note(f"power fails in the {self._stage}; flushed: {is_flushed}")
        for machine in machines:
            if is_flushed:
                machine.disk.sync_all(self._world.disks.number_of)
            ring.switch_off(machine)
        self._passes = inf
        for number, machine in enumerate(machines):
            self._pass_gap()
            if may_lose_disks and number == count - 2 and random.random() < 0.2 and self._is_led():
                self._forget(machines[number:])
                break
            ring.switch_on(machine)
            ring.until(self._doubt)
            self._may_revoke = machine is machines[-1] and not is_flushed
        self._users.finish(self._users.call("result after a power cut", self._check_end, must=True))
        TASKS.on_map = lambda _stage: None

    def _watch_losses(self) -> None:
        real = OutputTracker.declare_lost

        def declare_lost(tracker: OutputTracker, outputs: Sequence[tuple[int, int]]) -> Any:
            if outputs and tracker._job == self._job and not self._may_revoke:
                self._world.fail(f"G19: {len(outputs)} outputs are revoked, although their holders return")
            return real(tracker, outputs)

        self._ring.interception.replace(OutputTracker, "declare_lost", declare_lost)

    # ---- the job -------------------------------------------------------------------------------------------

    def _run_into_stage(self) -> None:
        os.makedirs(self._world.home.disk.directory, exist_ok=True)
        if self._random.random() < 0.4:
            self._write_upload()
        calls = len(self._sizes) * LINES * (1 if self._stage == "map" else LINES)
        self._passes = self._random.randrange(calls)
        TASKS.on_map = self._enter
        with chdir(self._world.home.disk.directory):
            self._users.finish(self._users.call(f"submit of {self._source}", self._submit, must=True))
        if not self._ring.wait(HEALING_S, lambda: self._is_held):
            self._world.fail(f"the job has not reached its {self._stage}")
        self._ring.wait(self._random.choice((0.0, 0.1, 1.0, 1.0)))

    def _write_upload(self) -> None:
        path = Path(self._world.home.disk.directory, UPLOAD)
        self._sizes = [self._users.fresh_size() for _ in range(2)]
        path.write_bytes(b"".join(map(content, self._sizes)))
        self._ring.interception.replace(submission, "_upload_temporary_inputs", upload_local_files)
        os.utime(path, (WALL_S, WALL_S))
        self._source = path.name  # the whole path would be part of the job's id, and so of the history

    def _enter(self, stage: str) -> None:
        if stage == self._stage:
            while self._passes < 1:
                self._is_held = True
                time.sleep(1.0)
            self._passes -= 1

    def _submit(self, addresses: list[str]) -> str:
        steps = {"first": Step(mapper=spread, reducer=add_up)}
        if self._stage == "second step":
            steps["second"] = Step(mapper=pass_on, after=("first",))
        job = Job(steps=steps)
        options: dict[str, Any] = {"split_bytes": LINE_BYTES, "partitions": 5, "out_format": "text"}
        options |= {"replicas": self._world.replicas, "ttl_s": self._ttl_s, "on_message": self._world.note}
        with Swarm(addresses, token=TOKEN) as swarm:
            self._job = swarm.submit(job, [self._source], code=packed(job), **options).id
        return self._job[:12]

    def _check_end(self, addresses: list[str]) -> str:
        with Swarm(addresses, token=TOKEN) as swarm:
            handle = swarm.job(self._job)
            view = handle.wait(JOB_LIMIT_S)
            if view.state is not JobStatus.COMMITTED:
                if not (self._has_lost_disks and "on no running peer" in str(view.failure)):
                    self._world.fail(f"G19: the job has ended {view.state}: {view.failure}")
                return view.state
            answer = b"".join(
                handle.client.read_part(self._job, row) for row in handle.client.parts(self._job)
            )
        lines = [line for size in self._sizes for line in lines_of(size)]
        expected = [f"{number} {line}\t1" for line in lines for number in range(LINES)]
        if sorted(answer.decode().splitlines()) != sorted(expected):
            self._world.fail("a job gave a wrong answer after a power cut")
        if view.totals.failed_attempts:
            self._world.fail(f"G19: {view.totals.failed_attempts} attempts have failed")
        return "right"

    # ---- the machines --------------------------------------------------------------------------------------

    def _pass_gap(self) -> None:
        """Let the time pass until the next machine returns. Sometimes a peer restarts, as for an upgrade."""
        ring, random = self._ring, self._random
        gap_s = random.choice(GAPS_S)
        if self._long_gaps and random.random() < 0.4:
            self._long_gaps -= 1
            gap_s = random.choice(LONG_GAPS_S)
        if not gap_s:
            return
        ring.until(self._doubt)
        self._doze()
        if ring.peers and random.random() < 0.15:
            ring.restart([ring.some()])
        ring.until(self._doubt)
        self._may_revoke = gap_s > REPAIR_AFTER_S
        self._world.kernel.skip(gap_s)
        self._doze()

    def _doze(self) -> None:
        for _ in range(2 * DOZES if self._stage == "map" else DOZES):
            self._ring.wait(AWAKE_S)
            self._world.kernel.skip(DOZE_S)

    def _doubt(self) -> str:
        running = {machine.node for machine in self._ring.peers}
        for machine in self._ring.peers:
            if not machine.address or machine.engine.parts.ring_files.blocks.peers.present != running:
                return f"{machine.name} does not know which peers run"
        return ""

    def _is_led(self) -> bool:
        """Whether the job runs, and most of its keepers do."""
        running = {machine.node for machine in self._ring.peers}
        for machine in self._ring.peers:
            leader = machine.engine.parts.leading.get(self._job)
            if leader is not None and not leader.has_ended:
                members = leader._broadcasts.members
                return 2 * len(running.intersection(members)) > len(members)
        return False

    def _forget(self, machines: Sequence[Machine]) -> None:
        """An operator says that these machines will not return."""

        def main(addresses: list[str]) -> object:
            with file_client(addresses) as client:
                return client.forget_absent()

        self._may_revoke = self._has_lost_disks = True
        for machine in machines:
            self._world.retire(machine)
        self._ring.until(self._world.disagreement)
        self._users.finish(self._users.call("forget-absent", main, must=True))
