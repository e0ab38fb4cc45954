"""Upgrades three hosts of the last release that hold files, a table, a cache, a result and a running job."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from tools.chaos.injectors.faults import FaultUnavailable
from tools.chaos.injectors.hosts import LAPTOP, Hosts, why_no_ssh

# `up` is killed when it has printed these words.
KILLS = {"kill-install": "installing", "kill-stop": "stopping the peers", "kill-start": "started at"}
FAULTS = ("none", *KILLS, "host-off")
LIMIT_S = 300.0
FILES = {
    "in.txt": "to be\nor not to be\n",
    "slow.py": """import os, time

def mapper(line):
    while not os.path.exists(os.path.expanduser("~/go")):
        time.sleep(0.2)
    yield line, 1
""",
    "stored.py": """import sys, uuid
import ringreduce as rr

def ask(n):
    return {"n": n, "odd": n % 2, "call": uuid.uuid4().hex}

if sys.argv[1:]:
    rr.items(range(20)).map(ask, cache="asked").write_parquet("ring:table", partition_by="odd")
for rows in rr.items(range(20)).map(ask, cache="asked"), rr.read_parquet("ring:table"):
    print(sorted((row["n"], row["call"]) for row in rows))
""",
}
POWER_CUT = "p=$(cat .local/state/ringreduce/*/peer-*/data/lock); cat /proc/$p/cmdline >boot; kill -s KILL $p"
BOOT = "setsid xargs -0 -a boot env </dev/null >boot.log 2>&1 &"


@dataclass(frozen=True, slots=True, kw_only=True)
class Laptop:
    """A computer that has both releases, and logs in to the `hosts`.

    Attributes:
        prefix: It runs the command that follows it there, in the folder that we see as `disk`.
        old, new: They are the Pythons of the two releases.
        set_power: It connects the last host, or cuts it off.
    """

    prefix: Sequence[str]
    disk: Path
    old: str
    new: str
    hosts: Sequence[str]
    up_options: Sequence[str]
    set_power: Callable[[bool], None]

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Run a command, and print what it has said."""
        began_at = time.monotonic()
        command = [*self.prefix, *words]
        done = subprocess.run(command, input="", capture_output=True, text=True, timeout=LIMIT_S, check=False)
        print(f"$ {' '.join(words)}: exit {done.returncode}, {time.monotonic() - began_at:.1f} s")
        print(done.stderr, end="", flush=True)
        return done

    def cli(self, python: str, *words: str) -> subprocess.CompletedProcess[str]:
        """Run `ringreduce WORDS` of one release."""
        return self.run(python, "-m", "p2p.cli", *words)

    def kill_up(self, words: str) -> bool:
        """Kill an upgrade when it prints some words; return whether it has printed them."""
        command = [*self.prefix, self.new, "-m", "p2p.cli", "up"]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True, start_new_session=True) as up:
            if is_reached := any(words in line for line in up.stderr or ()):
                time.sleep(0.2)  # into that step
                os.killpg(up.pid, signal.SIGKILL)
        return is_reached


def story(laptop: Laptop, fault: str) -> list[str]:
    """Upgrade once, with one of `FAULTS`, and return what is wrong."""
    old, new, cli = laptop.old, laptop.new, laptop.cli
    for name, text in FILES.items():
        (laptop.disk / name).write_text(text)
    cli(old, "up", *laptop.hosts, "--slots=1", "--with=pyarrow", "--with=numpy", *laptop.up_options)
    cli(old, "put", "in.txt", "in.txt")
    stored = laptop.run("env", "RINGREDUCE_ON=ring", old, "stored.py", "write").stdout
    unfetched = cli(old, "submit", "wordcount", "ring:in.txt", "--detach").stdout.strip()
    running = cli(old, "submit", "slow.py", "in.txt", "--detach").stdout.strip()
    refused = cli(new, "up")
    claims = {"up has not refused": refused.returncode == 2 and running[:8] in refused.stderr}
    claims["the old ring has taken new work"] = "earlier release" in cli(new, "put", "in.txt", "b").stderr
    for host in laptop.hosts:
        laptop.run("ssh", host, "touch go")
    claims["the running job has not ended"] = "or not to be" in cli(new, "attach", running, "-q").stdout
    if fault in KILLS:
        claims["up was not killed"] = laptop.kill_up(KILLS[fault])
    elif fault == "host-off":
        claims |= _without_last_host(laptop)
    claims["the upgrade has failed"] = cli(new, "up").returncode == 0
    members = json.loads(cli(old, "members", "--format=json").stdout or "[]")
    levels = {row["meta"]["level"] for row in members if row["status"] == "alive"}
    claims["the ring is not whole"] = (len(members), len(levels)) == (3, 1)
    claims["the new ring has taken old work"] = "later release" in cli(old, "put", "in.txt", "c").stderr
    claims["the file is lost"] = cli(new, "get", "in.txt").stdout == FILES["in.txt"]
    found = laptop.run("env", "RINGREDUCE_ON=ring", new, "stored.py").stdout
    claims["the table or cache differs"] = bool(stored) and found == stored
    claims["the unfetched result is lost"] = "be\t2" in cli(new, "attach", unfetched, "-q").stdout
    health = cli(new, "health", "--min-peers=3")
    claims["the ring is not healthy"] = health.returncode == 0 and "warning" not in health.stderr
    claims["the old release cannot stop the ring"] = cli(old, "down").returncode == 0
    return [f"{fault}: {problem}" for problem, holds in claims.items() if not holds]


def _without_last_host(laptop: Laptop) -> dict[str, bool]:
    """Upgrade two hosts, and then boot the third with the old release."""
    laptop.run("ssh", laptop.hosts[-1], POWER_CUT)
    laptop.set_power(False)
    claims = {"two hosts were not upgraded": "2 of 3 hosts are ready" in laptop.cli(laptop.new, "up").stderr}
    laptop.set_power(True)
    laptop.run("ssh", laptop.hosts[-1], BOOT)
    said = (laptop.cli(laptop.new, "members").stderr for _ in range(20))
    claims["the late peer is not named"] = any("runs an earlier release" in text for text in said)
    counts = laptop.cli(laptop.new, "submit", "wordcount", "ring:in.txt", "-q").stdout
    return claims | {"the late peer blocks jobs": "be\t2" in counts}


def check(directory: Path, earlier: str, faults: Sequence[str]) -> list[str]:
    """Print what happens, and return what is wrong. `earlier` is the Python of the last release."""
    if reason := why_no_ssh() or ("" if earlier else "--earlier is missing"):
        raise FaultUnavailable(reason)
    return [problem for fault in faults for problem in _on_new_hosts(directory / fault, earlier, fault)]


def _on_new_hosts(directory: Path, earlier: str, fault: str) -> list[str]:
    with Hosts(directory) as hosts:
        home, machines = hosts.add(LAPTOP), [hosts.add(number) for number in range(3)]
        variables = [f"{name}={text}" for name, text in hosts.environment().items()]
        laptop = Laptop(
            prefix=[*home.prefix, "env", "-i", *variables],
            disk=home.disk,
            old=earlier,
            new=sys.executable,
            hosts=[hosts.serve_ssh(machine, home) for machine in machines],
            up_options=["--python", os.path.realpath(sys.executable)],
            set_power=lambda is_on: (hosts.reconnect if is_on else hosts.cut_off)(machines[-1]),
        )
        return story(laptop, fault)
