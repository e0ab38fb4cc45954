"""One login to a host, with `p2p.extensions.hosts.agent` at its other end.

The remote command only finds a Python of our minor version. Everything else, keys included, travels on
standard input, so it appears in no process list and no shell interprets it. A host without such a Python
describes itself instead, and `send_python` unpacks one there.

A login goes over this process's connection to its jump host, if it has one, and over the user's own shared
connection if that is open. It never becomes that connection: the user's later logins would get our options.

`localhost` is this machine. Its commands run without ssh, in an environment as bare as that of a login.
"""

from __future__ import annotations

import contextlib
import importlib.util
import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from mapreduce.packing.user_code.versions import PYTHON, Platform
from p2p.errors import PeerError
from p2p.extensions.hosts import agent, authorized_keys, booting, found_rings, programs
from p2p.transport import person
from p2p.transport.forwarder import gateway_to
from p2p.transport.saved_ring import SavedHost
from p2p.transport.slow_logins import SlowLogin
from p2p.transport.ssh import is_master_open, last_words, settings_of, ssh_command, through

ANSWER_LIMIT_S = 180.0  # above the agent's own limits
MIN_UPLOAD_BYTES_PER_S = 20_000
LOCALHOST = "localhost"
_NO_PYTHON = 97  # the exit code of the remote command
_CONDA_PLACES = (
    "$HOME/*conda* $HOME/*forge* $HOME/*mamba $HOME/.conda $HOME/.local/share/mamba /opt/*conda* /opt/*forge*"
)
# A login without a terminal often lacks the PATH of version managers.
_PYTHONS = (
    "python{0} python3 $HOME/.local/bin/python{0} /usr/local/bin/python{0} /opt/homebrew/bin/python{0}"
    " $HOME/.local/share/uv/python/cpython-{0}.*/bin/python3 $HOME/.pyenv/versions/{0}.*/bin/python3"
    + "".join(f" {place}/bin/python{{0}} {place}/envs/*/bin/python{{0}}" for place in _CONDA_PLACES.split())
)
_SENT_PYTHONS = '"${XDG_STATE_HOME:-$HOME/.local/state}"/ringreduce/*/peer-*/python-[0-9]*/bin/python3'
_FACTS = {
    "system": "$(uname -s)",
    "machine": "$(uname -m)",
    "version": "$(getconf GNU_LIBC_VERSION || sw_vers -productVersion)",
    "bits": "$(getconf LONG_BIT)",
    "hostname": "$(uname -n)",
    "home": "$HOME",
    "state": "$XDG_STATE_HOME",
}
# The parts of the standard library that need shared libraries, and that jobs can expect.
_NATIVE_MODULES = ("zlib", "_bz2", "_lzma", "_ssl", "_hashlib", "_ctypes", "_sqlite3", "_decimal", "pyexpat")
_LOGIN_VARIABLES = ("HOME", "USER", "LOGNAME", "SHELL", "PATH", "LANG", "LC_ALL", "TMPDIR", "XDG_STATE_HOME")


class HostFailed(PeerError):
    """A host cannot be reached, or cannot do what it was asked."""


class NeedsPerson(HostFailed):
    """A host has refused an unattended login, and might accept an attended one."""


class NoPython(HostFailed):
    """A host has no Python that will do.

    Attributes:
        facts: The host's shell has reported these values, under the keys of `_FACTS`.
    """

    def __init__(self, text: str, facts: dict[str, str]) -> None:
        super().__init__(text)
        self.facts = dict.fromkeys(_FACTS, "") | facts

    @property
    def platform(self) -> Platform:
        """The host's platform, as `agent.this_platform` would describe it."""
        libc, _, version = self.facts["version"].rpartition(" ")
        system = self.facts["system"].lower()
        machine = self.facts["machine"]
        return {"system": system, "machine": machine, "libc": libc, "version": version}


@dataclass(frozen=True, slots=True, kw_only=True)
class Approach:
    """How a login goes; see `p2p.transport.person`. A person may always be asked for its jump hosts.

    Attributes:
        is_attended: The user may also be asked about the host itself: for a password, or whether to trust it.
        is_cancelled: It tells whether the command has stopped waiting for the login.
    """

    is_attended: bool = False
    is_cancelled: Callable[[], bool] = bool

    def turn(self) -> contextlib.AbstractContextManager[None]:
        """Return what an ssh must hold until it has logged in."""
        return person.turn() if self.is_attended else contextlib.nullcontext()


UNATTENDED = Approach()


def is_local(host: SavedHost) -> bool:
    """Whether a host is this machine. Behind a jump host, `localhost` is that one."""
    return host.name == LOCALHOST and not host.jump


def _agent_source() -> bytes:
    """Return a program that holds the agent, and the modules of ours that it imports."""
    lines = ["import sys, types"]
    for module in (programs, authorized_keys, booting, found_rings):  # each before those that import it
        lines.append(f"module = sys.modules[{module.__name__!r}] = types.ModuleType({module.__name__!r})")
        lines.append(f"exec({Path(str(module.__file__)).read_bytes()!r}, vars(module))")
    lines.append(f"exec({Path(agent.__file__).read_bytes()!r})")
    return "\n".join(lines).encode()


def _finding_script(host: SavedHost, source_bytes: int, is_any_version: bool) -> list[str]:
    """Return the script that starts the agent, and its arguments."""
    wanted = (
        "sys.version_info < (3, 9)"
        if is_any_version
        else f"sys.version_info[:2] not in [{sys.version_info[:2]}]"
    )
    if not is_any_version and not host.python:  # our compiled packages do not load in a free-threaded one
        wanted += f" or chr({ord('t')}) in sys.abiflags"
    version = "*" if is_any_version else PYTHON
    modules = "sys, json" if is_any_version else "sys, venv"  # a minimal installation lacks them
    searched = f'"$d"/python-{version}/bin/python3 {_PYTHONS.format(PYTHON)}'
    if is_any_version:
        searched += f" {_SENT_PYTHONS}"
    facts = "".join(f' echo "{agent.MARK} {name} {text}";' for name, text in _FACTS.items())
    script = (
        f'd=$1; shift; for p in "$@" {"" if host.python and not is_any_version else searched}; do'
        f' "$p" -ISc "import {modules}; sys.exit({wanted})" </dev/null 2>/dev/null &&'
        f' exec "$p" -Ic "import sys; exec(sys.stdin.buffer.read({source_bytes}))";'
        f' done; "${{1:-python3}}" -V >&2; exec 2>/dev/null; echo;{facts} exit {_NO_PYTHON}'
    )
    named = host.python.removeprefix("~/") or (os.path.realpath(sys.executable) if is_local(host) else "")
    return [script, host.directory or "/dev/null", *([named] if named else [])]


def _invocation(host: SavedHost, script: list[str], approach: Approach) -> dict[str, Any]:
    """Return the arguments of `Popen` that run a script of `sh` in the host's home directory.

    The script is one line without backslashes or `!`, which fish and csh pass on to `sh` unchanged.
    """
    words = ["sh", "-c", script[0], "sh", *script[1:]]
    if is_local(host):
        variables = {name: os.environ[name] for name in _LOGIN_VARIABLES if name in os.environ}
        variables["SSH_CONNECTION"] = "127.0.0.1 0 127.0.0.1 22"
        return {"args": words, "env": variables, "cwd": Path.home()}
    settings = settings_of(host.name, [host.jump] if host.jump else [])
    options = ["-oClearAllForwardings=yes", "-oControlMaster=no"]
    options += settings.timeouts(is_attended=approach.is_attended)
    if is_master_open(settings.master_path):  # its name may depend on the jump hosts, which ssh is not told
        options += [f"-S{settings.master_path.replace('%', '%%')}", "-oProxyCommand=false"]
    elif settings.jumps:
        options.append(through(_await_gateway(settings.jumps, approach)))
    if not approach.is_attended:
        options.append("-oBatchMode=yes")
    return {
        "args": [*ssh_command(host.name, *options), shlex.join(words)],
        "env": None if approach.is_attended else person.unattended_variables(settings),
    }


def _await_gateway(jumps: tuple[str, ...], approach: Approach) -> str:
    """Return the control socket of the connection to the last jump host."""
    gateway = gateway_to(jumps)
    while not approach.is_cancelled():
        try:
            if path := gateway.master_path(may_ask=True):
                return path
        except ConnectionError as error:
            raise HostFailed(str(error)) from None
        time.sleep(person.POLL_S)
    gateway.withdraw_question()
    raise HostFailed("interrupted")


def send_python(host: SavedHost, archive: Path, approach: Approach = UNATTENDED) -> str:
    """Unpack an archive of `pythons` in the host's directory, where later logins find it.

    Returns:
        Why it does not run there, after which it is removed; "" if it runs.

    Raises:
        HostFailed: it cannot be unpacked.
    """
    modules = ", ".join(["venv", *filter(importlib.util.find_spec, _NATIVE_MODULES)])
    # A power cut must not leave half a Python under the final name.
    script = (
        f'n=$1/python-new p=$1/python-{PYTHON}; umask 077; rm -rf "$n"; c=1;'
        f' mkdir -p "$n" && tar -xzof - -C "$n" && c={_NO_PYTHON} &&'
        f' "$n/bin/python3" -Ic "import {modules}" && c=1 && sync &&'
        ' rm -rf "$p" && mv "$n" "$p" && exit; rm -rf "$n"; rmdir "$1" 2>/dev/null; exit $c'
    )
    limit_s = ANSWER_LIMIT_S + archive.stat().st_size / MIN_UPLOAD_BYTES_PER_S
    invocation = _invocation(host, [script, host.directory], approach)
    try:
        with archive.open("rb") as file, approach.turn():
            timeout = None if approach.is_attended else limit_s
            done = subprocess.run(**invocation, stdin=file, capture_output=True, timeout=timeout, check=False)
    except subprocess.TimeoutExpired:
        raise HostFailed(f"no answer within {limit_s:.0f} s") from None
    said = last_words(done.stderr) or f"exit code {done.returncode}"
    if done.returncode not in (0, _NO_PYTHON):
        raise HostFailed(f"Python cannot be unpacked in {host.directory}: {said}")
    return said if done.returncode else ""


class Login:
    """An ssh, which starts with the first request. Call `close` at the end.

    Args:
        approach: It says whether the login is attended.
        is_any_version: Any Python that runs the agent will do, because nothing is installed.
    """

    def __init__(
        self, host: SavedHost, approach: Approach = UNATTENDED, *, is_any_version: bool = False
    ) -> None:
        self._host = host
        self._approach = approach
        self._source = _agent_source()
        self._script = _finding_script(host, len(self._source), is_any_version)
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115  # until `close`
        self._ssh: subprocess.Popen[bytes] | None = None

    def call(self, method: str, upload: Path | None = None, **arguments: Any) -> Any:
        """Call a method of the agent and return its result. The bytes of `upload` follow the request.

        Raises:
            HostFailed: the request failed or timed out, or the login has ended.
            NeedsPerson: an attended login may succeed.
            NoPython: the agent could not be started.
        """
        request = json.dumps([method, arguments]).encode() + b"\n"
        limit_s = ANSWER_LIMIT_S + (upload.stat().st_size / MIN_UPLOAD_BYTES_PER_S if upload else 0)
        if self._ssh is not None:
            return self._exchange(self._ssh, request, upload, limit_s)
        invocation = _invocation(self._host, self._script, self._approach)
        with self._approach.turn():
            if self._approach.is_cancelled():
                raise HostFailed("interrupted")
            self._ssh = subprocess.Popen(
                **invocation, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._errors
            )
            limit_s = threading.TIMEOUT_MAX if self._approach.is_attended else limit_s
            with SlowLogin(self._host.name, self._errors.fileno(), time.monotonic()).shown():
                return self._exchange(self._ssh, self._source + request, upload, limit_s)

    def _exchange(
        self, ssh: subprocess.Popen[bytes], request: bytes, upload: Path | None, limit_s: float
    ) -> Any:
        requests = ssh.stdin
        answers = ssh.stdout
        assert requests is not None
        assert answers is not None
        timer = threading.Timer(limit_s, ssh.kill)
        timer.daemon = True
        timer.start()
        try:
            with contextlib.suppress(BrokenPipeError):  # the answer, or ssh's message, says why
                requests.write(request)
                if upload is not None:
                    with upload.open("rb") as file:
                        shutil.copyfileobj(file, requests)
                requests.flush()
            facts = {}
            for line in answers:
                if line.startswith(f"{agent.MARK} ".encode()):
                    name, _, text = os.fsdecode(line[len(agent.MARK) + 1 : -1]).partition(" ")
                    facts[name] = text
                elif line.startswith(agent.MARK.encode()) and line.endswith(b"\n"):
                    answer = json.loads(line[len(agent.MARK) :])
                    if "error" in answer:
                        raise HostFailed(answer["error"])
                    return answer["result"]
            raise self._why_ended(ssh.wait(), limit_s, facts)
        finally:
            timer.cancel()

    def _why_ended(self, code: int, limit_s: float, facts: dict[str, str]) -> HostFailed:
        self._errors.seek(0)
        said = last_words(self._errors.read())
        if code == _NO_PYTHON:
            return NoPython(
                f"no Python {PYTHON}, which peers need to run this machine's jobs (found: {said}):"
                " name one with --python, or have one sent with --python ''",
                facts,
            )
        if code == -9:
            return HostFailed(f"no answer within {limit_s:.0f} s")
        if person.is_needed(said):
            return NeedsPerson(said)
        return HostFailed(said or f"ssh ended with exit code {code}")

    def interrupt(self) -> None:
        """End the login, so that a `call` in another thread returns."""
        if self._ssh is not None:
            self._ssh.terminate()

    def close(self) -> None:
        """End the login. A peer that was started goes on."""
        with contextlib.suppress(BrokenPipeError), self._errors, self._ssh or contextlib.nullcontext():
            self.interrupt()
