"""A real server and a real kernel. The test plays the peer's loop and the client."""

from __future__ import annotations

import os
import selectors
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random
from time import monotonic

import pytest

from mapreduce.system.sharing.mount_note import MountNote
from membership.bounds import NodeId
from p2p.extensions.shares.peer.readonly.attaching import DEVICE
from p2p.extensions.shares.peer.readonly.mounts import Mounts
from p2p.extensions.shares.peer.readonly.pipe import Homes, Setup
from p2p.messages import readonly as r
from p2p.storage.mounts import mounts_below
from tests.p2p.extensions.shares.peer.readonly.played_server import DATA, Network

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not os.access(DEVICE, os.R_OK | os.W_OK), reason=f"this user has no {DEVICE}"),
]
LIMIT_S = 60.0


class Served:
    """`data` is the mount, as processes of this namespace reach it."""

    def __init__(self, network: Network) -> None:
        self.network = network
        self.folder = network.directory / "share" / "files"
        self.data = self.folder / "data"
        self.told: list[r.FromMount] = []
        self._selector = selectors.DefaultSelector()
        setup = Setup("5" * 32, bytes(self.folder), (DATA,), (), bytes(network.directory / "cache"), 1 << 30)
        self.mounts = Mounts(setup, self._selector, self._hear, lambda _: None)

    def start(self) -> None:
        self.mounts.start(self.mounts.connect())
        self.run_until(lambda: not self.mounts.is_starting())
        if self.mounts.refusal is not None:
            pytest.skip(f"this host cannot mount: {self.mounts.refusal.reason}")
        self.mounts.note_for_workers()
        if holder := MountNote.read(str(self.folder)).holder:
            self.data = Path(f"/proc/{holder}/root{self.folder}/data")

    def run_until(self, is_done: Callable[[], bool]) -> None:
        deadline = monotonic() + LIMIT_S
        while not is_done():
            assert monotonic() < deadline
            self.mounts.flush()
            self._selector.select(0.01)
            self.mounts.listen(Homes(NodeId("a"), ()))

    def begin(self, command: str) -> subprocess.Popen[bytes]:
        words = ["sh", "-c", f'cd "$0" && {command}', self.data]
        return subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)

    def output(self, command: str) -> bytes:
        with self.begin(command) as process:
            self.run_until(lambda: process.poll() is not None)
            return process.communicate()[0]

    def check(self) -> None:
        self.mounts.begin_check()
        self.run_until(lambda: not self.mounts.is_checking())

    def _hear(self, message: r.FromMount) -> None:
        self.told.append(message)
        if isinstance(message, r.Question) and not self.network.is_client_silent:
            self.mounts.tell(self.network.answer(message))


@pytest.fixture
def served(network: Network) -> Iterator[Served]:
    network.files = {b"data/a/small": b"old", b"data/large": Random(1).randbytes(300_000)}
    played = Served(network)
    try:
        played.start()
        yield played
    finally:
        played.mounts.disconnect()
        played.mounts.stop()
    assert not mounts_below(str(network.directory))


def test_programs_read_current_files_and_their_writes_are_reported(served: Served) -> None:
    files = served.network.files
    assert served.output("find . -type f | sort; cat a/small") == b"./a/small\n./large\nold"
    assert served.output("tail -c 70000 large | head -c 9000") == files[b"data/large"][-70_000:][:9_000]
    files[b"data/a/small"] = b"newer"
    served.mounts.tell(r.Stale((b"data/a/small",)))
    served.check()
    assert served.output("(echo x >> a/small); mkdir __pycache__; cat a/small") == b"newer"
    served.check()
    assert served.mounts.is_serving
    assert served.mounts.report(())
    assert served.told[-1] == r.WriteRefused(b"data/a/small")


def test_a_small_file_from_the_cache_is_whole_and_is_withdrawn_like_any_other(served: Served) -> None:
    content = served.network.files[b"data/a/small"] = Random(2).randbytes(10_000)
    assert served.output("cat a/small") == content
    served.mounts.disconnect()
    served.mounts.stop()
    served.start()
    assert served.output("cat a/small") == content
    served.network.files[b"data/a/small"] = content[::-1]
    served.mounts.tell(r.Stale((b"data/a/small",)))
    served.check()
    assert served.output("test -x a/small || cat a/small") == content[::-1]


def test_a_killed_reader_ends_although_the_client_is_silent(served: Served) -> None:
    served.output("true")
    served.network.is_client_silent = True
    with served.begin("exec cat large") as reader:
        served.run_until(lambda: any(getattr(told, "path", b"") == b"data/large" for told in served.told))
        reader.kill()
        assert reader.wait(LIMIT_S) == -signal.SIGKILL
