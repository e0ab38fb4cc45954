"""Three separate machines and a laptop on networks that are slow, or that close a port.

========  ==============================================================================================
traffic   word count over 30 MB from the laptop at 100 Mbit/s puts at most 35 MB on the wire
slow      with one peer at 2 Mbit/s, a sort of 4 MB takes at most 20 s
put       at 1 Mbit/s, `put` and `get` of 1.5 MB of random bytes and a job of 0.6 MB carry each byte once
drop      a firewall drops what goes to one data port; a job that is submitted at once still ends
reject    a firewall rejects what goes to one data port
outward   one peer reaches no other's data port
laptop    the laptop does not reach one peer
cut-off   the followed peer loses the other two; the job goes on, and is not resubmitted
========  ==============================================================================================

What must always hold: the parts are those of the embedded engine, and only a cut makes a peer suspect.
A closed port is named by `health`, `members`, `submit` and the logs, and its peer returns when it opens.

This module starts processes and needs root.
"""

from __future__ import annotations

import itertools
import random
import shutil
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from tools.chaos.drills.machines import JOB_LIMIT_S, Ring
from tools.chaos.injectors.hosts import LAPTOP, Hosts
from tools.chaos.workloads import Workload, expected_of, parts_of

WAYS = ("traffic", "slow", "put", "drop", "reject", "outward", "laptop", "cut-off")
MB = 1_000_000
MBIT = 125_000  # bytes per second
NOTICE_LIMIT_S = 70.0
SPLITS = ("--split-size", "512KiB", "-r", "4")
SLOW_LINES = 120
SLOW_JOB = """import time
from ringreduce import Job
job = Job(mapper=lambda line: time.sleep(1) or [(line, 1)])
"""
LARGE_JOB = """from ringreduce import Job
BALLAST = {!r}
job = Job(mapper=lambda line: [(line[:1], len(BALLAST))], reducer=lambda key, values: [(key, sum(values))])
"""


@dataclass(slots=True)
class Trial:
    """How one way went."""

    way: str
    figures: list[str] = field(default_factory=list)
    wrong: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        return f"{self.way}: {', '.join(self.figures)}: {'; '.join(self.wrong) or 'right'}"

    def measured(self, what: str, value: float, unit: str, most: float) -> None:
        """Note a figure and its limit."""
        self.figures.append(f"{what} {value:.1f} {unit}")
        if value > most:
            self.wrong.append(f"{what} is above {most:g} {unit}")


def run_trial(directory: Path, way: str, seed: int) -> Trial:
    """Run one of `WAYS` on new machines."""
    with Hosts(directory) as hosts:
        stage = _Stage(hosts, Trial(way), random.Random(seed))
        try:
            stage.ring.await_members()
            ways = {"traffic": stage.traffic, "slow": stage.slow, "put": stage.put, "laptop": stage.laptop}
            (ways | {"cut-off": stage.cut_off}).get(way, stage.closed_port)()
            if way != "cut-off" and any("suspected" in log for log in stage.logs()):
                stage.trial.wrong.append("a peer was suspected")
        except subprocess.SubprocessError as error:
            stage.trial.wrong.append(str(error))
        if stage.trial.wrong:
            stage.trial.wrong.append(f"\n{stage.ring.last_lines()}")
    shutil.rmtree(directory)
    return stage.trial


class _Stage:
    """The machines of one trial. The last peer is the one with the fault."""

    def __init__(self, hosts: Hosts, trial: Trial, rng: random.Random) -> None:
        self.trial, self.ring = trial, Ring(hosts)
        self._network, self._rng, self._disk = hosts.network, rng, self.ring.laptop.disk
        for number in range(3):
            self.ring.add(number, "")
        self._first, _, self._last = self.ring.peers

    def traffic(self) -> None:
        self._write_words(30 * MB)
        for number in (0, 1, 2, LAPTOP):
            self._network.slow(number, 100 * MBIT)
        before = self._sent()
        self._submit("wordcount")
        self.trial.measured("on the wire", (self._sent() - before) / MB, "MB", 35)

    def slow(self) -> None:
        (self._disk / "in").write_text("".join(f"{self._rng.randbytes(32).hex()}\n" for _ in range(62_000)))
        self._network.slow(2, 2 * MBIT)
        self.trial.measured("the sort", self._submit("total_sort", *SPLITS), "s", 20)
        self.trial.figures.append(f"the slow peer sent {self._network.sent_bytes(2) / MB:.1f} MB")

    def put(self) -> None:
        data = self._rng.randbytes(3 * MB // 2)
        (self._disk / "in").write_bytes(data)
        self._network.slow(LAPTOP, MBIT)
        self.trial.measured("put", self._timed("put", "in", "kept"), "s", 30)
        self.trial.measured("sent", self._network.sent_bytes(LAPTOP) / MB, "MB", 1.8)
        before = self._sent()
        self.trial.measured("get", self._timed("get", "kept", "-o", "back"), "s", 30)
        self.trial.measured("fetched", (self._sent() - before) / MB, "MB", 2.1)
        if (self._disk / "back").read_bytes() != data:
            self.trial.wrong.append("the file differs")
        (self._disk / "in").write_text("a\nb\n")
        (self._disk / "large.py").write_text(LARGE_JOB.format(self._rng.randbytes(300_000).hex()))
        before = self._network.sent_bytes(LAPTOP)
        self._timed("submit", "large.py", "in")
        self.trial.measured("the job's upload", (self._network.sent_bytes(LAPTOP) - before) / MB, "MB", 1.0)

    def laptop(self) -> None:
        self._write_words(2 * MB)
        self._network.block(LAPTOP, 2)
        self.trial.measured(
            "the job", self._submit("wordcount", "--split-size", "256KiB", "-r", "8"), "s", 30
        )

    def cut_off(self) -> None:
        lines = [f"{number:03}" for number in range(SLOW_LINES)]
        (self._disk / "in").write_text("\n".join(lines) + "\n")
        (self._disk / "slow.py").write_text(SLOW_JOB)
        log = self._disk / "log"
        submit = self.ring.start(self._first, "submit", "slow.py", "in", "--split-size", "4", "-o", "out")
        self._until(lambda: "RUNNING" in self._said("jobs"))
        time.sleep(5.0)  # until the client has heard of the other peers
        for other in (1, 2):
            self._network.block(0, other)
            self._network.block(other, 0)
        began_at = time.monotonic()
        self.ring.finish(submit)
        self.trial.measured("the rest of the job", time.monotonic() - began_at, "s", 60)
        if "runs again" in log.read_text() or "is cut off from the majority" not in log.read_text():
            self.trial.wrong.append("the client has not followed the majority")
        rows = [row for part in self._disk.glob("out/part-*") for row in part.read_text().splitlines()]
        if sorted(rows) != [f"{line}\t1" for line in lines]:
            self.trial.wrong.append("the rows differ")

    def closed_port(self) -> None:
        way = self.trial.way
        self._write_words(2 * MB)
        directions = [(2, 0), (2, 1)] if way == "outward" else [(0, 2), (1, 2)]
        port = f"{self.ring.peers[self._first if way == 'outward' else self._last][0].address[:-4]}7701"
        if way == "drop":
            self._timed("put", "in", "kept")
        for source, target in directions:
            self._network.close_data_port(source, target, rejects=way == "reject")
        if way == "drop":
            self.trial.measured("the job", self._submit("wordcount", *SPLITS, given="ring:kept"), "s", 40)
        self.trial.measured("named after", self._until(lambda: port in self._said("health")), "s", 20)
        (self._disk / "log").write_text("")
        self.trial.measured("the next job", self._submit("wordcount", *SPLITS), "s", 20)
        texts = {"submit": (self._disk / "log").read_text(), "members": self._said("members")}
        texts |= {f"log {number}": log for number, log in enumerate(self.logs())}
        self.trial.wrong += [f"{who} does not name {port}" for who, text in texts.items() if port not in text]
        for source, target in directions:
            self._network.open_data_port(source, target)
        back_s = self._until(
            lambda: self._said("health", "--min-peers", "3") == f"ok: peer {self._first}, 3 in the ring\n"
        )
        self.trial.measured("back after", back_s, "s", NOTICE_LIMIT_S)

    def logs(self) -> list[str]:
        return [(host.disk / "log").read_text() for host, _ in self.ring.peers.values()]

    def _sent(self) -> int:
        return sum(map(self._network.sent_bytes, (0, 1, 2, LAPTOP)))

    def _write_words(self, size_bytes: int) -> None:
        """Write words with Zipf's frequencies; zstd's level 1 leaves two fifths, as of English prose."""
        rng, letters = self._rng, "eeeetttaaooiinnsshhrrdlcumwfgypb"
        words = ["".join(rng.choices(letters, k=rng.randint(2, 9))) for _ in range(50_000)]
        weights = list(itertools.accumulate(1 / rank for rank in range(1, len(words) + 1)))
        with (self._disk / "in").open("w") as file:
            while file.tell() < size_bytes:
                some = rng.choices(words, cum_weights=weights, k=12_000)
                file.writelines(" ".join(some[at : at + 12]) + "\n" for at in range(0, len(some), 12))

    def _timed(self, *words: str) -> float:
        began_at = time.monotonic()
        self.ring.command(self._first, *words)
        return time.monotonic() - began_at

    def _submit(self, job: str, *options: str, given: str = "in") -> float:
        """Run a job on the laptop's input, compare its parts, and return how long it took."""
        shutil.rmtree(self._disk / "out", ignore_errors=True)
        took_s = self._timed("submit", job, given, *options, "-o", "out", "--timeout", "100")
        workload = Workload(
            name=f"alone-{self._rng.random()}", job=job, inputs=(str(self._disk / "in"),), options=options
        )
        if (
            parts_of(self._disk / "out")
            != expected_of(workload, self._disk, {"RINGREDUCE_HISTORY": "off"}).parts
        ):
            self.trial.wrong.append("the parts differ")
        return took_s

    def _said(self, *words: str) -> str:
        """Return what a command prints, on both streams."""
        (self._disk / "log").write_text("")
        printed, _ = self.ring.start(self._first, *words).communicate(timeout=JOB_LIMIT_S)
        return printed.decode() + (self._disk / "log").read_text()

    def _until(self, holds: Callable[[], bool]) -> float:
        began_at = time.monotonic()
        while not holds() and time.monotonic() - began_at <= NOTICE_LIMIT_S:
            time.sleep(1.0)
        return time.monotonic() - began_at
