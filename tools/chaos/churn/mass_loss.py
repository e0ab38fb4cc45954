"""Kills a majority of a ring, or all of it, at once and with the disks, while a client waits for its work.

The seed chooses the victims, how much work has begun by then, and how long the ring stays without new peers.
New peers take the old addresses if all were lost, since the client knows no others. Else the seed decides.
"""

from __future__ import annotations

import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from random import Random
from statistics import median

from tools.chaos.chaos_peer import PeerState, PeerWouldNotStart
from tools.chaos.churn.machines import FixedPorts, Machines
from tools.chaos.churn.programs import UNIT_S, UNITS
from tools.chaos.churn.workloads import Workload, ran_again
from tools.chaos.cluster import Cluster
from tools.chaos.drills.loops import await_ring
from tools.chaos.report.journal import Journal

MASS_WAYS = ("majority", "all")
RESUME_LIMIT_S = 30.0
WAIT_LIMIT_S = 120.0
MAX_OUTAGE_S = 5.0
POLL_S = 0.1


@dataclass(frozen=True, slots=True, kw_only=True)
class MassLoss:
    """A planned loss.

    Attributes:
        victims: the numbers of the peers.
        after_units, delay_s: it comes so long after so many units have begun.
        outage_s: until the new peers start.
    """

    victims: tuple[int, ...]
    after_units: int
    delay_s: float
    outage_s: float
    reuses_addresses: bool

    @classmethod
    def planned(cls, way: str, peers: int, seed: int) -> MassLoss:
        """Return the loss that a seed stands for."""
        random = Random(seed)
        count = peers if way == "all" else random.randrange(peers // 2 + 1, peers)
        return cls(
            victims=tuple(sorted(random.sample(range(peers), count))),
            after_units=random.randint(UNITS // 4, UNITS // 2),
            delay_s=random.uniform(0, UNIT_S),
            outage_s=random.uniform(0, MAX_OUTAGE_S),
            reuses_addresses=way == "all" or random.random() < 0.5,
        )


@dataclass(slots=True)
class MassRun:
    """How one workload went.

    Attributes:
        begun, arrived: how many units had, at the loss.
        resumed_s: see `resumed_after_s`.
    """

    workload: str
    way: str
    peers: int
    seed: int
    begun: int = 0
    arrived: int = 0
    resumed_s: float | None = None
    wrong: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        facts = f"lost with {self.begun} of {UNITS} units begun and {self.arrived} arrived"
        if not self.begun:
            facts = "ended before the loss"
        if self.resumed_s is not None:
            facts += f", went on after {self.resumed_s:.1f} s"
        return f"{self.workload}, {self.way}, seed {self.seed}: {facts}: {'; '.join(self.wrong) or 'right'}"


def mass_summary(runs: Sequence[MassRun]) -> Iterator[str]:
    """Yield for each workload how many runs were right, and how soon they went on."""
    for workload in dict.fromkeys(run.workload for run in runs):
        alike = [run for run in runs if run.workload == workload]
        line = f"{workload}: {sum(not run.wrong for run in alike)} of {len(alike)} right"
        if times := [run.resumed_s for run in alike if run.resumed_s is not None]:
            line += f", went on after a median of {median(times):.1f} s, at worst {max(times):.1f} s"
        yield line


def resumed_after_s(ready_at: float, beginnings: Iterable[float]) -> float:
    """Return the time from when the new peers were ready to the end of the longest pause in the work.

    The first unit to begin would prove nothing: a survivor may still run what the lost job had queued.
    """
    pauses = pairwise([ready_at, *(at for at in beginnings if at > ready_at)])
    _, resumed_at = max(pauses, key=lambda pause: pause[1] - pause[0], default=(ready_at, ready_at))
    return resumed_at - ready_at


def run_mass_loss(run: MassRun, directory: Path, surroundings: Machines | FixedPorts) -> None:
    """Fill in a run. The logs of one that is not right are kept."""
    with Cluster(directory, Journal(), options=("--profile", "lan"), surroundings=surroundings) as cluster:
        try:
            cluster.start(run.peers)
            await_ring(cluster)
            _run_client(run, cluster)
        except (TimeoutError, PeerWouldNotStart) as error:
            run.wrong.append(str(error))
        if run.wrong:
            logs = tempfile.mkdtemp(prefix="ringreduce-churn-")
            for log in directory.glob("*.log"):
                shutil.copy(log, logs)
            run.wrong.append(f"the logs are kept in {logs}")


def _run_client(run: MassRun, cluster: Cluster) -> None:
    workload = Workload(run.workload, cluster.directory)
    command = workload.prepare()
    variables = cluster.environment(
        [("RINGREDUCE_ON", "swarm"), ("RINGREDUCE_PEER", ",".join(cluster.addresses()))]
    )
    answer = cluster.directory / "answer.log"
    with (
        answer.open("wb") as stdout,
        (cluster.directory / "client.log").open("wb") as stderr,
        subprocess.Popen(
            command, cwd=workload.project, env=variables, stdout=stdout, stderr=stderr
        ) as client,
    ):
        try:
            _Trial(run, cluster, workload, client).go(MassLoss.planned(run.way, run.peers, run.seed))
        finally:
            client.kill()
    if client.returncode:
        run.wrong.append(f"the client ended with exit code {client.returncode}")
    elif not workload.is_right(answer.read_text()):
        run.wrong.append("a wrong answer")
    if repeated := ran_again(workload.events):
        run.wrong.append(f"units {repeated} ran again after their results had arrived")


@dataclass(slots=True)
class _Trial:
    run: MassRun
    cluster: Cluster
    workload: Workload
    client: subprocess.Popen[bytes]

    def go(self, loss: MassLoss) -> None:
        run = self.run
        workload = self.workload
        too_few = f"fewer than {loss.after_units} units have begun"
        self._watch_until(lambda: len(workload.units("began")) >= loss.after_units, too_few)
        if workload.has_arrivals:
            self._watch_until(lambda: workload.units("arrived"), "no result has arrived")
        self._watch_for(loss.delay_s)
        self._kill(loss)
        workload.poll()
        run.begun = len(workload.units("began"))
        run.arrived = len(workload.units("arrived"))
        if run.begun == UNITS or self._has_ended():
            run.wrong.append("the loss did not come in the middle of the work")
        self._watch_for(loss.outage_s)
        self._replace(loss)
        ready_at = time.monotonic()
        self._watch_until(self._has_ended, "the client still waits")
        workload.poll()
        if self.client.returncode == 0:
            beginnings = [event.at for event in workload.events if event.kind == "began"]
            run.resumed_s = resumed_after_s(ready_at, beginnings)
            if run.resumed_s > RESUME_LIMIT_S:
                run.wrong.append(f"the work stood still for more than {RESUME_LIMIT_S:g} s")

    def _kill(self, loss: MassLoss) -> None:
        victims = [self.cluster.peers[number] for number in loss.victims]
        self.cluster.kill_together(victims)  # their task processes end with them
        for peer in victims:
            if isinstance(self.cluster.surroundings, Machines):
                self.cluster.surroundings.wipe(peer.number)
            else:
                shutil.rmtree(peer.data, ignore_errors=True)

    def _replace(self, loss: MassLoss) -> None:
        peers = self.cluster.peers
        for number in loss.victims:
            if loss.reuses_addresses:
                self.cluster.restart(peers[number], wipe=True)
            else:
                self.cluster.join()
        self._watch_until(
            lambda: all(peer.state is not PeerState.STARTING for peer in peers), "a new peer is not ready"
        )

    def _has_ended(self) -> bool:
        return self.client.poll() is not None

    def _watch_for(self, duration_s: float) -> None:
        end_at = time.monotonic() + duration_s
        self._watch_until(lambda: time.monotonic() >= end_at, "a pause has not ended")

    def _watch_until(self, condition: Callable[[], object], problem: str) -> None:
        """Read events until a condition holds or the client has ended; else raise `TimeoutError`."""
        deadline = time.monotonic() + WAIT_LIMIT_S
        while not condition() and not self._has_ended():
            if time.monotonic() > deadline:
                raise TimeoutError(f"after {WAIT_LIMIT_S:g} s, {problem}")
            time.sleep(POLL_S)
            self.workload.poll()
            self.run.wrong += [f"peer {peer.number} ended by itself" for peer in self.cluster.poll()]
