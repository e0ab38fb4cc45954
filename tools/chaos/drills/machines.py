"""Peers on separate machines lose one of their number, or gain one, in the middle of a job.

Each round has new machines and a laptop that runs the users' commands. Nobody intervenes after the fault.

========  ====================================================================================
kill      a peer's process is killed
cut       a machine loses its network for good, and goes on running
unplug    both: nobody is told that its connections have ended
joiner    the peers have the laptop's input; a machine joins that has another file in its place
========  ====================================================================================

In the first three, every peer has another file of the same path and size as the laptop's input. The lost peer
is the job's leader or another one, and the one that the laptop names or another one, in turn.

What must hold: the parts and counters are those of the embedded engine, no committed map task runs again, and
a peer that remains serves the result and a file that was put before.

This module starts processes and needs root.
"""

from __future__ import annotations

import json
import random
import select
import shutil
import subprocess
import time
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from p2p.client.swarm import Swarm
from p2p.errors import PeerError
from tools.chaos.chaos_peer import PeerWouldNotStart
from tools.chaos.injectors.hosts import LAPTOP, Host, Hosts
from tools.chaos.workloads import JOBS, Expected, Workload, expected_of, parts_of

WAYS = ("kill", "cut", "unplug", "joiner")
MAP_TASKS = 24
NAP_S = 0.4
START_LIMIT_S = 60.0
JOB_LIMIT_S = 180.0


@dataclass(slots=True)
class Round:
    """How one job went."""

    way: str
    who: str = ""
    maps_done: int = 0
    after_s: float = 0.0
    wrong: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        fault = f"{self.way}{self.who} at {self.maps_done} of {MAP_TASKS} maps"
        return f"{fault}: {'; '.join(self.wrong) or f'right, {self.after_s:.1f} s later'}"


class Machines:
    """Runs rounds.

    Args:
        directory: for inputs and disks.
        peers: how many each round begins with.
        seed: of the input, and of the moments of the faults.
    """

    def __init__(self, directory: Path, *, peers: int, seed: int) -> None:
        self._directory, self._peers, self._rng = directory, peers, random.Random(seed)
        directory.mkdir(parents=True)
        lines = (
            " ".join(f"w{self._rng.randrange(500):03}" for _ in range(10)) for _ in range(MAP_TASKS * 200)
        )
        self._text = "".join(f"{line}\n" for line in lines)
        (directory / "words.txt").write_text(self._text)
        self._options = ("--split-size", str(len(self._text) // MAP_TASKS), "-r", "3")
        inputs = (str(directory / "words.txt"),)
        workload = Workload(name="alone", job=str(JOBS / "napping.py"), inputs=inputs, options=self._options)
        self._expected: Expected = expected_of(workload, directory, {"RINGREDUCE_HISTORY": "off"})

    def run(self, number: int, way: str) -> Round:
        """Run a round; its number, from 0, decides which peer is lost."""
        found, directory = Round(way), self._directory / f"round-{number}"
        with Hosts(directory) as hosts:
            ring = Ring(hosts)
            other_text = self._text.replace("w", "x")
            for index in range(self._peers):
                ring.add(index, self._text if way == "joiner" else other_text)
            (ring.laptop.disk / "words.txt").write_text(self._text)
            shutil.copy(JOBS / "napping.py", ring.laptop.disk)
            try:
                self._run_job(ring, number, found, other_text)
            except (PeerError, subprocess.SubprocessError) as error:
                found.wrong.append(f"{error}\n{ring.last_lines()}")
        shutil.rmtree(directory)
        return found

    def _run_job(self, ring: Ring, number: int, found: Round, other_text: str) -> None:
        job, first = f"{self._rng.getrandbits(128):032x}", next(iter(ring.peers))
        ring.await_members()
        ring.command(first, "put", "napping.py", "kept")
        named = list(ring.peers)[number // 2 % 2 - 1]
        options = ("--job-id", job, "--param", f"nap_s={NAP_S}", "-o", "out", "--report", "report.json")
        client = ring.start(named, "submit", "napping.py", "words.txt", *self._options, *options)
        leader, found.maps_done = ring.await_maps(job, self._rng.randint(4, MAP_TASKS - 8))
        began_at = time.monotonic()
        if found.way == "joiner":
            ring.add(self._peers, other_text)
        else:
            lost = leader if number % 2 == 0 else next(peer for peer in ring.peers if peer != leader)
            found.who = " the leader" if lost == leader else " a worker"
            found.who += ", which the laptop named," if lost == named else ""
            ring.lose(lost, is_killed=found.way != "cut", is_cut=found.way != "kill")
        ring.finish(client)
        found.after_s = time.monotonic() - began_at
        survivor = next(iter(ring.peers))
        ring.command(survivor, "result", job[:12], "-o", "again")
        ring.command(survivor, "get", "kept", "-o", "kept.py")
        found.wrong += self._differences(ring.laptop.disk)

    def _differences(self, disk: Path) -> list[str]:
        report = json.loads((disk / "report.json").read_text())
        claims = {
            "the parts differ": parts_of(disk / "out") == self._expected.parts,
            "the parts differ when fetched again": parts_of(disk / "again") == self._expected.parts,
            f"the counters are {report['counters']}": report["counters"] == self._expected.counters,
            f"{report['maps_run_again']} committed maps ran again": not report["maps_run_again"],
            "the ring file differs": (disk / "kept.py").read_bytes() == (JOBS / "napping.py").read_bytes(),
        }
        return [complaint for complaint, holds in claims.items() if not holds]


class Ring:
    """The laptop and the peers of one round, by node id."""

    def __init__(self, hosts: Hosts) -> None:
        self._hosts, self.laptop = hosts, hosts.add(LAPTOP)
        self.peers: dict[str, tuple[Host, subprocess.Popen[bytes]]] = {}

    def add(self, number: int, text: str) -> None:
        host = self._hosts.add(number)
        (host.disk / "words.txt").write_text(text)
        joins = [word for other, _ in self.peers.values() for word in ("--join", other.address)]
        words = (
            "peer",
            "--listen",
            host.address,
            "--data",
            "data",
            "--slots",
            "1",
            "--die-with-parent",
            *joins,
        )
        with (host.disk / "log").open("ab") as log:
            process = self._hosts.start(host, *words, stderr=log)
        assert process.stdout is not None
        is_ready = select.select([process.stdout], [], [], START_LIMIT_S)[0]
        said = process.stdout.readline().split() if is_ready else []
        if said[:1] != [b"ready"]:
            raise PeerWouldNotStart(f"peer {number} did not start:\n{(host.disk / 'log').read_text()}")
        self.peers[said[2].decode()] = host, process

    def lose(self, peer: str, *, is_killed: bool, is_cut: bool) -> None:
        host, process = self.peers.pop(peer)
        if is_cut:
            self._hosts.cut_off(host)
        if is_killed:
            process.kill()

    def start(self, peer: str, *words: str) -> subprocess.Popen[bytes]:
        """Start a command on the laptop that names only this peer."""
        with (self.laptop.disk / "log").open("ab") as log:
            return self._hosts.start(self.laptop, *words, "--peer", self.peers[peer][0].address, stderr=log)

    def finish(self, process: subprocess.Popen[bytes]) -> None:
        process.communicate(timeout=JOB_LIMIT_S)
        if process.returncode:
            raise subprocess.SubprocessError(f"a command ended with exit code {process.returncode}")

    def command(self, peer: str, *words: str) -> None:
        self.finish(self.start(peer, *words))

    def await_members(self) -> None:
        deadline = time.monotonic() + START_LIMIT_S
        for peer in self.peers:
            while (check := self.start(peer, "health", "--min-peers", str(len(self.peers)))).wait():
                if time.monotonic() > deadline:
                    self.finish(check)

    def await_maps(self, job: str, count: int) -> tuple[str, int]:
        """Return the leader and the number of committed maps, once there are so many."""
        swarm = Swarm([host.address for host, _ in self.peers.values()], keys=self._hosts.keys)
        deadline = time.monotonic() + START_LIMIT_S
        while all(row.job != job for row in swarm.jobs()) and time.monotonic() < deadline:
            time.sleep(0.2)
        with closing(swarm.job(job)) as handle:
            for event in handle.events(JOB_LIMIT_S):
                view = event.view
                if view is not None and view.leader and view.stages and view.stages[0].done >= count:
                    return view.leader, view.stages[0].done
        raise PeerError("the job ended before the fault")

    def last_lines(self) -> str:
        logs = [host.disk / "log" for host in (self.laptop, *(host for host, _ in self.peers.values()))]
        return "\n".join(f"    {line}" for log in logs for line in log.read_text().splitlines()[-8:])
