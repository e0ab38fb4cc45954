"""Replays the `console` blocks of a page in one shell, as a reader with a new home would."""

from __future__ import annotations

import os
import random
import re
import shlex
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

PORTS = ("7700", "7710", "7720")  # as the pages name them
DONE = "the command has ended"
QUIET_PORTS = range(24_000, 32_000, 2)  # the system gives none of these to an outgoing connection
# `python -m tools.release.bare_peers` names a program here that stands in for `ringreduce peer`.
BARE_PEER = os.environ.get("BARE_PEER")


def blocks_of(page: Path) -> list[tuple[str, str]]:
    """Return the kind and the text of each block of code."""
    return re.findall(r"^```(\w*)\n(.*?)^```$", page.read_text("utf-8"), flags=re.MULTILINE | re.DOTALL)


def exchanges_in(transcript: str) -> list[tuple[str, str]]:
    """Return each command with the lines that follow it."""
    return re.findall(r"(?m)^\$ (.*)\n((?:[^$].*\n)*)", transcript)


def has_in_order(shown: str, lines: str) -> bool:
    """Whether these lines were shown, in their order. An ellipsis stands for any text."""
    rest = iter(shown.splitlines())
    patterns = (".*".join(map(re.escape, line.split("…"))) for line in lines.splitlines() if line != "…")
    return all(any(re.fullmatch(pattern, line) for line in rest) for pattern in patterns)


def _hold_two_ports(held: ExitStack) -> int:
    """Return a free port whose successor is free too, since a peer of `up` needs both."""
    for port in random.SystemRandom().sample(QUIET_PORTS, 100):
        with suppress(OSError):
            for one in (port, port + 1):
                held.enter_context(socket.create_server(("127.0.0.1", one)))
            return port
    raise AssertionError("no two neighbouring ports are free")


class Terminal:
    """A shell that keeps its variables and background jobs. Free ports stand in for those of the page."""

    def __init__(self, shell: subprocess.Popen[str]) -> None:
        self._shell = shell
        with ExitStack() as held:
            self._ports = {port: str(_hold_two_ports(held)) for port in PORTS}

    def run(self, command: str) -> str:
        """Return all that appears until a command ends, or until a peer in the background is ready."""
        assert self._shell.stdin is not None
        assert self._shell.stdout is not None
        command = command.replace("up localhost", f"up localhost --port {self._ports[PORTS[0]]}")
        for port, free in self._ports.items():
            command = command.replace(f"127.0.0.1:{port}", f"127.0.0.1:{free}")
        if BARE_PEER:
            command = command.replace("ringreduce peer ", f"{shlex.quote(BARE_PEER)} ")
        is_peer = command.endswith("&")
        # A peer that fails prints an error instead. Other commands must not read the shell's input.
        last = ("ready ", "error: ") if is_peer else (DONE,)
        self._shell.stdin.write(f"{command}\n" if is_peer else f"{{ {command}\n}} < /dev/null; echo {DONE}\n")
        self._shell.stdin.flush()
        shown = ""
        for line in self._shell.stdout:
            shown += line
            if line.startswith(last):
                break
        for port, free in self._ports.items():
            shown = shown.replace(f"127.0.0.1:{free}", f"127.0.0.1:{port}")
        return shown

    def replay(self, command: str, expected: str) -> None:
        """Run a command, and check that it shows these lines."""
        shown = self.run(command)
        assert has_in_order(shown, expected), f"$ {command}\n{shown}"
        assert "Traceback" in expected or "Traceback" not in shown, f"$ {command}\n{shown}"

    def output_of(self, commands: str) -> str:
        """Return all that some lines of commands show. Each must succeed."""
        shown = self.run(f"(set -e\n{commands}\n); echo exit code $?")
        assert shown.endswith(f"exit code 0\n{DONE}\n"), f"$ {commands}\n{shown}"
        return shown.removesuffix(f"exit code 0\n{DONE}\n")

    def start_ring(self) -> str:
        """Start three peers for the later commands, and return the address of one."""
        addresses: list[str] = []
        for _ in range(3):
            join = f"--join {addresses[0]}" if addresses else ""
            peer = f"ringreduce peer --listen 127.0.0.1:0 --slots 1 {join} 2>> ~/peers.log"
            shown = self.run(f"{peer} || echo error: $(tail -n 5 ~/peers.log) &")
            assert shown.startswith("ready "), shown
            addresses.append(shown.split()[1])
        self.run(f"export RINGREDUCE_PEER={addresses[0]}")
        return addresses[0]


@contextmanager
def terminal_in(folder: Path, home: Path) -> Iterator[Terminal]:
    """Open a terminal; whatever still runs in it at the end is killed."""
    environment = {
        "HOME": str(home),
        "TMPDIR": str(home),
        "PATH": f"{Path(sys.executable).parent}:{os.defpath}",
        "PYTHONUNBUFFERED": "1",
    }
    with subprocess.Popen(
        ["bash"],
        cwd=folder,
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as shell:
        try:
            yield Terminal(shell)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
