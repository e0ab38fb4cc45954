"""Runs the job on a fresh ring while its peers are replaced.

The input is a file on the ring, so it has to outlive its first holders too. The client knows only the first
peers. Any peer may be lost, the job's leader included. If all are wiped, the input is a local file instead,
because only then can the client submit the job again.
"""

from __future__ import annotations

import multiprocessing
import shutil
import signal
import tempfile
import time
from concurrent.futures import Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from multiprocessing.pool import ThreadPool
from pathlib import Path

from mapreduce.engines.running import run_job
from mapreduce.errors import JobError
from mapreduce.packing.user_code.finding import load
from mapreduce.reports.report.progress import Progress
from p2p import Swarm
from p2p.client import process_faults
from p2p.client.jobs import JobHandle
from p2p.errors import PeerError
from tools.chaos import proc
from tools.chaos.chaos_peer import ChaosPeer
from tools.chaos.churn.healing import await_healing
from tools.chaos.churn.machines import Machines
from tools.chaos.churn.runs import Loss, Run
from tools.chaos.churn.schedule import KEYS, SLOTS, TASK_S, WIPED, Blow
from tools.chaos.cluster import Cluster
from tools.chaos.drills.loops import await_ring
from tools.chaos.report.journal import Journal

LINE_BYTES = 8
JOB = f"""\
import time
from mapreduce import Job

def mapper(line):
    time.sleep({TASK_S})
    yield int(line) % {KEYS}, int(line)

def reducer(key, numbers):
    yield key, sorted(numbers)

job = Job(mapper=mapper, reducer=reducer)
"""


def run_on_ring(run: Run, directory: Path, seed: int, *, on_machines: bool) -> None:
    """Fill in a run. The logs of one that is not right are kept."""
    machines = Machines(directory) if on_machines else None
    options = ("--profile", "lan")
    with Cluster(directory, Journal(), slots=SLOTS, options=options, surroundings=machines) as cluster:
        cluster.start(run.schedule.peers)
        await_ring(cluster)
        project = directory / "project"
        _write_project(project, run.schedule.tasks)
        with Swarm(cluster.addresses(), keys=cluster.keys) as swarm:
            if run.way == WIPED:
                _run_and_wipe(run, cluster, swarm, project)
            else:
                _Trial(run, cluster, _submitted(swarm, project)).go(seed)
        if run.wrong:
            logs = Path(tempfile.mkdtemp(prefix="ringreduce-churn-"))
            for peer in cluster.peers:
                shutil.copy(peer.log, logs)
            run.wrong.append(f"the logs are kept in {logs}")


def _write_project(project: Path, tasks: int) -> None:
    project.mkdir()
    (project / "naps.py").write_text(JOB, encoding="utf-8")
    lines = "".join(f"{number:0{LINE_BYTES - 1}d}\n" for number in range(tasks))
    (project / "numbers").write_text(lines, encoding="utf-8")


def _submitted(swarm: Swarm, project: Path) -> JobHandle:
    swarm.put(project / "numbers", "numbers")
    job, code, _ = load(str(project / "naps.py"), {})
    return swarm.submit(job, "ring:numbers", code=code, split_bytes=LINE_BYTES, partitions=4)


def _run_and_wipe(run: Run, cluster: Cluster, swarm: Swarm, project: Path) -> None:
    """Use `Job.run`: a handle of `Swarm.submit` stands for one job id, and never submits again."""
    job, code, _ = load(str(project / "naps.py"), {})
    began_at = time.monotonic()

    def note(progress: Progress) -> None:
        if progress.stage == "map":
            run.note(time.monotonic() - began_at, progress.done)

    def answer() -> dict[object, object]:
        numbers = str(project / "numbers")
        return dict(
            run_job(job, numbers, on=swarm, code=code, split_bytes=LINE_BYTES, partitions=4, on_progress=note)
        )

    with ThreadPool(1) as pool:  # unlike an executor, it does not wait for a run that never answers
        running = pool.apply_async(answer)
        running.wait(run.schedule.every_s)
        if running.ready():
            run.wrong.append("the job ended before the loss")
        run.losses.append(Loss(time.monotonic() - began_at, was_leader=True, is_silent=False))
        cluster.kill_together(cluster.peers)
        run.note(time.monotonic() - began_at, 0)
        for peer in cluster.peers:
            cluster.restart(peer, wipe=True)  # at its old address: the client knows no other
        try:
            if running.get(run.schedule.limit_s) != run.schedule.answer:
                run.wrong.append("a wrong answer")
        except (JobError, PeerError, multiprocessing.TimeoutError) as error:
            run.wrong.append(f"{type(error).__name__}: {error}")
        run.took_s = time.monotonic() - began_at


@dataclass(slots=True)
class _Trial:
    """A submitted job: one thread follows it, the other replaces peers."""

    run: Run
    cluster: Cluster
    handle: JobHandle
    leader: str = ""
    stopped: list[int] = field(default_factory=list)
    began_at: float = field(default_factory=time.monotonic)

    def go(self, seed: int) -> None:
        with ThreadPoolExecutor(1) as pool:
            following = pool.submit(self._follow)
            try:
                for blow in self.run.schedule.blows(self.run.way, seed):
                    if wait([following], max(0.0, blow.at_s - self._age_s())).done:
                        break
                    self._replace(blow, following)
                following.result()
            finally:
                process_faults.signal_all(self.stopped, signal.SIGKILL)

    def _age_s(self) -> float:
        return time.monotonic() - self.began_at

    def _follow(self) -> None:
        run = self.run
        try:
            for event in self.handle.events(run.schedule.limit_s):
                if event.view is not None and event.view.stages:
                    self.leader = event.view.leader
                    run.note(self._age_s(), event.view.stages[0].done)
            run.took_s = self._age_s()
            if dict(self.handle.result()) != run.schedule.answer:
                run.wrong.append("a wrong answer")
            if again := self.handle.status().totals.maps_run_again:
                run.wrong.append(f"{again} committed maps ran again")
        except (JobError, PeerError) as error:
            run.took_s = self._age_s()
            run.wrong.append(f"{type(error).__name__}: {error}")

    def _replace(self, blow: Blow, following: Future[None]) -> None:
        def is_over() -> bool:
            self._poll()
            return following.done() or self._age_s() >= blow.next_at_s

        self._poll()
        serving = self.cluster.serving()
        victim = serving[blow.rank % len(serving)]
        family = [victim.pid, *proc.descendants(victim.pid)]
        loss = Loss(self._age_s(), victim.id == self.leader, blow.is_silent)
        self.run.losses.append(loss)
        self._lose(victim, family, is_silent=blow.is_silent)
        self.cluster.join()
        loss.has_healed = await_healing(self.cluster, self.handle.id, victim.id, is_over)
        if loss.has_healed or not following.done():
            loss.healing_s = self._age_s() - loss.at_s

    def _lose(self, peer: ChaosPeer, family: list[int], *, is_silent: bool) -> None:
        (self.cluster.stop if is_silent else self.cluster.kill)(peer)
        process_faults.signal_all(family[1:], signal.SIGSTOP if is_silent else signal.SIGKILL)
        if is_silent:
            self.stopped += family
            if isinstance(self.cluster.surroundings, Machines):
                self.cluster.surroundings.unplug(peer.number)

    def _poll(self) -> None:
        self.run.wrong += [f"peer {peer.number} ended by itself" for peer in self.cluster.poll()]
