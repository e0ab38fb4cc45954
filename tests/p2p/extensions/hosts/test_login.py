"""What reaches ssh and the host, shown with an `ssh` that runs the remote command here."""

from __future__ import annotations

import fcntl
import io
import json
import os
import signal
import subprocess
import sys
import tarfile
from contextlib import closing, nullcontext
from pathlib import Path

import pytest
from click.testing import CliRunner

from mapreduce.packing.user_code.versions import PYTHON
from p2p.cli import cli
from p2p.errors import NoPeerReached
from p2p.extensions.hosts import login as login_module
from p2p.extensions.hosts.agent import Agent, this_platform
from p2p.extensions.hosts.login import HostFailed, Login, NoPython, send_python
from p2p.transport import tunnel
from p2p.transport.saved_ring import SavedHost
from p2p.transport.ssh import check_host

FAKE_SSH = """#!/bin/sh
printf '%s\\n' "$@" >>"$HOME/ssh-arguments"
while [ "$1" != -- ]; do [ "$1" != -G ] || exit 0; shift; done
[ "$2" != gone ] || { echo "ssh: connect to host gone port 22: No route to host" >&2; exit 255; }
printf 'a greeting without a line end'
cd; SSH_CONNECTION="127.0.0.1 1 127.0.0.5 22" exec sh -c "$3"
"""
HOSTILE = [
    "-oProxyCommand=touch x",
    "a;touch x",
    "$(touch x)",
    "`x`",
    "a b",
    "a\n",
    "u@-x",
    "a%h",
    "a,b",
    "'",
    "",
]


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (tmp_path / "ssh").write_text(FAKE_SSH)
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("XDG_STATE_HOME", "RINGREDUCE_KEYS", "RINGREDUCE_PEER"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.chdir(tmp_path)
    return tmp_path


def opened(login: Login, parent: str = "") -> dict:
    return login.call("open", directory="", parent=parent, cluster="default", ring="1234")


@pytest.mark.parametrize("name", ["m1", "a.example", "ann@m_1", "ann@corp@m1", "fd77::11", "ssh://ann@m1:22"])
def test_what_ssh_takes_is_a_host(name: str) -> None:
    assert check_host(name) == name


@pytest.mark.parametrize("name", HOSTILE)
def test_a_hostile_host_name_never_reaches_ssh(name: str, home: Path) -> None:
    lines = [
        ["up", "--", name],
        *([["up", f"--via={name}", "m1"], ["members", f"--via={name}"]] if name else []),
    ]
    for line in lines:
        result = CliRunner().invoke(cli, line)
        assert (result.exit_code, "is not an SSH host" in result.stderr) == (2, True)
    assert [path.name for path in home.iterdir()] == ["ssh"]


@pytest.mark.slow
def test_paths_stay_text_and_keys_stay_off_the_command_line(home: Path) -> None:
    odd = "a b'$(touch x);\""
    (home / odd).symlink_to(os.path.realpath(sys.executable))
    with closing(Login(SavedHost(name="m1", python=str(home / odd)))) as login:
        facts = opened(login, f"~/{odd}.d")
        directory = Path(facts["directory"])
        directory.mkdir(parents=True)
        login.call("store_keys", text="the secret")
    assert (directory.parent, facts["ip"], facts["started"]) == (home / f"{odd}.d", "127.0.0.5", None)
    assert (directory / "keys/keys.json").stat().st_mode & 0o077 == 0
    assert "secret" not in (home / "ssh-arguments").read_text()
    assert not (home / "x").exists()


def test_a_host_without_our_python_is_told_which_it_needs() -> None:
    with closing(Login(SavedHost(name="m1", python="false"))) as login:  # noqa: SIM117
        with pytest.raises(NoPython, match=f"no Python {PYTHON}.*--python") as caught:
            opened(login)
    assert (caught.value.platform["machine"], caught.value.facts["home"]) == (
        this_platform()["machine"],
        os.environ["HOME"],
    )
    assert sys.platform != "linux" or caught.value.platform == this_platform()


@pytest.mark.parametrize("flaw", ["sys.version_info = (3, 8, 20)", "sys.modules['json'] = None"])
def test_a_python_that_cannot_run_the_agent_counts_as_none(
    home: Path, monkeypatch: pytest.MonkeyPatch, flaw: str
) -> None:
    check = f'"{os.path.realpath(sys.executable)}" -ISc "import sys; {flaw}; $2"'
    (home / "flawed").write_text(f'#!/bin/sh\ntest "$1" = -ISc && exec {check}\n')
    (home / "flawed").chmod(0o755)
    monkeypatch.setattr(login_module, "_PYTHONS", "$HOME/flawed")
    with closing(Login(SavedHost(name="m1"), is_any_version=True)) as login, pytest.raises(NoPython):
        opened(login)


def marking_python(mark: Path) -> str:
    return f'#!/bin/sh\n: >"{mark}"\nexec "{os.path.realpath(sys.executable)}" "$@"\n'


@pytest.mark.slow
def test_a_python_in_an_environment_of_conda_is_found(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("python3", f"python{PYTHON}"):
        (home / name).symlink_to("/bin/false")
    python = home / f"miniconda3/envs/old/bin/python{PYTHON}"
    python.parent.mkdir(parents=True)
    python.write_text(marking_python(home / "used"))
    python.chmod(0o755)
    monkeypatch.setattr(
        "p2p.extensions.hosts.login._PYTHONS", login_module._PYTHONS.replace(" /", f" {home}/")
    )
    with closing(Login(SavedHost(name="m1"))) as login:
        opened(login)
    assert (home / "used").exists()


@pytest.mark.slow
@pytest.mark.parametrize("runs", [True, False])
def test_a_python_that_was_sent_is_kept_only_if_it_runs(home: Path, runs: bool) -> None:
    text = marking_python(home / "used") if runs else "#!/bin/sh\necho no libssl >&2; exit 127"
    with tarfile.open(home / "python.tgz", "w:gz") as archive:
        entry = tarfile.TarInfo("bin/python3")
        entry.mode, entry.size = 0o755, len(text)
        archive.addfile(entry, io.BytesIO(text.encode()))
    host = SavedHost(name="m1", directory=str(home / "a b'$(touch x)"))
    assert send_python(host, home / "python.tgz") == ("" if runs else "no libssl")
    if runs:
        (home / "used").unlink()
        with closing(Login(host)) as login:
            login.call("open", directory=host.directory, parent="", cluster="", ring="")
            login.call("delete")
    assert ((home / "used").exists(), Path(host.directory).exists()) == (runs, False)


@pytest.mark.slow
def test_localhost_needs_no_ssh(home: Path) -> None:
    with closing(Login(SavedHost(name="localhost"))) as login:
        assert opened(login)["ip"] == "127.0.0.1"
    assert not (home / "ssh-arguments").exists()


def test_a_peer_runs_only_while_it_holds_its_lock(home: Path) -> None:
    with closing(Login(SavedHost(name="m1", python=sys.executable))) as login:
        directory = Path(opened(login)["directory"])
        (directory / "data").mkdir(parents=True)
        (directory / "data/lock").write_text(f"{os.getpid()}\n")
        (directory / "started.json").write_text(json.dumps({"digest": "d"}))
        (directory / "mine.txt").touch()
        with (directory / "data/lock").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            assert opened(login)["started"] == {"digest": "d"}
        assert login.call("stop") is False  # the process id is stale, and is not signalled
        login.call("delete")
    assert [path.name for path in directory.iterdir()] == ["mine.txt"]


def test_a_failed_login_is_told_in_the_words_of_ssh() -> None:
    with closing(Login(SavedHost(name="gone"))) as login, pytest.raises(HostFailed, match="No route to host"):
        opened(login)


def test_a_tunnel_serves_only_its_ring_and_says_why_it_failed() -> None:
    tunnel.choose("gone", "one ring")
    try:
        assert not tunnel.route_of("another ring").is_tunnelled
        with pytest.raises(NoPeerReached, match=r"no tunnel through gone: .*No route to host"):
            tunnel.route_of("one ring").prepare("127.0.0.1:1")
    finally:
        tunnel.release("one ring")


def test_a_login_never_becomes_the_users_shared_connection(home: Path) -> None:
    with closing(Login(SavedHost(name="m1", python=sys.executable))) as login:
        opened(login)
    assert "-oControlMaster=no" in (home / "ssh-arguments").read_text().split()


@pytest.mark.slow
@pytest.mark.parametrize("do_workers_die", [False, True])
def test_the_proof_makes_a_call_in_a_worker(home: Path, do_workers_die: bool) -> None:
    python = home / "peer/env-d/bin/python"
    python.parent.mkdir(parents=True)
    (home / "sitecustomize.py").write_text(
        "import os, sys\nif any('mapreduce.tasks' in word for word in sys.orig_argv):\n    os._exit(9)\n"
    )
    spoiler = f'PYTHONPATH="{home}"' if do_workers_die else ""
    python.write_text(f'#!/bin/sh\nshift\n{spoiler} exec "{sys.executable}" "$@"\n')
    python.chmod(0o755)
    with closing(Login(SavedHost(name="m1", python=sys.executable))) as login:
        login.call("open", directory=str(home / "peer"), parent="", cluster="", ring="")
        with pytest.raises(HostFailed, match="a call does not run") if do_workers_die else nullcontext():
            assert login.call("prove", digest="d")
    assert [path.name for path in (home / "peer").iterdir()] == ["env-d"]


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_a_peer_is_stopped_although_its_disk_is_gone_and_no_other_process_is(tmp_path: Path) -> None:
    def started(command: str, folder: str) -> subprocess.Popen[bytes]:
        words = ["p2p.cli", command, f"--data={tmp_path / folder}/data"]
        process = subprocess.Popen(
            ["sh", "-c", "echo; read line", *words], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        assert process.stdout.readline()
        return process

    with started("peer", "gone") as ours, started("peer", "other") as other, started("du", "gone") as tool:
        assert Agent(io.BytesIO(), tmp_path / "gone").stop()
        assert (ours.wait(), other.poll(), tool.poll()) == (-signal.SIGTERM, None, None)
