"""What the agent installs for `up --at-boot`. Its PATH has only stand-ins for systemd and cron."""

from __future__ import annotations

import io
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from p2p.extensions.hosts.agent import Agent
from p2p.extensions.hosts.programs import Failure

ODD = "a b%n$HOME\n'\"=;\\"
OWN_LINES = b"MAILTO=me\n# caf\xe9\n0 * * * * backup\n"
CRONTAB = """case $1 in
-l) test -e table || { echo no crontab for me >&2; exit 1; }; cat table;;
*) cat >table;;
esac"""


def program(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


@pytest.fixture
def agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Agent:
    program(tmp_path / "bin/crontab", CRONTAB)
    for name in ("cat", "nice"):
        (tmp_path / "bin" / name).symlink_to(str(shutil.which(name)))
    program(tmp_path / ODD / "env-1/bin/ringreduce", 'nice; printf "%s|" "$@"')
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    agent = Agent(io.BytesIO())
    agent.open(str(tmp_path / ODD), "", "", "")
    return agent


def installed() -> list[Path]:
    return [path for path in Path(".config").rglob("*") if path.is_file()]


@pytest.mark.parametrize("before", [OWN_LINES, b""])
def test_one_cron_line_starts_the_peer_and_leaves_the_others_alone(agent: Agent, before: bytes) -> None:
    if before:
        Path("table").write_bytes(before)
    assert [agent.at_boot("1", [ODD], ["m2:1"], nice) for nice in (1, 3)] == ["cron", "cron"]
    line = Path("table").read_bytes().removeprefix(before).decode()
    assert (line.count("\n"), "%" in line) == (1, False)
    subprocess.run(["/bin/sh", "-c", line.removeprefix("@reboot ")], check=True)
    here = Path.cwd() / ODD
    assert (here / "peer.log").read_text() == (
        f"{min(os.nice(0) + 3, 19)}\npeer|{ODD}|--data={here}/data|--keys={here}/keys|--join=m2:1|"
    )
    agent.never_at_boot()
    assert (Path("table").read_bytes(), installed()) == (before, [])


def test_a_user_service_is_preferred_if_it_can_start_without_a_login(agent: Agent) -> None:
    program(Path("bin/systemctl"), 'echo "$2" >>calls')
    program(Path("bin/loginctl"), "exit 1")
    assert agent.at_boot("1", [], []) == "cron"
    program(Path("bin/loginctl"), "")
    assert agent.at_boot("1", [], []) == "cron"  # never both
    agent.never_at_boot()
    assert agent.at_boot("1", [], []) == "a user service"
    script, unit = sorted(installed())
    assert f"ExecStart=/bin/sh %h/{script}\n" in unit.read_text()
    agent.never_at_boot()
    assert (Path("calls").read_text(), Path("table").read_text(), installed()) == (
        "enable\ndisable\n",
        "",
        [],
    )


def test_a_crontab_that_cannot_be_read_is_not_replaced(agent: Agent) -> None:
    program(Path("bin/crontab"), 'test "$1" = -l && { echo busy >&2; exit 1; }; cat >table')
    with pytest.raises(Failure, match=r"cannot start at boot.*busy"):
        agent.at_boot("1", [], [])
    assert (Path("table").exists(), installed()) == (False, [])


def test_a_host_that_shares_the_home_does_not_start_the_peer(
    agent: Agent, monkeypatch: pytest.MonkeyPatch
) -> None:
    program(Path("bin/systemctl"), "")
    program(Path("bin/loginctl"), "")
    monkeypatch.setattr("socket.gethostname", lambda: "other%host.lan")
    agent.at_boot("1", [], [])
    script, unit = sorted(installed())
    assert "[Unit]\nConditionHost=|other?host\nConditionHost=|other?host.*\n" in unit.read_text()
    subprocess.run(["/bin/sh", script], check=False)
    assert not Path(ODD, "peer.log").exists()
