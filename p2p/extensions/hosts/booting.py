"""Has a peer start with its host. It is sent with the agent: standard library only.

A script is written to `~/.config/ringreduce/`. The unit or cron line only names that file, so no text of the
user's meets their syntax. Both retry a peer that fails, as before the network is up. Hosts may share their
home, so the unit and the script act only on the host that they were written for.
"""

from __future__ import annotations

import hashlib
import re
import shlex
import socket
from pathlib import Path

from p2p.extensions.hosts.programs import Failure, peer_variables, run

_AT_BOOT = r"(?i)\w*PATH|LANG|LC_\w+|SSL_CERT_FILE|CUDA_\w+|\w+_proxy"  # the variables to carry over
# tools/deploy/ringreduce.service gives the reasons for these settings.
_UNIT = """[Unit]
ConditionHost=|{host}
ConditionHost=|{host}.*
[Service]
ExecStart=/bin/sh %h/{script}
Restart=on-failure
RestartSec=10
KillMode=mixed
TimeoutStopSec=30
OOMPolicy=continue
[Install]
WantedBy=default.target
"""
_CRON_LINE = '@reboot s="$HOME/{script}"; while test -e "$s" && ! /bin/sh "$s"; do sleep 10; done\n'


def start_at_boot(directory: Path, command: list[str]) -> str:
    """Have the peer of a directory start with its host, and return by what."""
    name, script, unit = _files(directory)
    variables = [f"{k}={v}" for k, v in peer_variables().items() if re.fullmatch(_AT_BOOT, k)]
    host = socket.gethostname().partition(".")[0]  # the domain may change with the network
    lines = [
        "host=$(command -p uname -n)",
        'test "${host%%.*}" = ' + shlex.quote(host),
        shlex.join(["export", *variables]),
        shlex.join(["cd", str(directory)]),
        shlex.join(["exec", *command]),
    ]
    had_script = script.exists()
    script.parent.mkdir(parents=True, exist_ok=True)
    script.touch(0o600)  # a proxy's address may hold a password
    script.write_text(" &&\n".join(lines) + " >>peer.log 2>&1\n")
    relative = script.relative_to(Path.home())
    # Without lingering, a user's services wait for a login.
    may_be_unit = unit.exists() or not had_script
    if may_be_unit and not run("loginctl", "--no-ask-password", "enable-linger")[0]:
        unit.parent.mkdir(parents=True, exist_ok=True)
        host_pattern = re.sub(r"[^\w-]", "?", host)
        unit.write_text(_UNIT.format(script=relative, host=host_pattern))
        if not run("systemctl", "--user", "enable", unit.name)[0]:
            return "a user service"
        unit.unlink()
    try:
        _set_cron_line(name, _CRON_LINE.format(script=relative))
    except Failure as error:
        script.unlink()
        raise Failure(f"its peer runs, but cannot start at boot: no user service, and {error}") from None
    return "cron"


def never_start_at_boot(directory: Path) -> None:
    """Undo `start_at_boot`, if it was called."""
    name, script, unit = _files(directory)
    if unit.exists():
        run("systemctl", "--user", "disable", unit.name)
        unit.unlink()
    elif script.exists():
        _set_cron_line(name, "")
    script.unlink(missing_ok=True)


def starts_at_boot(directory: Path) -> bool:
    """Whether `start_at_boot` is in force."""
    _, script, _ = _files(directory)
    return script.exists()


def _files(directory: Path) -> tuple[str, Path, Path]:
    name = f"ringreduce-{hashlib.sha256(bytes(directory)).hexdigest()[:12]}"
    config = Path.home() / ".config"
    return name, config / f"ringreduce/{name}.sh", config / f"systemd/user/{name}.service"


def _set_cron_line(name: str, line: str) -> None:
    """Replace the line that holds a name. A crontab that cannot be read is never written."""
    code, table, problem = run("crontab", "-l")
    if not code or (code == 1 and re.search("no crontab|No such file", problem)):
        others = b"".join(one + b"\n" for one in table.splitlines() if name.encode() not in one)
        code, _, problem = run("crontab", "-", text=others + line.encode())
    if code:
        raise Failure(f"crontab fails: {problem}")
