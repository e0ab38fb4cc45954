"""The ring's line in `authorized_keys`: what it does to the file, and what a real sshd makes of it."""

from __future__ import annotations

import errno
import os
import shlex
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from p2p.extensions.hosts.authorized_keys import loose_paths, set_ports

KEY = "ssh-ed25519 AAAA"
MINE = b"ssh-rsa BBBB ann@laptop\n"


def allow(path: Path, *ports: str, owner: str = "a", mark: str = "ringreduce-1", key: str = KEY) -> bool:
    others = [one for one in "ab" if one != owner]
    return set_ports(path, mark, key if ports else "", owner, list(ports), others)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    (tmp_path / "authorized_keys").write_bytes(MINE)
    return tmp_path / "authorized_keys"


@pytest.mark.parametrize("content", [b"", MINE, MINE[:-1], b"\r\n\n# \xff\x0c\r ringreduce-1 is mine\r\n\0"])
def test_other_lines_stay_byte_for_byte(path: Path, content: bytes) -> None:
    path.write_bytes(content)
    assert allow(path, "10.0.0.1:7700")
    assert not allow(path, "10.0.0.1:7700")
    assert allow(path, "10.0.0.1:7800")
    line, _, rest = path.read_bytes().partition(b"\n")
    assert (b"7700" in line, rest) == (False, content)
    assert allow(path)
    assert path.read_bytes() == content


def test_a_missing_file_is_made_private_and_only_for_a_line(tmp_path: Path) -> None:
    path = tmp_path / ".ssh/authorized_keys"
    allow(path)
    assert not path.parent.exists()
    allow(path, "10.0.0.1:7700")
    assert [one.stat().st_mode & 0o777 for one in (path.parent, path)] == [0o700, 0o600]


@pytest.mark.parametrize("mode", [0o400, 0o644])
def test_a_link_and_the_mode_stay(path: Path, mode: int) -> None:
    path.chmod(mode)
    link = path.with_name("link")
    link.symlink_to(path.name)
    allow(link, "10.0.0.1:7700")
    assert (link.is_symlink(), path.stat().st_mode & 0o777, KEY in path.read_text()) == (True, mode, True)


def test_a_file_with_hard_links_is_refused(path: Path) -> None:
    path.with_name("twin").hardlink_to(path)
    with pytest.raises(OSError, match="hard links"):
        allow(path, "10.0.0.1:7700")
    assert path.read_bytes() == MINE


def test_a_full_disk_changes_nothing(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_descriptor: int) -> None:
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(OSError, match="full"):
        allow(path, "10.0.0.1:7700")
    assert (path.read_bytes(), list(path.parent.iterdir())) == (MINE, [path])


def test_the_draft_of_a_crash_goes_even_if_no_line_was_added(path: Path) -> None:
    path.with_name(".ringreduce-1.new").write_bytes(MINE)
    allow(path)
    assert (path.read_bytes(), list(path.parent.iterdir())) == (MINE, [path])


def test_a_removed_line_does_not_return_after_a_power_cut(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    allow(path, "10.0.0.1:7700")
    synced = []
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append((os.fstat(fd).st_ino, path.read_bytes())))
    allow(path)
    assert (path.parent.stat().st_ino, MINE) in synced


def test_a_key_that_is_added_meanwhile_is_not_lost(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "fsync", lambda _: path.write_bytes(MINE * 2))
    with pytest.raises(OSError, match="another program"):
        allow(path, "10.0.0.1:7700")
    assert path.read_bytes() == MINE * 2


def test_hosts_with_one_home_share_a_line_until_the_last_leaves(path: Path) -> None:
    allow(path, "10.0.0.2:7700", owner="b")
    alone = path.read_bytes()
    allow(path, "10.0.0.1:7700")
    assert (path.read_text().count(KEY), path.read_text().count("permitopen")) == (1, 2)
    allow(path)
    assert path.read_bytes() == alone
    allow(path, "10.0.0.3:7700", owner="forgotten")
    allow(path, owner="b")
    assert path.read_bytes() == MINE


def test_the_line_of_another_ring_stays(path: Path) -> None:
    allow(path, "10.0.0.1:7800", mark="ringreduce-12")
    before = path.read_bytes()
    allow(path, "10.0.0.1:7700")
    allow(path)
    assert path.read_bytes() == before


@pytest.fixture
def folder() -> Iterator[Path]:
    """With a path that is short enough for sockets, and a key for both the server and its user."""
    if not os.path.exists("/usr/sbin/sshd"):
        pytest.skip("needs sshd")
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        subprocess.run(["ssh-keygen", "-q", "-ted25519", "-N", "", "-C", "", f"-f{name}/key"], check=True)
        yield Path(name)


def ssh(folder: Path, *words: str) -> subprocess.CompletedProcess[str]:
    """Log in to an sshd that serves only this login, and reads only the folder."""
    server = ["/usr/sbin/sshd", "-i", "-f/dev/null", f"-h{folder}/key", f"-oAuthorizedKeysFile={folder}/keys"]
    server += ["-oStrictModes=no", "-oPermitUserRC=no", "-oSubsystem=hello /bin/echo ran"]
    if os.getuid() == 0:  # then it needs /run/sshd
        script = 'mount -t tmpfs none /run && mkdir -m 755 /run/sshd && exec "$@"'
        server = ["unshare", "--mount", "sh", "-c", script, "sh", *server]
    client = [
        "ssh",
        "-F/dev/null",
        f"-i{folder}/key",
        f"-oUserKnownHostsFile={folder}/known",
        "-oBatchMode=yes",
    ]
    client += ["-oIdentityAgent=none", "-oStrictHostKeyChecking=no", "-oKexAlgorithms=curve25519-sha256"]
    client += ["-oExitOnForwardFailure=yes", f"-oProxyCommand={shlex.join(server)}", "host", *words]
    return subprocess.run(client, input="", capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.slow
def test_sshd_lets_the_key_reach_the_listed_ports_and_neither_run_nor_open_any(folder: Path) -> None:
    key = (folder / "key.pub").read_text().strip()
    (folder / "keys").write_text(key)
    if "ran" not in ssh(folder, "-s", "hello").stdout:
        pytest.skip("sshd does not let this user log in")
    (folder / "keys").unlink()
    with (
        socket.create_server(("127.0.0.1", 0)) as first,
        socket.create_server(("127.0.0.1", 0)) as second,
        socket.create_server(("127.0.0.1", 0)) as unlisted,
        ThreadPoolExecutor(1) as pool,
    ):
        address = {one: f"127.0.0.1:{one.getsockname()[1]}" for one in (first, second, unlisted)}
        allow(folder / "keys", address[first], key=key)
        allow(folder / "keys", address[second], key=key, owner="b")
        for server in (first, second):
            login = pool.submit(ssh, folder, f"-W{address[server]}")
            server.settimeout(60)
            server.accept()[0].close()
            assert login.result().returncode == 0
        assert "administratively prohibited" in ssh(folder, f"-W{address[unlisted]}").stderr
        for place in ("0", "NONE:1"):
            assert "forwarding failed" in ssh(folder, f"-R{place}:{address[unlisted]}").stderr
    for words in (["echo ran"], ["-s", "hello"]):
        done = ssh(folder, *words)
        assert (done.returncode, "ran" in done.stdout.split()) == (1, False)
    assert "PTY allocation request failed" in ssh(folder, "-tt").stderr


def test_only_writable_folders_up_to_the_home_are_blamed(tmp_path: Path) -> None:
    home = tmp_path.resolve() / "home"
    (home / ".ssh").mkdir(mode=0o700, parents=True)
    tmp_path.chmod(0o770)
    home.chmod(0o775)
    assert loose_paths(home / ".ssh/authorized_keys", home) == [str(home)]
