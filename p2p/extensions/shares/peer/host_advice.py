"""Whether a host lets workers mount, and the one command with which its administrator can help if not.

Run as a program, it reads the client's absolute paths with their inodes, and prints those that cannot work
here, and that command. Both are JSON.

This module starts a process, and looks at the host's folders and settings.
"""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from collections.abc import Iterable
from functools import cache

from mapreduce.system.optional_files import cache_directory, read_in
from mapreduce.system.sharing import mounting
from mapreduce.system.sharing.worker_files import leads_into_share
from p2p.extensions.shares.peer.host_links import topmost_missing

TRIAL_LIMIT_S = 30.0
# The settings that forbid user namespaces: their name, the value that does, and one that does not.
_SETTINGS = (
    ("kernel.apparmor_restrict_unprivileged_userns", "1", "0"),
    ("kernel.unprivileged_userns_clone", "0", "1"),
    ("user.max_user_namespaces", "0", "15000"),
)


@cache
def mount_obstacle() -> str:
    """Say why this host's workers cannot mount; "" if they can, or if only their own trial will tell."""
    try:
        trial = subprocess.run(
            [sys.executable, "-I", "-S", mounting.__file__],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=TRIAL_LIMIT_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return os.fsdecode(trial.stdout)


def remedy_for(places: Iterable[str]) -> str:
    """Return a command after which all these absolute paths can be shown; "" if none is known."""
    folders: set[str] = set()
    links: set[str] = set()
    for place in filter(_is_blocked, places):
        real = os.path.realpath(place)
        top = topmost_missing(real)
        if top is None:  # it is the host's own
            return _command_for_mounts()
        (links if top == real else folders).add(top)
    commands = [["install", "-d", "-o", str(os.geteuid()), *sorted(folders)]] if folders else []
    # A link can be only in a folder of this user. So root's link leads to one, where the peer adds its own.
    commands += [["ln", "-s", os.path.join(cache_directory(), "places") + top, top] for top in sorted(links)]
    if len(commands) > 1:
        commands = [["sh", "-c", " && ".join(map(shlex.join, commands))]]
    return shlex.join(["sudo", *commands[0]]) if commands else ""


def _is_blocked(place: str) -> bool:
    """Whether no link can lead from a path into a working folder, even when no other share is open."""
    if leads_into_share(place):
        return False
    top = topmost_missing(os.path.realpath(place))
    return top is None or not os.access(os.path.dirname(top), os.W_OK)


def _command_for_mounts() -> str:
    for name, forbidding, allowing in _SETTINGS:
        if os.geteuid() != 0 and read_in("/proc/sys", name.replace(".", os.sep)).strip() == forbidding:
            return f"sudo sysctl -w {name}={allowing}"
    return ""


def _main() -> None:
    inodes = json.load(sys.stdin) if mount_obstacle() else {}
    others = [
        path for path, inode in inodes.items() if not os.path.exists(path) or os.stat(path).st_ino != inode
    ]
    blocked = list(filter(_is_blocked, others))
    print(json.dumps([blocked, remedy_for(blocked)]))


if __name__ == "__main__":
    _main()
