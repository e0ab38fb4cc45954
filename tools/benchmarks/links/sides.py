"""Who runs the jobs: a ring of some checkout, or a standalone cluster of Spark.

This module starts processes and writes files.
"""

from __future__ import annotations

import json
import shutil
import time
from pathlib import Path
from typing import Protocol

from membership.view import Status
from p2p.client.files import FileClient
from p2p.transport.key_source import KeySource
from tools.benchmarks.checkouts import Checkout
from tools.benchmarks.links.cases import Case
from tools.benchmarks.links.machines import START_LIMIT_S, Machines, Server, place
from tools.benchmarks.links.rings import Layout
from tools.benchmarks.processes import CommandFailed
from tools.chaos.injectors.hosts import Host
from tools.chaos.injectors.namespaces import address

HERE = Path(__file__).parent
SPARK_JOBS = ("sort", "index")
SPARK_PORT = 7077


class Side(Protocol):
    """Servers that are ready for jobs. Its methods raise `CommandFailed`.

    Attributes:
        copies: how many machines hold what it stores.
        on_peers: the server of each peer.
        on_laptop: those that run on the laptop.
    """

    copies: int
    on_peers: list[Server]
    on_laptop: list[Server]

    def bring(self, case: Case) -> None:
        """Put the input where the job reads it. This is not measured."""

    def run(self, case: Case) -> None:
        """Run the job to its end."""

    def parts(self, case: Case) -> list[Path]:
        """Return the files of its output. This is not measured."""


class Ring:
    """Peers of one checkout. `source` says where inputs and outputs lie: on the "laptop" or on the "ring"."""

    copies = 2

    def __init__(
        self,
        machines: Machines,
        checkout: Checkout,
        layout: Layout,
        *,
        source: str,
        memory: str,
        limit_s: float,
    ) -> None:
        self._machines, self._python, self._limit_s = machines, checkout.python, limit_s
        self._prefix = "ring:" if source == "ring" else ""
        self._checkout, self._layout, self._memory = checkout, layout, memory
        hosts = list(zip(machines.peers, layout.peers, strict=True))
        addresses = [host.address for host, peer in hosts if not peer.joins_after_s]
        self.variables = checkout.environment | {
            "RINGREDUCE_ON": "ring",
            "RINGREDUCE_PEER": ",".join(addresses),
            "SLOWNESS": json.dumps({f"host-{host.number}": peer.slowness for host, peer in hosts}),
        }
        self.on_laptop: list[Server] = []
        self.on_peers: list[Server] = []
        for _ in addresses:
            self.start_peer()
        (machines.laptop.disk / "project").mkdir()
        shutil.copy(HERE / "script.py", machines.laptop.disk / "project")
        for server in self.on_peers:
            server.await_text("ready ")
        for one in addresses:
            self._await_members(one)

    def start_peer(self) -> None:
        """Start a peer on the next machine."""
        number = len(self.on_peers)
        *earlier, host = self._machines.peers[: number + 1]
        words = [self._python, "-m", "ringreduce", "peer", f"--listen={host.address}", "--data=data"]
        words += [f"--slots={self._layout.peers[number].slots}", f"--memory={self._memory}"]
        words += [f"--join={other.address}" for other in earlier]
        self.on_peers.append(self._machines.start(host, "peer", words, self._checkout.environment))

    def _await_members(self, peer: str) -> None:
        keys = KeySource(directory=self._machines.hosts.keys).load().keys
        deadline = time.monotonic() + START_LIMIT_S
        with FileClient(keys, [peer], timeout_s=START_LIMIT_S) as client:
            while sum(one.status is Status.ALIVE for one in client.ask_members().members) < len(
                self.on_peers
            ):
                if time.monotonic() > deadline:
                    raise CommandFailed(f"the peer at {peer} does not find the others")
                time.sleep(0.1)

    def bring(self, case: Case) -> None:
        """See `Side`."""
        place(case.inputs, self._machines.laptop.disk / case.input_name)
        if self._prefix:
            self.command("put", case.input_name, case.input_name)

    def run(self, case: Case) -> None:
        """See `Side`."""
        names = [case.output_name, *(f"{case.input_name}/{path.name}" for path in case.inputs)]
        words = [self._python, "project/script.py", case.job, *(self._prefix + name for name in names)]
        self._machines.run(case.job, words, self.variables, self._limit_s)

    def parts(self, case: Case) -> list[Path]:
        """See `Side`."""
        if self._prefix:
            self.command("get", f"{case.output_name}/", "-o", case.output_name)
        return list((self._machines.laptop.disk / case.output_name).glob("part-*"))

    def command(self, *words: str) -> None:
        """Run a `ringreduce` command on the laptop."""
        command = [self._python, "-m", "ringreduce", *words]
        self._machines.run(words[0], command, self.variables, self._limit_s)


class Spark:
    """A worker on each peer; the master and the driver on the laptop. `python` is that of its environment."""

    copies = 1

    def __init__(self, machines: Machines, python: Path, *, slots: int, limit_s: float) -> None:
        self._machines, self._python, self._limit_s = machines, python, limit_s
        laptop = machines.laptop
        names = "".join(f"{address(host.number)} host-{host.number}\n" for host in (laptop, *machines.peers))
        for host in (laptop, *machines.peers):
            (host.disk / "hosts").write_text(f"127.0.0.1 localhost\n{names}")
        url = f"spark://{address(laptop.number)}:{SPARK_PORT}"
        master = self._start(laptop, "master", "--port", str(SPARK_PORT))
        resources = ("--cores", str(slots), "--memory", "2g", "--work-dir", str(machines.hosts.home / "work"))
        self.on_peers = [self._start(peer, "worker", *resources, url) for peer in machines.peers]
        shutil.copy(HERE / "spark_script.py", laptop.disk)
        words = [str(python), "spark_script.py", url, str(slots * len(machines.peers))]
        self._driver = machines.start(laptop, "driver", words, self._variables(laptop))
        self.on_laptop = [master, self._driver]
        self._driver.await_text("ready\n")

    def _variables(self, host: Host) -> dict[str, str]:
        home = self._machines.hosts.home
        return {
            "SPARK_HOME": str(next(self._python.parents[1].glob("lib/*/site-packages/pyspark"))),
            "SPARK_LOCAL_IP": address(host.number),
            "SPARK_LOCAL_HOSTNAME": address(host.number),
            "SPARK_LOCAL_DIRS": str(home / "tmp"),
            "PYSPARK_PYTHON": str(self._python),
            # These machines have no name server, and all of them see this computer's /tmp.
            "JAVA_TOOL_OPTIONS": f"-Djdk.net.hosts.file={home}/hosts -Djava.io.tmpdir={home}/tmp",
        }

    def _start(self, host: Host, role: str, *options: str) -> Server:
        variables = self._variables(host)
        main = f"org.apache.spark.deploy.{role}.{role.title()}"
        words = [f"{variables['SPARK_HOME']}/bin/spark-class", main, "--host", address(host.number), *options]
        return self._machines.start(host, role, words, variables)

    def bring(self, case: Case) -> None:
        """See `Side`."""
        for host in (self._machines.laptop, *self._machines.peers):
            place(case.inputs, host.disk / case.input_name)

    def run(self, case: Case) -> None:
        """See `Side`."""
        orders = self._driver.process.stdin
        assert orders is not None
        orders.write(json.dumps([case.job, case.output_name, case.input_name]).encode() + b"\n")
        orders.flush()
        self._driver.await_text(f"done with {case.job}\n", self._limit_s)

    def parts(self, case: Case) -> list[Path]:
        """See `Side`."""
        return [
            part for peer in self._machines.peers for part in peer.disk.glob(f"{case.output_name}/part-*")
        ]
