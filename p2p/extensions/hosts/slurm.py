"""`ringreduce up --slurm`: a ring on the nodes of a Slurm allocation, for as long as one command runs.

Theory
------
Nodes share the user's installation, so nothing is copied: each peer is one `srun` of this Python. The ring
has keys of its own, which exist only in the environment of the peers and the command. Peers take any free
ports, because other allocations may share a node. The first peer starts alone, and the others join it.

A peer is one task that has all of its node's share: CPUs, GPUs and memory. `srun` would inherit the options
that the allocation gave for each task, so these are cleared, and the share is read from `scontrol`.

A peer's standard input is its lifeline: it stops, and removes its temporary data, when this process closes
the pipe or dies.
"""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from mapreduce.system.commands import captured
from mapreduce.system.machine import MEMORY_SHARE, MIN_MEMORY_BYTES
from p2p.errors import BadConfig, NoPeerReached
from p2p.extensions.hosts.fleet import MAX_HOSTS
from p2p.transport.addresses import HostPort, outbound_host, resolve
from p2p.transport.keys import Token, generate
from p2p.transport.saved_ring import SLURM_RING
from p2p.transport.ssh import last_words
from p2p.transport.zmq_sockets import new_key_pair

START_LIMIT_S = 180.0
STOP_LIMIT_S = 40.0
_REPLACED = ("RINGREDUCE_KEYS", "RINGREDUCE_CLUSTER", "RINGREDUCE_VIA")
# The variables from which srun takes the shape of a step, where its standard streams go, and
# `--verbose`, which it refuses beside `--quiet`.
_SHAPE = re.compile(
    r"(SLURM|SRUN)_(NTASKS.*|NPROCS|GPUS|GPUS_PER_.*|(CPU|GPU|MEM|TRES)_BIND.*|(STEP_)?GRES|TRES_PER_TASK|"
    r"CPUS_PER_(TASK|GPU)|MEM_PER_GPU|STD(IN|OUT|ERR)MODE|INPUT|OUTPUT|ERROR|DEBUG)"
)


class _Share(NamedTuple):
    """What the allocation has on a node, with `gpus` as `--gpus` takes them; empty if Slurm does not say."""

    gpus: str = ""
    memory_bytes: int = 0


@contextlib.contextmanager
def slurm_ring(options: dict[str, str], tell: Callable[[str], None]) -> Iterator[dict[str, str]]:
    """Run a peer on each node within the block.

    Args:
        options: They go to `ringreduce peer`, by flag. `--slots` defaults to the CPUs allocated on each node.
        tell: It takes a line of progress.

    Yields:
        The environment in which commands use this ring.

    Raises:
        BadConfig: this process is in no allocation, or Slurm does not describe it.
        NoPeerReached: a peer did not start.
    """
    nodes = _nodes()
    shares = _shares()
    token = Token(generate("slurm", new_key_pair)).to_text()
    # Settings of other rings, such as RINGREDUCE_DATA, must not reach these peers.
    environment = {name: text for name, text in os.environ.items() if not name.startswith("RINGREDUCE_")}
    environment = {name: text for name, text in environment.items() if not _SHAPE.fullmatch(name)}
    environment["RINGREDUCE_TOKEN"] = token
    peers: list[subprocess.Popen[bytes]] = []
    addresses: list[str] = []
    try:
        for group in (nodes[:1], nodes[1:]):
            for name, ip, cpus in group:
                flags = {"--listen": HostPort(ip, 0), "--slots": cpus, **options}
                share = shares.get(name, _Share())
                words = [
                    *_memory_options(share.memory_bytes, int(options.get("--slots", cpus)), options),
                    *(f"{flag}={value}" for flag, value in flags.items()),
                    *(f"--join={one}" for one in addresses),
                ]
                peers.append(_start(name, cpus, share.gpus, words, environment))
            for (name, _, _), peer in zip(group, peers[len(addresses) :], strict=True):
                addresses.append(_await_ready(name, peer))
                tell(f"{name}: started at {addresses[-1]}")
        kept = {name: text for name, text in os.environ.items() if name not in _REPLACED}
        kept |= dict.fromkeys(("RINGREDUCE_PEER", SLURM_RING), ",".join(addresses))
        yield kept | {"RINGREDUCE_TOKEN": token}
    finally:
        _stop(peers)


def cpus_per_node(text: str) -> list[int]:
    """Read Slurm's list of CPU counts: "4(x2),8" means 4, 4 and 8."""
    groups = re.findall(r"(\d+)(?:\(x(\d+)\))?", text)
    return [int(cpus) for cpus, times in groups for _ in range(int(times or 1))]


def _nodes() -> list[tuple[str, str, int]]:
    """Return the name, IP address and number of allocated CPUs of each node."""
    listed = os.environ.get("SLURM_JOB_NODELIST")
    if not listed:
        raise BadConfig("--slurm needs an allocation: run this command in an sbatch script, or under salloc")
    names = _scontrol("hostnames", listed).split()
    if len(names) > MAX_HOSTS:
        raise BadConfig(f"{len(names)} nodes, and 'up' takes at most {MAX_HOSTS}")
    cpus = cpus_per_node(os.environ.get("SLURM_JOB_CPUS_PER_NODE", ""))
    if len(cpus) != len(names):
        raise BadConfig(f"SLURM_JOB_CPUS_PER_NODE does not describe the {len(names)} nodes of {listed}")
    try:
        described = _scontrol("--oneliner", "node", listed)
    except BadConfig:  # PrivateData=nodes hides them from users; their names usually resolve too
        described = ""
    hosts = dict(re.findall(r"(?m)^NodeName=(\S+).*? NodeAddr=(\S+)", described))
    places = [resolve(HostPort(hosts.get(name, name), 0)) for name in names]
    # On Debian and Ubuntu this node's own name means loopback.
    own_ip = next((outbound_host(place) for place in places if not place.is_loopback), None)
    ips = [own_ip if place.is_loopback and own_ip else place.host for place in places]
    return list(zip(names, ips, cpus, strict=True))


def _shares() -> dict[str, _Share]:
    """Read lines such as "Nodes=n[1-2] CPU_IDs=0-3 Mem=1000 GRES=gpu:a100:2(IDX:0-1)", by node."""
    if not (job := os.environ.get("SLURM_JOB_ID")):
        return {}
    # One element of a job array has the array's id, for which scontrol shows them all.
    records = re.split(r"(?m)^(?=JobId=)", _scontrol("--details", "job", job))
    record = "".join(one for one in records if one.split()[:1] == [f"JobId={job}"])
    asked = set(re.findall(r"gpu:([^:=,\s]+)[:=]\d", " ".join(re.findall(r"\bTresPer\w+=\S+", record))))
    shares: dict[str, _Share] = {}
    lines = r"(?m)^\s+Nodes=(\S+) CPU_IDs=\S* Mem=(\d+)(?: GRES=(\S*))?"
    for listed, memory_mib, generic in re.findall(lines, record):
        counts = re.findall(r"(?:^|,)gpu(?::([^:(,]+))?(?::|\(CNT:)(\d+)(?=[(),]|$)", generic)
        if all(kind in asked for kind, _ in counts):  # a step has to name types if its job did
            gpus = ",".join(map(":".join, counts))
        else:
            gpus = str(sum(int(count) for _, count in counts) or "")
        shares |= dict.fromkeys(_scontrol("hostnames", listed).split(), _Share(gpus, int(memory_mib) << 20))
    return shares


def _memory_options(allocated_bytes: int, slots: int, options: dict[str, str]) -> list[str]:
    """Keep a peer within its allocation, which it cannot see if Slurm uses no control groups."""
    if allocated_bytes < MIN_MEMORY_BYTES or "--memory" in options:  # unconfigured nodes have 1 MB
        return []
    total_bytes = max(MIN_MEMORY_BYTES, int(allocated_bytes * MEMORY_SHARE))
    return [f"--memory={max(MIN_MEMORY_BYTES, total_bytes // max(1, slots))}", f"--has=memory={total_bytes}"]


def _scontrol(*words: str) -> str:
    try:
        done = captured(["scontrol", "show", *words], 60)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise BadConfig(f"scontrol cannot be run: {error}") from None
    if done.returncode:
        raise BadConfig(f"scontrol failed: {last_words(done.stdout + done.stderr)}")
    return done.stdout.decode(errors="replace")


def _start(
    node: str, cpus: int, gpus: str, words: Sequence[str], environment: dict[str, str]
) -> subprocess.Popen[bytes]:
    step = ["--nodes=1", "--ntasks=1", f"--nodelist={node}", f"--cpus-per-task={cpus}", "--overlap"]
    if gpus:
        step.append(f"--gpus={gpus}")  # --gres is refused if the nodes have different numbers
    # A ringreduce.toml in the current directory could give all peers one data directory.
    step += ["--export=ALL", "--chdir=/", "--job-name=ringreduce", "--quiet"]
    peer = [sys.executable, "-m", "p2p.cli", "peer", "--lifeline=0", "--silent-when-ready"]
    peer += ["--working-folder=empty", *words]
    return subprocess.Popen(
        ["srun", *step, *peer],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,  # the peer is silent once it is ready
        env=environment,
        start_new_session=True,  # Ctrl-C is for the command
    )


def _await_ready(node: str, peer: subprocess.Popen[bytes]) -> str:
    assert peer.stdout is not None
    timer = threading.Timer(START_LIMIT_S, peer.kill)
    timer.start()
    said = b""
    try:
        for line in peer.stdout:
            if found := re.search(rb"\bready (\S+) [0-9a-f]+$", line):
                return found[1].decode()
            said = said[-2_000:] + line
    finally:
        timer.cancel()
    raise NoPeerReached(f"{node}: the peer did not start: {last_words(said) or 'no answer'}")


def _stop(peers: Sequence[subprocess.Popen[bytes]]) -> None:
    for peer in peers:
        assert peer.stdin is not None
        peer.stdin.close()
    for peer in peers:
        with peer:
            try:
                peer.wait(STOP_LIMIT_S)
            except subprocess.TimeoutExpired:
                peer.terminate()  # srun then kills its step
