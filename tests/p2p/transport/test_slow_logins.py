"""A login that takes long shows what ssh prints."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from p2p.extensions.hosts.login import HostFailed, Login
from p2p.transport import slow_logins
from p2p.transport.forwarder import Master
from p2p.transport.saved_ring import SavedHost
from p2p.transport.slow_logins import SLOW_S, SlowLogin
from p2p.transport.ssh import Settings

LINK = "To authenticate, visit: https://login.example/a1"
# As the real one, it hides a banner at a low log level. It waits until the user has signed in.
SSH = f"""#!/bin/sh
case "$*" in *" -G "*) exit;; *LogLevel=ERROR*) ;; *) echo "{LINK}" >&2;; esac
read -r _ <"${{0%/*}}/signed-in"
echo "Access denied" >&2
echo "channel 3: open failed: connect failed: Connection refused" >&2
exit 255
"""


def test_whole_lines_are_shown_once_and_as_text_when_the_login_is_slow(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with (tmp_path / "errors").open("a+b", buffering=0) as errors:
        login = SlowLogin("m1", errors.fileno(), 0.0)
        errors.write(b"Warning: Permanently added 'm1'\r\n\nwel\x1bcome\r\nvisit")
        login.show_news(SLOW_S - 1)
        assert capsys.readouterr().err == ""
        login.show_news(SLOW_S)
        errors.write(b" this\n")
        login.show_news(SLOW_S + 1)
    first, second = capsys.readouterr().err.splitlines()
    assert first.startswith("m1: wel")
    assert "\x1b" not in first
    assert second == "m1: visit this"


@pytest.fixture
def shown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The lines for a user who signs in at the first."""
    lines: list[str] = []

    def sign_in(line: str) -> None:
        lines.append(line)
        if len(lines) == 1:
            (tmp_path / "signed-in").write_text("\n")

    os.mkfifo(tmp_path / "signed-in")
    (tmp_path / "ssh").write_text(SSH)
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(slow_logins, "SLOW_S", 0.0)
    monkeypatch.setattr(slow_logins, "POLL_S", 0.01)
    monkeypatch.setattr(slow_logins, "say", sign_in)
    return lines


def test_up_shows_a_sign_in_link_while_ssh_waits(shown: list[str]) -> None:
    login = Login(SavedHost(name="m1", alias="host-1"))
    with pytest.raises(HostFailed, match="Access denied"):
        login.call("describe")
    login.close()
    assert shown[0] == f"m1: {LINK}"


def test_a_tunnel_shows_a_sign_in_link_and_fails_without_its_closed_ports(shown: list[str]) -> None:
    master = Master("m1", (), Settings(), is_attended=False)

    def await_login() -> None:
        while not master.is_open():
            time.sleep(0.01)

    with pytest.raises(ConnectionError, match=r"Access denied$"):
        await_login()
    master.close()
    assert shown[0] == f"m1: {LINK}"
