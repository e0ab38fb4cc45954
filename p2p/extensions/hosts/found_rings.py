"""Finds the rings that a user has on a host. It is sent with the agent: standard library only.

A peer's directory is at `STATE/ringreduce/CLUSTER/peer-HOSTNAME-RING`. One that `--remote-dir` has put
elsewhere has a symbolic link there, with `.link` after its name.
"""

from __future__ import annotations

import contextlib
import os
import re
import socket
from pathlib import Path

COPY_FILE = "hosts.json"  # see `p2p.extensions.hosts.taking_up`
MAX_RINGS = 64


def peer_directory(parent: str, cluster: str, ring: str, *, home: str, state: str, hostname: str) -> str:
    """Return a new peer's directory; `state` is the host's `XDG_STATE_HOME`."""
    default = Path(state if state.startswith("/") else ".local/state", "ringreduce", cluster)
    # Hosts may share their home, and rings may share a host.
    name = re.sub(r"[^\w.-]", "_", f"peer-{hostname}-{ring}")
    return str(Path(home, re.sub(r"^~(/+|$)", "", parent) if parent else default, name))


def directory_here(parent: str, cluster: str, ring: str) -> Path:
    """Return `peer_directory` for this host and user."""
    state = os.environ.get("XDG_STATE_HOME", "")
    facts = {"home": str(Path.home()), "state": state, "hostname": socket.gethostname()}
    return Path(peer_directory(os.path.expanduser(parent), cluster, ring, **facts))


def directories(parent: str) -> list[Path]:
    """Return those of this host's peers, in all clusters and below `parent`."""
    default = directory_here("", "any", "")
    pattern = default.name + "[0-9a-f]" * 8
    found = list(default.parent.parent.glob(f"*/{pattern}"))
    found += [Path(os.readlink(link)) for link in _links(pattern)]
    if parent:
        found += directory_here(parent, "", "").parent.glob(pattern)
    return sorted(filter(_holds_own_keys, set(found)))[:MAX_RINGS]


def link(directory: Path, cluster: str) -> None:
    """Let `directories` find a directory. A full or read-only home is why some are elsewhere."""
    place = directory_here("", cluster, "").with_name(directory.name)
    if place != directory:
        with contextlib.suppress(OSError):
            place.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            unlink(directory)
            Path(f"{place}.link").symlink_to(directory)


def unlink(directory: Path) -> None:
    """Undo `link`."""
    for one in _links(directory.name):
        one.unlink()


def pid_by_command(directory: Path) -> int:
    """Return the id of this user's process that was started as a directory's peer; 0 if Linux lists none."""
    data = os.fsencode(f"--data={directory / 'data'}")
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has just ended
            if process.stat().st_uid == os.getuid():
                command = (process / "cmdline").read_bytes()
                if b"\0p2p.cli\0peer\0" in command and data in command.split(b"\0"):
                    return int(process.name)
    return 0


def text_of(path: Path) -> str:
    """Return a file's content; "" if it cannot be read."""
    with contextlib.suppress(OSError, UnicodeError):
        return path.read_text("utf-8")
    return ""


def _holds_own_keys(directory: Path) -> bool:
    """Other users may write to a `--remote-dir`, and their keys would let them run jobs as this user."""
    with contextlib.suppress(OSError):
        return {path.lstat().st_uid for path in (directory, directory / "keys/keys.json")} == {os.getuid()}
    return False


def _links(pattern: str) -> list[Path]:
    clusters = directory_here("", "any", "").parent.parent
    return [
        path for path in clusters.glob("*/peer-*.link") if path.is_symlink() and path.match(f"{pattern}.link")
    ]
