"""Runs a case: starts its ring, puts the input, runs the jobs, and checks their answers."""

from __future__ import annotations

import io
import pickle
from collections import Counter
from dataclasses import dataclass, field

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.packing.user_code.code import Code
from p2p.client.swarm import Swarm
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.long.users import CALL_LIMIT_S, Users, file_client
from tools.simulation.peers.machines import TOKEN
from tools.simulation.peers.seeds import Outcome, run_calmly
from tools.simulation.unlike import work
from tools.simulation.unlike.progress import install_samplers
from tools.simulation.unlike.rings import Case, Host
from tools.simulation.unlike.scaling import scale_down

REPORT_S = 0.005  # of a child, besides its rows
REST_S = 5.0  # before each job
TICK_S = 0.004  # frames that arrive within it cost one turn
# That is too coarse for measuring links, which peers do until a job has started.
FINE_TICK_S = 0.0002
MEASURING_S = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Share:
    """What one machine did in a job. `mapped` and `reduced` are fractions of the input."""

    host: Host
    sent_bytes: int
    received_bytes: int
    mapped: float
    reduced: float


@dataclass(slots=True)
class Figures:
    """What a job has cost, at its true size."""

    took_s: float = 0.0
    backups: int = 0
    shares: dict[str, Share] = field(default_factory=dict)

    @property
    def moved_bytes(self) -> int:
        """What the peers sent each other."""
        return sum(share.sent_bytes for share in self.shares.values())


def run_case(case: Case, seed: int) -> tuple[list[Figures], Outcome]:
    """Return the figures of each job, and how the run ended."""
    figures: list[Figures] = []

    def plot(ring: Ring, users: Users) -> None:
        run = _Run(case, ring, users)
        run.begin()
        figures.extend(run.job() for _ in range(case.jobs))
        run.check()

    return figures, run_calmly(seed, plot)


class _Run:
    def __init__(self, case: Case, ring: Ring, users: Users) -> None:
        self._case, self._ring, self._users = case, ring, users
        self._bandwidth = ring.world.network.bandwidth
        self._hosts = {f"10.0.0.{number}": host for number, host in enumerate(case.hosts, 1)}
        rows = case.size_bytes // case.scale // case.row_bytes
        spacing = 256**work.KEY_BYTES // rows
        keys = [(number * spacing).to_bytes(work.KEY_BYTES, "big") for number in range(rows)]
        ring.random.shuffle(keys)
        self._rows = [key + ring.random.randbytes(case.row_bytes - len(key)) for key in keys]
        self._job_ids: list[str] = []
        report = install_samplers(ring.interception, ring.world.kernel)
        self._processors = work.Processors(ring.world.kernel, self._hosts, case, rows, report)

    def begin(self) -> None:
        """Start the ring, and put the input."""
        case, ring = self._case, self._ring
        scale_down(ring.interception, case.scale, case.split_bytes)
        ring.interception.replace(work, "processors", self._processors)
        ring.interception.replace(ring.world.children, "_work_s", lambda: REPORT_S)
        self._bandwidth.scale = case.scale
        self._bandwidth.bytes_per_s = {
            name: host.bytes_per_s / case.scale for name, host in self._hosts.items()
        }
        ring.profile = "lan"
        ring.next_options = [
            {
                "slots": host.slots,
                "repair_after_s": 20,
                "max_disk_bytes": host.disk_bytes // case.scale or None,
            }
            for host in case.hosts
        ]
        ring.found(sum(not host.joins_after_s for host in case.hosts))
        ring.world.network.tick_s = FINE_TICK_S
        self._users.finish(self._users.call("put", self._put, must=True))
        self._bandwidth.client_scale = case.scale

    def _put(self, addresses: list[str]) -> None:
        with file_client(addresses) as client:
            client.put(
                io.BytesIO(b"".join(self._rows)), "input", replaces=False, replicas=self._case.replicas
            )

    def job(self) -> Figures:
        """Run the job once, with the case's events."""
        ring, figures = self._ring, Figures()
        ring.world.network.tick_s = FINE_TICK_S
        ring.wait(REST_S)
        began_at = ring.now
        client = self._users.call("job", lambda addresses: self._submit(addresses, figures), must=True)
        ring.wait(MEASURING_S)
        ring.world.network.tick_s = TICK_S
        for host in self._case.hosts[len(ring.peers) :]:
            ring.wait(began_at + host.joins_after_s - ring.now)
            ring.add()
        if self._case.silent_s:
            self._silence_a_link()
        if self._case.loss_after_s:
            ring.wait(began_at + self._case.loss_after_s - ring.now)
            ring.lose(ring.peers[-1], silently=False)
        self._users.finish(client)
        return figures

    def _silence_a_link(self) -> None:
        case, ring, bandwidth = self._case, self._ring, self._bandwidth
        due_bytes = bandwidth.bytes_between(self._hosts) + case.size_bytes // case.scale // 4
        ring.wait(CALL_LIMIT_S, lambda: bandwidth.bytes_between(self._hosts) >= due_bytes)
        victim = next(one for one in ring.peers if not any("leads job" in line for line in one.log))
        ring.world.note(f"the link of {victim.name} is silent")
        bandwidth.stall(victim.name, case.silent_s)

    def _submit(self, addresses: list[str], figures: Figures) -> None:
        case, ring = self._case, self._ring
        job = work.job_of(case)
        self._processors.rows.clear()
        began_at, before = ring.now, self._bandwidth.carried()
        with Swarm(addresses, token=TOKEN) as swarm:
            handle = swarm.submit(
                job,
                ["ring:input"],
                code=Code(job=pickle.dumps(job), file=None, sys_path=("/nothing",)),
                out_format="msgpack",
                split_bytes=case.split_bytes // case.scale,
                replicas=case.replicas,
                on_message=ring.world.note,
            )
            view = handle.wait(CALL_LIMIT_S)
            figures.took_s, figures.backups = ring.now - began_at, view.totals.speculated
            carried = self._bandwidth.carried() - before
            figures.shares = {name: self._share_of(name, carried) for name in self._hosts}
            if view.state is not JobStatus.COMMITTED:
                ring.world.fail(f"the job ended {view.state}: {view.failure}")
            self._job_ids.append(handle.id)

    def check(self) -> None:
        """Read the answers of all jobs, over links without a limit."""
        self._bandwidth.bytes_per_s = {}
        self._users.finish(self._users.call("check", self._check, must=True))

    def _check(self, addresses: list[str]) -> None:
        expected = sorted(self._rows) if self._case.partitions else self._rows
        if self._case.writes_only_keys:
            expected = [row[: work.KEY_BYTES] for row in expected]
        with Swarm(addresses, token=TOKEN) as swarm:
            for job_id in self._job_ids:
                if [key + rest for key, rest in swarm.job(job_id).result()] != expected:
                    self._ring.world.fail(f"job {job_id[:12]} gave a wrong answer")

    def _share_of(self, name: str, carried: Counter[tuple[str, str]]) -> Share:
        return Share(
            host=self._hosts[name],
            sent_bytes=self._case.scale * sum(carried[name, other] for other in self._hosts),
            received_bytes=self._case.scale * sum(carried[other, name] for other in self._hosts),
            mapped=self._processors.rows["map", name] / len(self._rows),
            reduced=self._processors.rows["reduce", name] / len(self._rows),
        )
