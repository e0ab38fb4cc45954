"""What `up` says about a host on which calls cannot use this machine's absolute paths."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress

from mapreduce.errors import UsageError
from mapreduce.system.plain_text import plain, some_of
from mapreduce.system.sharing.outside import is_system_folder
from mapreduce.system.sharing.paths import configured_paths
from mapreduce.system.sharing.readonly_paths import configured_readonly, with_readonly
from p2p.extensions.hosts.fleet import Host
from p2p.extensions.hosts.login import is_local


def report_paths(host: Host, warn: Callable[[str], None]) -> None:
    """Name the command that would let a host show the project and what its settings share. Run nothing."""
    if is_local(host.saved):
        return
    blocked, remedy = host.call("blocked_paths", digest=host.digest, inodes=_likely_places())
    if blocked:
        advice = (
            f"; to allow it, run there: {remedy}"
            if remedy
            else " (docs/reference/share-rules.md#absolute-paths)"
        )
        finding = f"it forbids mounts, so calls there cannot take paths in {some_of(blocked)} as text"
        warn(plain(f"warning: {host.saved.name}: {finding}, only as a Path or a relative path{advice}"))


def _likely_places() -> dict[str, int]:
    """Return each with its inode, by which a host knows a folder that both machines mount."""
    places = []
    with suppress(OSError, UsageError):  # the command that shares them reports that
        home = os.path.realpath(os.path.expanduser("~"))
        is_project = os.getcwd() != home and not is_system_folder(os.getcwd())
        places = [os.getcwd() if is_project else os.path.join(home, "PROJECT")]
        shared = with_readonly(configured_paths(), configured_readonly())
        places += [shared.location(place) for place in shared.places if place != shared.project_name]
    return {place: os.stat(place).st_ino if os.path.exists(place) else 0 for place in places}
