"""What is done to a peer's process to test a ring: by `chaos`, `demo`, `LocalSwarm` and `tools.chaos` alike.

Faults take a `Popen` and no process id, so they can only reach a process that the caller has started.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterable
from pathlib import Path


def kill(*processes: subprocess.Popen[bytes]) -> None:
    """End peers at one moment and without warning, and wait until they are gone. Their tasks die too."""
    for process in processes:
        process.kill()
    for process in processes:
        process.wait()


def freeze(process: subprocess.Popen[bytes]) -> None:
    """Stop a peer. Its connections stay open and its tasks run on, as on a machine that is cut off."""
    process.send_signal(signal.SIGSTOP)


def wake(process: subprocess.Popen[bytes]) -> None:
    """Let a frozen peer go on, unaware of the time that has passed."""
    process.send_signal(signal.SIGCONT)


def signal_all(pids: Iterable[int], number: int) -> None:
    """Send a signal to those of these processes that still exist."""
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def with_variable(setting: str) -> list[int]:
    """Return the ids of the processes whose environment holds `NAME=value`; none without /proc."""
    found: list[int] = []
    for name in os.listdir("/proc") if os.path.isdir("/proc") else ():
        with contextlib.suppress(OSError):
            if name.isdigit() and setting.encode() in Path(f"/proc/{name}/environ").read_bytes().split(b"\0"):
                found.append(int(name))
    return sorted(found)
