"""One run of one cell: starts the user's program, tells each item what to do, and checks the answer."""

from __future__ import annotations

import hashlib
import os
import select
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from p2p.errors import PeerError
from tools.chaos.table import program
from tools.chaos.table.ring import Ring, kill_tree
from tools.chaos.table.ways import Way

ITEMS = 18
ITEM_BYTES = 300_000  # large enough to travel apart from its call
LARGE_ITEM_BYTES = 1_200_000  # too large for a bale, so it is cached alike however calls share jobs
HOLD = ""
LIMIT_S = 300.0  # for any one event; on a crowded computer, a worker can take a minute to start
LOOK_EVERY_S = 0.3


class Wrong(Exception):
    """A claim does not hold."""


@dataclass(slots=True)
class Attempt:
    """An item that has begun on a host, after `position` others. It waits until it gets an order."""

    position: int
    item: str
    host: str
    connection: socket.socket
    order: str = HOLD

    def has_failed(self) -> bool:
        """Whether it has ended without carrying out its order."""
        try:
            return not self.connection.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
        except BlockingIOError:
            return False
        except ConnectionError:
            return True


class Trial:
    """A project with new inputs on the laptop. Close it after use.

    Attributes:
        attempts: all since `start`.
        rule: gives a waiting attempt an order of `program`, or `HOLD`.
        script_host: where a detached script has last begun; "" for other ways.
    """

    def __init__(self, ring: Ring, way: Way, large_items: int = 0) -> None:
        self.ring = ring
        self.way = way
        self.attempts: list[Attempt] = []
        self.rule: Callable[[Attempt], str] = lambda _: HOLD
        self.script_host = ""
        self.folder = Path(tempfile.mkdtemp(dir=ring.laptop.disk))
        self._client: subprocess.Popen[bytes] | None = None
        # A socket with a path is reached from every machine, also from one that is cut off.
        address = str(ring.hosts.home.with_name(self.folder.name))
        self._listener = socket.create_server(address, family=socket.AF_UNIX)
        self._expected: dict[str, str] = {}
        shutil.copy(program.__file__, self.folder)
        (self.folder / "in").mkdir()
        (self.folder / "done").mkdir()
        for number in range(ITEMS):
            item = f"{number:02}"
            size_bytes = ITEM_BYTES if number < ITEMS - large_items else LARGE_ITEM_BYTES
            text = os.urandom(size_bytes // 2).hex()
            (self.folder / "in" / item).write_text(f"{item} {address} {text}\n")
            self._expected[item] = f"{item} {hashlib.sha256(text.encode()).hexdigest()}"

    def close(self) -> None:
        """End the program, and leave a list of the attempts beside its output."""
        if self._client is not None:
            kill_tree(self._client)
        lines = [f"{one.item} {one.host} {one.order or 'held'}\n" for one in self.attempts]
        (self.folder / "attempts").write_text("".join(lines))
        self._forget_attempts()
        self._listener.close()
        shutil.rmtree(self.folder / "in")

    def _forget_attempts(self) -> None:
        while self.attempts:
            self.attempts.pop().connection.close()

    def start(self, rule: Callable[[Attempt], str]) -> None:
        """Start the program. A second run has the same inputs, and reuses no result."""
        self.rule = rule
        self._forget_attempts()
        shutil.rmtree(self.folder / "out", ignore_errors=True)
        variables = self.ring.hosts.environment()
        variables.update(RINGREDUCE_ON="ring", RINGREDUCE_PEER=",".join(self.ring.addresses))
        words = [*self.ring.laptop.prefix, "env", "-C", self.folder.name, sys.executable, *self.way.words]
        with (self.folder / "stdout").open("wb") as stdout, (self.folder / "stderr").open("wb") as stderr:
            self._client = subprocess.Popen(
                words, env=variables, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr
            )

    def until(self, event: str, has_happened: Callable[[], object]) -> None:
        """Serve the attempts until something has happened; raise `Wrong` if it does not."""
        deadline = time.monotonic() + LIMIT_S
        while time.monotonic() < deadline:
            if exited := self.ring.exited():
                raise Wrong(f"the peer of {exited[0]} has exited")
            if self._client is not None and self._client.poll():
                said = (self.folder / "stderr").read_text().splitlines()[-2:]
                raise Wrong(f"exit code {self._client.returncode} before {event}: {' '.join(said)}")
            self._give_orders()
            with suppress(PeerError):
                if has_happened():
                    return
            self._accept()
        raise Wrong(f"waited {LIMIT_S:.0f} s in vain until {event}")

    def accept_waiting(self) -> None:
        """Add all attempts that have begun by now to `attempts`."""
        while select.select([self._listener], [], [], 0)[0]:
            self._accept()

    def _accept(self) -> None:
        if not select.select([self._listener], [], [], LOOK_EVERY_S)[0]:
            return
        connection, _ = self._listener.accept()
        match connection.recv(100).decode().split():
            case program.SCRIPT, host:
                self.script_host = host
                connection.close()
            case item, host:
                self.attempts.append(Attempt(len(self.attempts), item, host, connection))
            case _:
                connection.close()

    def _give_orders(self) -> None:
        for attempt in self.held():
            attempt.order = self.rule(attempt)
            with suppress(ConnectionError):
                attempt.connection.sendall(attempt.order.encode())

    def held(self) -> list[Attempt]:
        """Return the attempts that wait for an order."""
        return [one for one in self.attempts if one.order == HOLD and not one.has_failed()]

    def safe_items(self) -> set[str]:
        """Return the items whose results have reached the laptop or a saved checkpoint."""
        if self.way.is_launched:
            return self._expected.keys() & self.ring.checkpoints()
        if self.way.folder:
            return {path.name for path in self._result_files()}
        return {line[:2] for line in self._printed()}

    def finish(self, rule: Callable[[Attempt], str] = lambda _: program.GO) -> None:
        """Let the program end; raise `Wrong` unless it prints and writes exactly what is right."""
        self.rule = rule
        client = self._client
        assert client is not None
        self.until("the program ends", lambda: client.poll() == 0)
        printed = self._printed() if self.way.folder else sorted(self._printed())  # pools promise no order
        if printed != list(self._expected.values()):
            raise Wrong("exit code 0, but the printed results are wrong")
        if self.way.folder and {one.name: one.read_text() for one in self._result_files()} != self._expected:
            raise Wrong("exit code 0, but the files are wrong")

    def _printed(self) -> list[str]:
        return (self.folder / "stdout").read_text().splitlines()

    def _result_files(self) -> list[Path]:
        return list((self.folder / self.way.folder).glob("[!_.]*"))
