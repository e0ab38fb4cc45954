"""Cuts the power of all hosts of `up --at-boot` under a launched script, and boots them again.

A boot is the cron line, run over SSH. The hosts get stand-ins for cron and systemd, so this computer's own
stay untouched.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from pathlib import Path

from tools.chaos.injectors.faults import FaultUnavailable
from tools.chaos.injectors.hosts import LAPTOP, Hosts, why_no_ssh

LIMIT_S = 200.0
PROGRAMS = {
    "crontab": 'touch ~/table; if [ "$1" = -l ]; then cat ~/table; else cat >~/table; fi',
    "loginctl": "exit 1",
    "systemctl": "exit 1",
}
SCRIPT = """import os, time
import ringreduce as rr

def square(n):
    with open(os.environ["LEDGER"], "a") as file:
        print(os.nice(0), file=file)
    time.sleep(0.5)
    return n * n

print([sum(rr.items(range(start, start + 10)).map(square)) for start in range(0, 40, 10)])
"""
EXPECTED = b"[285, 2185, 6085, 11985]\n"
# Its tasks end with it.
POWER_CUT = "kill -s KILL $(cat .local/state/ringreduce/*/peer-*/data/lock)"


def check(directory: Path) -> list[str]:
    """Print what happens, and return what is wrong."""
    if reason := why_no_ssh():
        raise FaultUnavailable(reason)
    (ledger := directory / "ledger").touch()
    with Hosts(directory) as hosts:
        laptop, machines = hosts.add(LAPTOP), [hosts.add(number) for number in range(3)]
        for machine in machines:
            (machine.disk / "bin").mkdir()
            for name, text in PROGRAMS.items():
                (machine.disk / "bin" / name).write_text(f"#!/bin/sh\n{text}\n")
                (machine.disk / "bin" / name).chmod(0o755)
        names = [hosts.serve_ssh(machine, laptop) for machine in machines]
        (laptop.disk / "squares.py").write_text(SCRIPT)

        def command(*words: str) -> bytes:
            return hosts.start(laptop, *words, stderr=sys.stderr.buffer).communicate(timeout=LIMIT_S)[0]

        def on_all(script: str) -> None:
            ssh = [*laptop.prefix, str(hosts.home / "bin/ssh")]
            for login in [subprocess.Popen([*ssh, name, script]) for name in names]:
                login.wait()

        command(
            "up", *names, "--python", os.path.realpath(sys.executable), "--slots=1", "--at-boot", "--nice=2"
        )
        job = command("launch", "--detach", f"--env=LEDGER={ledger}", "squares.py").decode().strip()
        deadline = time.monotonic() + LIMIT_S
        while len(ledger.read_text().split()) < 25 and time.monotonic() < deadline:
            time.sleep(0.1)
        on_all(POWER_CUT)
        calls, began_at = len(ledger.read_text().split()), time.monotonic()
        on_all('setsid sh -c "$(sed s/@reboot// table)" </dev/null >/dev/null 2>&1 &')
        while not command("members") and time.monotonic() < deadline:
            time.sleep(1.0)
        output, niceness = command("attach", job, "-q"), ledger.read_text().split()
        took_s = time.monotonic() - began_at
        print(f"power cut at call {calls} of 40; done {took_s:.0f} s later, with {len(niceness)}")
        command("down")
        claims = {
            "the power was cut too late": calls < 40,
            "the answer is wrong": output == EXPECTED,
            "a task was not nice": set(niceness) == {str(min(os.nice(0) + 2, 19))},
            "down has left a cron line": not any((one.disk / "table").read_text() for one in machines),
        }
    return [problem for problem, holds in claims.items() if not holds]
