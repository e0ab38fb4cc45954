"""Local peers start however long it takes, and one that cannot start says why."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from p2p.client import local_peers as swarm
from p2p.client.local_peers import LocalPeers, PeerProcess, PeerStartFailed
from p2p.client.local_swarm import LocalSwarm


@pytest.mark.slow
def test_a_peer_that_cannot_start_ends_the_start_at_once_with_its_reason(tmp_path: Path) -> None:
    options = ["--keys", str(tmp_path / "keys"), "--zone", "two words"]
    with (
        LocalPeers(options=options, quiet=True) as local,
        pytest.raises(PeerStartFailed, match=r"ended before it was ready: .*without spaces, not 'two words'"),
    ):
        local.start(3)


@pytest.mark.slow
def test_peers_share_the_machine_and_say_so_one_by_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(swarm, "TELL_EVERY_S", 0.0)
    ready: list[PeerProcess] = []
    with LocalPeers(data=tmp_path, options=["--keys", str(tmp_path / "keys")], quiet=True) as local:
        made = local.start(2, on_ready=ready.append)
        assert {peer.id for peer in made} == {peer.id for peer in ready}
        assert made == local.peers
        arguments = [Path(f"/proc/{peer.pid}/cmdline") for peer in made]
        if arguments[0].exists():
            assert all(b"--peers-here\x002\x00" in path.read_bytes() for path in arguments)
    told = capfd.readouterr().err.splitlines()
    assert {"1 of 2 peers are ready", "2 of 2 peers are ready"} <= set(told)


@pytest.mark.slow
def test_a_start_that_nobody_wants_any_more_ends(tmp_path: Path) -> None:
    with LocalPeers(options=["--keys", str(tmp_path / "keys")], quiet=True) as local:
        local.start(200, wanted=lambda: not local._started)
        assert len(local._started) == 1


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
def test_a_fork_knows_whether_its_parents_peer_has_ended() -> None:
    def has_ended_for_a_fork() -> bool:
        if not (child := os.fork()):
            os._exit(peer.has_ended())
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 1

    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        peer = PeerProcess("127.0.0.1:1", "a", process)
        assert not has_ended_for_a_fork()
        process.kill()
        assert process.stdout.read() == b""
        assert has_ended_for_a_fork()
    assert peer.has_ended()


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
def test_a_fork_that_closes_its_parents_ring_leaves_the_peers_their_files() -> None:
    with LocalSwarm(1) as ring:
        if not (child := os.fork()):
            try:
                ring.close()
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        assert ring.keys_directory.is_dir()
        assert not ring.local.peers[0].has_ended()
