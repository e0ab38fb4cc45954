"""Command lines for the system's `ssh`, so that `~/.ssh/config`, agents and jump hosts apply.

An option on the command line beats the user's configuration. So `settings_of` first asks ssh what the user
has set, and a login gets our timeouts only where there are none.

ssh passes no option on to the ssh that it starts for a jump host, not even `BatchMode`. So we log in to jump
hosts ourselves (`p2p.transport.forwarder`), and `through` leads later logins over that connection.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from p2p.errors import BadAddress, BadConfig

# ssh passes host and user to a shell in ProxyCommand, ProxyJump and Match exec, and older ones do not check
# them. So only characters that mean nothing to a shell are allowed, and no part may look like an option.
_HOST = re.compile(r"(ssh://)?(\w[\w.+-]*@){0,2}[\w:][\w.:+-]*", re.ASCII)
# The ProxyCommand that means the same as ProxyJump.
_JUMP_COMMAND = re.compile(r"ssh (?:-q )?(?:-W %h:%p (?:-q )?(\S+)|(\S+) -W %h:%p)")
MAX_HOST_CHARS = 255
CONNECT_TIMEOUT_S = 10
LOCAL_LIMIT_S = 10.0  # for an ssh that opens no connection
# Our logins need none of these, and the hosts should not get the user's agent or display for nothing.
_OWN_LOGIN = ("-oRemoteCommand=none", "-oForwardAgent=no", "-oForwardX11=no")
_NO_FORWARDING = "Session open refused by peer"


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """What the user's configuration says about one host.

    Attributes:
        jumps: These jump hosts lead to the host, in the order in which ssh passes them.
        has_proxy: Some other program makes the connection, and may ask questions of its own.
        connect_timeout_s: It is the user's `ConnectTimeout`, or 0 if that is not set.
        has_keepalive: The user has set `ServerAliveInterval`.
        master_path: The user's shared connection has this socket. It is "" if connections are not shared.
        keeps_master: A login becomes that shared connection, which stays open after the login's end.
    """

    jumps: tuple[str, ...] = ()
    has_proxy: bool = False
    connect_timeout_s: int = 0
    has_keepalive: bool = False
    master_path: str = ""
    keeps_master: bool = False
    port: int = 22

    def timeouts(self, *, is_attended: bool) -> list[str]:
        """Return our timeouts for those that the user has not set."""
        options = []
        proxy_may_ask = is_attended and self.has_proxy  # the timeout would run while the person types
        if not self.connect_timeout_s and not proxy_may_ask:
            options.append(f"-oConnectTimeout={CONNECT_TIMEOUT_S}")
        if not self.has_keepalive:
            # The product also limits the server's silence during a login, as while a phone is asked.
            options += ["-oServerAliveInterval=5", f"-oServerAliveCountMax={12 if is_attended else 4}"]
        return options


def check_host(host: str) -> str:
    """Validate an SSH destination and return it.

    Raises:
        BadAddress: it has characters that ssh or a shell would interpret.
    """
    if len(host) > MAX_HOST_CHARS or not _HOST.fullmatch(host):
        raise BadAddress(
            f"{host!r} is not an SSH host: write HOST, USER@HOST, ssh://USER@HOST:PORT"
            " or a name from ~/.ssh/config"
        )
    return host


def ssh_command(host: str, *options: str, is_users_own: bool = False) -> list[str]:
    """Return the words that log in to a host; a remote command may be appended.

    The first value of an option counts. With `is_users_own`, the login forwards what the user's own would.

    Raises:
        BadAddress: see `check_host`.
        BadConfig: ssh is not installed.
    """
    check_host(host)
    return [_program(), "-T", *options, *(() if is_users_own else _OWN_LOGIN), "--", host]


def settings_of(host: str, jumps: Sequence[str] = ()) -> Settings:
    """Ask ssh about a host. `jumps` replace the configured ones. A login reports a faulty configuration.

    Raises: as `ssh_command`.
    """
    listing = _output_of(ssh_command(host, "-G", *jump_option(jumps))) or ""
    values = {name: value for name, _, value in (line.partition(" ") for line in listing.splitlines())}
    values = {name: value for name, value in values.items() if value not in ("none", "no", "false", "0")}
    route = tuple(map(_jump_host, jumps)) or _configured_jumps(values)
    return Settings(
        jumps=route,
        has_proxy=not route and ("proxyjump" in values or "proxycommand" in values),
        connect_timeout_s=int(values.get("connecttimeout", 0)),
        has_keepalive="serveraliveinterval" in values,
        master_path=values.get("controlpath", ""),
        keeps_master={"controlpath", "controlmaster", "controlpersist"} <= values.keys(),
        port=int(values.get("port", 22)),
    )


def jump_option(jumps: Sequence[str]) -> list[str]:
    """Return the option with which ssh passes these jump hosts by itself."""
    return [f"-J{','.join(map(check_host, jumps))}"] if jumps else []


def is_master_open(path: str) -> bool:
    """Whether a shared connection answers at this socket."""
    return os.path.exists(path) and _output_of([*_client_of(path), "-Ocheck", "master"]) is not None


def through(master_path: str) -> str:
    """Return the option that reaches a host only over the open connection to its jump host."""
    proxy = shlex.join([*_client_of(master_path), "-oProxyCommand=false"]).replace("%", "%%")
    return f"-oProxyCommand={proxy} -W '[%h]:%p' master"


def path_option(name: str, path: Path) -> str:
    """Return an option that names a file. ssh would split the path at spaces, and expand `%`."""
    escaped = str(path).replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return f'-o{name}="{escaped}"'


def last_words(stderr: bytes) -> str:
    """Return the last lines that a program wrote, as one line."""
    text = stderr.decode(errors="replace")
    if _NO_FORWARDING in text:  # of the ssh of `through`, which does not learn the reason
        return "its jump host cannot connect to it, or does not allow forwarding"
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    return " ".join(lines[-3:])[-500:]


def _program() -> str:
    program = shutil.which("ssh")
    if program is None:
        raise BadConfig("the command 'ssh' is missing: install OpenSSH's client")
    return program


def _client_of(master_path: str) -> list[str]:
    return [_program(), f"-F{os.devnull}", f"-S{master_path.replace('%', '%%')}"]


def _output_of(command: Sequence[str]) -> str | None:
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=LOCAL_LIMIT_S, check=True
        )
    except subprocess.SubprocessError:
        return None
    return os.fsdecode(done.stdout)


def _configured_jumps(values: dict[str, str]) -> tuple[str, ...]:
    """Return none if one of them has a form that only ssh understands."""
    written = values["proxyjump"].split(",") if "proxyjump" in values else []
    if command := _JUMP_COMMAND.fullmatch(values.get("proxycommand", "")):
        written = [command[1] or command[2]]
    jumps = tuple(map(_jump_host, written))
    return jumps if all(map(_HOST.fullmatch, jumps)) else ()


def _jump_host(written: str) -> str:
    """Turn `[USER@]HOST[:PORT]`, where ssh puts a numeric host in brackets, into a destination."""
    plain = re.sub(r"\[([\d.]+)\]", r"\1", written)
    return f"ssh://{plain}" if re.fullmatch(r"[^:]+:\d+", plain) else plain
