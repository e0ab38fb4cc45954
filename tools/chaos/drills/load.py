"""Many jobs at one moment through one address, while peers are killed: `python -m tools.chaos load`.

Each job has a thread and an id of its own.  Where a submission fails, the thread does what the error says and
submits the same job with the same id again.  What must hold: every answer equals the embedded engine's, and
the swarm has run as many jobs as there are ids.

This module starts processes.
"""

from __future__ import annotations

import random
import threading
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from mapreduce.engines.local import run as local
from mapreduce.errors import JobError
from mapreduce.packing.user_code import finding
from p2p.client.swarm import Swarm
from p2p.errors import NoPeerReached, PeerError
from tools.chaos.chaos_peer import ChaosPeer, PeerState
from tools.chaos.cluster import Cluster
from tools.chaos.report.journal import Journal

INPUTS: Final = 12
LINES: Final = 40
DOWN_S: Final = 2.0
BETWEEN_KILLS_S: Final = 10.0
"""A killed peer is back, and has what it needs to survive the next one."""

TOLD_EVERY_S: Final = 5.0
PAUSE_S: Final = 0.5


class Load:
    """A swarm, and jobs for it.  Use it as a context manager.

    Args:
        directory: an empty one; removed at the end.
        peers: how many.
        seed: of the jobs' ids.
        tell: takes a line for people.

    Raises:
        PeerWouldNotStart: one did not come up.
    """

    def __init__(self, directory: Path, *, peers: int, seed: int, tell: Callable[[object], None]) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.cluster = Cluster(directory, Journal())
        self._tell = tell
        self._rng = random.Random(seed)
        self._job, self._code, _ = finding.load("wordcount", {})
        self._inputs = [directory / f"input-{number}.txt" for number in range(INPUTS)]
        self._right: list[list[Any]] = []
        self._outcomes: Counter[str] = Counter()
        self._accepted_s: list[float] = []
        self._done_s: list[float] = []
        self._lock = threading.Lock()
        try:
            self.cluster.start(peers)
            for number, path in enumerate(self._inputs):
                path.write_text("".join(f"w{line * number % 17} of {number}\n" for line in range(LINES)))
                self._right.append(list(local.run(self._job, [str(path)], code=self._code)))
        except BaseException:
            self.cluster.close()
            raise

    def __enter__(self) -> Load:
        return self

    def __exit__(self, *_: object) -> None:
        self.cluster.close()

    def run(self, jobs: int, kills: int, limit_s: float) -> int:
        """Hand in the jobs, kill peers meanwhile; returns how many claims did not hold."""
        ids = [f"{self._rng.getrandbits(128):032x}" for _ in range(jobs)]
        began_at = time.monotonic()
        threads = [
            threading.Thread(target=self._one, args=(number, job, began_at, limit_s), daemon=True)
            for number, job in enumerate(ids)
        ]
        for thread in threads:
            thread.start()
        self._hurt(threads, jobs, kills, began_at + limit_s)
        wrong = Counter({text: n for text, n in self._outcomes.items() if text not in ("right", "again")})
        missing = jobs - self._outcomes["right"] - wrong.total()
        if missing:
            wrong[f"no answer in {limit_s:g} s"] = missing
        with self.cluster.jobs_client(timeout_s=10.0) as client:
            known = {row.job for row in client.jobs().jobs}
        if more := len(known.difference(ids)):
            wrong["a job that nobody has submitted"] = more
        self._tell(
            f"{self._outcomes['right']} of {jobs} right, {self._outcomes['again']} submitted again; "
            f"accepted after {_middle_and_last(self._accepted_s)}, "
            f"done after {_middle_and_last(self._done_s)}"
        )
        for text, count in wrong.items():
            self._tell(f"WRONG: {count} times: {text}")
        return wrong.total()

    def _one(self, number: int, job: str, began_at: float, limit_s: float) -> None:
        kind = number % INPUTS
        swarm = Swarm(self.cluster.peers[0].address, keys=self.cluster.keys)
        while True:
            try:
                handle = swarm.submit(self._job, str(self._inputs[kind]), code=self._code, job_id=job)
                break
            except NoPeerReached as error:  # as the error says: the same id begins it at most once
                if time.monotonic() - began_at > limit_s:
                    self._note(str(error))
                    return
                self._note("again")
                time.sleep(PAUSE_S)
            except (JobError, PeerError) as error:
                self._note(str(error))
                return
        self._accepted_s.append(time.monotonic() - began_at)
        with handle:
            try:
                is_right = list(handle.result(limit_s)) == self._right[kind]
            except (JobError, PeerError) as error:
                self._note(f"{type(error).__name__}: {error}")
                return
        self._done_s.append(time.monotonic() - began_at)
        self._note("right" if is_right else "another answer than the embedded engine's")

    def _note(self, outcome: str) -> None:
        with self._lock:
            self._outcomes[outcome] += 1

    def _hurt(self, threads: list[threading.Thread], jobs: int, kills: int, until: float) -> None:
        """Kill one peer after another, first the one that all talk to, until the jobs have ended."""
        killed = 0
        back: ChaosPeer | None = None
        hurt_at = told_at = time.monotonic()
        while any(thread.is_alive() for thread in threads) and (now := time.monotonic()) < until:
            time.sleep(0.1)
            self.cluster.poll()
            if back is not None and now - hurt_at >= DOWN_S:
                self.cluster.restart(back)
                back = None
            is_due = len(self._done_s) >= jobs * (killed + 1) / (kills + 2)
            all_up = all(peer.state is PeerState.UP for peer in self.cluster.peers)
            if killed < kills and is_due and all_up and (now - hurt_at >= BETWEEN_KILLS_S or not killed):
                back = self.cluster.peers[killed % len(self.cluster.peers)]
                self._tell(f"peer {back.number} is killed, {len(self._done_s)} jobs are done")
                self.cluster.kill(back)
                killed, hurt_at = killed + 1, now
            if now - told_at >= TOLD_EVERY_S:
                told_at = now
                self._tell(f"{len(self._accepted_s)} accepted, {len(self._done_s)} done")


def _middle_and_last(seconds: list[float]) -> str:
    if not seconds:
        return "-"
    return f"{sorted(seconds)[len(seconds) // 2]:.1f} s (the last {max(seconds):.1f} s)"
