"""Runs `up --slurm` under a real slurmctld, three slurmd and munged (Debian: slurmctld slurmd munge).

The nodes have their own network, host name and home. They share a directory for Slurm and the job's files.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from tools.chaos.injectors.faults import FaultUnavailable
from tools.chaos.injectors.hosts import Host, Hosts, why_not

PROGRAMS = ("munged", "slurmctld", "slurmd", "salloc", "sbatch", "srun", "sinfo", "squeue", "scontrol")
LIMIT_S = 120.0
CONFIGURATION = """ClusterName=check
SlurmctldHost=host-0({controller})
SlurmUser=root
AuthInfo=socket={shared}/munge.socket
StateSaveLocation={shared}/state
SlurmdSpoolDir={shared}/spool-%n
SlurmctldPidFile={shared}/slurmctld.pid
SlurmdPidFile={shared}/slurmd-%n.pid
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
MpiDefault=none
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU_Memory
GresTypes=gpu
DefMemPerCPU=500
SlurmdParameters=config_overrides
ReturnToService=2
{nodes}
PartitionName=all Nodes=ALL Default=YES State=UP
"""
NODE = "CPUs=4 RealMemory=4000 Gres=gpu:a:1,gpu:b:1"
GPUS = "Name=gpu Type=a File=/dev/zero\nName=gpu Type=b File=/dev/full\n"  # stand-ins
# Options of an allocation, and the GPUs and MiB that its peers have together.
SHAPES = {
    "-N1 -n2 --gpus-per-task=1": (2, 1000),
    "-N1 --gpus=2 --ntasks-per-gpu=1": (2, 1000),
    "-N1 --ntasks-per-node=2 -c2 --mem=1000 --gres=gpu:2": (2, 1000),
    "-N1 --gpus=1 --cpus-per-gpu=2 --mem-per-gpu=800": (1, 800),
    "-N1 --gpus=a:1,b:1": (2, 500),
    "-N1 --exclusive": (2, 2000),
    "-N2 --gpus=3 --mem=600": (3, 1200),
}
# What Slurm starts ends with its daemon.
_CONTAINED = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")


def check(directory: Path) -> list[str]:
    """Run commands on a ring in an allocation of three nodes, and return what is wrong."""
    missing = [name for name in PROGRAMS if not shutil.which(name)]
    if reason := f"not installed: {', '.join(missing)}" if missing else why_not():
        raise FaultUnavailable(reason)
    shared = directory / "shared"
    (shared / "state").mkdir(parents=True)
    with Hosts(directory) as hosts, ExitStack() as daemons:
        nodes = [hosts.add(number) for number in range(3)]
        cluster = _Cluster(shared, hosts.home, nodes, daemons)
        (shared / "in.txt").write_text("a b a\n")
        ringreduce = shlex.join([sys.executable, "-m", "p2p.cli"])
        script = (
            f"set -e; {ringreduce} members; {ringreduce} submit wordcount {shared}/in.txt;"
            f" {ringreduce} streaming -input {shared}/in.txt -mapper cat; {ringreduce} jobs; exit 7"
        )
        began_at = time.monotonic()
        done = cluster.run(
            "salloc", "-N3", *shlex.split(ringreduce), "up", "--slurm", "--", "sh", "-c", script
        )
        print(f"{done.stderr}{done.stdout}took {time.monotonic() - began_at:.1f} s")
        cluster.wait_until("the allocation ends", lambda: not cluster.run("squeue", "--noheader").stdout)
        left = [path.name for node in nodes for path in (node.disk / "tmp").glob("ringreduce*/*")]
        claims = {
            "the command's exit code was lost": done.returncode == 7,
            "not every node ran a peer": all(f" host-{node.number} " in done.stdout for node in nodes),
            "the answer is wrong": "a\t2\n" in done.stdout,
            "not both jobs ran on the ring": done.stdout.count("COMMITTED") == 2,
            f"files are left: {left}": not left,
        }
        for shape, (gpus, memory_mib) in SHAPES.items():
            wrapped = f"{ringreduce} up --slurm -- {ringreduce} members --format json"
            cluster.run("sbatch", "-W", "-o", f"{shared}/out", *shape.split(), "--wrap", wrapped)
            said = (shared / "out").read_text()
            has = [sum(map(int, re.findall(rf"\b{name}=(\d+)", said))) for name in ("gpu", "memory")]
            print(f"{shape}: {has[0]} GPUs, {has[1] >> 20} MiB")
            claims[f"{shape}: {said}"] = has[0] == gpus and memory_mib / 2 < has[1] >> 20 <= memory_mib
    return [problem for problem, holds in claims.items() if not holds]


class _Cluster:
    """Starts the daemons, and waits until all nodes are idle."""

    def __init__(self, shared: Path, home: Path, nodes: list[Host], daemons: ExitStack) -> None:
        self._shared, self._nodes, self._daemons = shared, nodes, daemons
        self._environment = {
            k: v for k, v in os.environ.items() if not k.startswith(("RINGREDUCE_", "SLURM_"))
        }
        self._environment |= {
            "SLURM_CONF": f"{shared}/slurm.conf",
            "HOME": str(home),
            "TMPDIR": f"{home}/tmp",
        }
        ips = [node.address.rpartition(":")[0] for node in nodes]
        lines = [f"NodeName=host-{number} NodeAddr={ip} {NODE}" for number, ip in enumerate(ips)]
        text = CONFIGURATION.format(controller=ips[0], shared=shared, nodes="\n".join(lines))
        (shared / "slurm.conf").write_text(text)
        (shared / "gres.conf").write_text(GPUS)
        (shared / "cgroup.conf").write_text(
            "CgroupPlugin=cgroup/v1\n"
        )  # unlike v2, it starts without any mount
        (shared / "munge.key").touch(0o600)
        (shared / "munge.key").write_bytes(os.urandom(128))
        files = {"socket": "socket", "key-file": "key", "pid-file": "pid", "seed-file": "seed"}
        flags = [f"--{flag}={shared}/munge.{ending}" for flag, ending in files.items()]
        self._start(nodes[0], "munged", "--foreground", "--force", *flags)
        self.wait_until("munged starts", (shared / "munge.socket").exists)
        self._start(nodes[0], "slurmctld", "-D")
        for node in nodes:
            self._start(node, "slurmd", "-D")
        self.wait_until(
            "all nodes are idle", lambda: self.run("sinfo", "-Nho%t").stdout.split() == ["idle"] * 3
        )

    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        """Run a command on the first node."""
        return subprocess.run(
            [*self._nodes[0].prefix, *command],
            env=self._environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )

    def wait_until(self, what: str, holds: Callable[[], bool]) -> None:
        """Poll a condition; raises `TimeoutError` with the daemons' log."""
        deadline = time.monotonic() + LIMIT_S / 4
        while not holds():
            if time.monotonic() > deadline:
                raise TimeoutError(f"waiting until {what}:\n{(self._shared / 'log').read_text()[-4_000:]}")
            time.sleep(0.3)

    def _start(self, node: Host, *command: str) -> None:
        with (self._shared / "log").open("ab") as log:
            process = subprocess.Popen(
                [*node.prefix, *_CONTAINED, *command],
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        self._daemons.enter_context(process)
        self._daemons.callback(process.kill)
