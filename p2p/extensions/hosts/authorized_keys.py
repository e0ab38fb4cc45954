"""Edits a ring's one line in a host's `authorized_keys`. It is sent with the agent: standard library only.

What the key may do (sshd(8), "AUTHORIZED_KEYS FILE FORMAT"; `channels.c` of OpenSSH):

===================  =========================================================================================
`restrict`           no terminal, agent, X11 or `~/.ssh/rc`; commands would still run
`command`            replaces every command and subsystem
`port-forwarding`    allows forwarding again, in both directions and for Unix sockets too
`permitopen`         connections go only to these ports, and to no Unix socket
`permitlisten`       no TCP port can be opened. The option has no value for "none", but sshd lowers the case
                     of the requested host before it compares, so a name in capitals matches nothing.
===================  =========================================================================================

No option of a key keeps it from listening on a new Unix socket; only `AllowStreamLocalForwarding` does.

sshd takes the first line that has the key, so hosts that share their home must share the line. Its comment
lists each host's ports as `OWNER=IP:PORT`, and the line goes with its last owner.

The line comes first, so that the rest stays byte for byte, also without a final newline. The file is replaced
in one step: neither a crash nor a full disk can lock the user out.
"""

from __future__ import annotations

import contextlib
import fcntl
import io
import os
import shutil
from pathlib import Path

_LIMITS = 'restrict,command="exit 1",port-forwarding,permitlisten="NONE:1"'


def set_ports(path: Path, mark: str, key: str, owner: str, ports: list[str], others: list[str]) -> bool:
    """Let a ring's key reach these ports of one host, and return whether the file has changed.

    Args:
        path: It may be a link to the file.
        mark: This word names the ring.
        key: It has the key's type and text. With "" the line keeps its key.
        owner: This word names the host.
        ports: Each has the form IP:PORT. If there are none, the host is withdrawn.
        others: The ring still has these further owners.

    Raises:
        OSError: the file cannot be changed safely, and is as it was.
    """
    path = Path(os.path.realpath(path))
    if not ports and not path.exists():
        return False
    path.parent.mkdir(mode=0o700, exist_ok=True)
    folder = os.open(path.parent, os.O_RDONLY)
    try:
        with contextlib.suppress(OSError):  # against another ring's `up`; not every file system can
            fcntl.flock(folder, fcntl.LOCK_EX)
        draft = path.with_name(f".{mark}.new")
        if draft.exists():  # of a crash
            draft.unlink()
        before = _content(path)
        rest, old_key, entries = _take_line(before, mark)
        entries = {entry for entry in entries if entry.partition("=")[0] in others}
        entries.update(f"{owner}={port}" for port in ports)
        after = _line(mark, key or old_key, sorted(entries)) + rest
        if after != before:
            _replace(path, before, after, draft)
            with contextlib.suppress(OSError):  # or a power cut could bring a removed line back
                os.fsync(folder)
        return after != before
    finally:
        os.close(folder)


def loose_paths(path: Path, home: Path) -> list[str]:
    """Return what others may write of the file and its folders up to the home; sshd then ignores the file."""
    real = Path(os.path.realpath(path))
    checked = [real, *real.parents]
    top = Path(os.path.realpath(home))
    if top in checked:
        del checked[checked.index(top) + 1 :]
    return [str(one) for one in checked if one.exists() and one.stat().st_mode & 0o022]


def _content(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return b""


def _take_line(content: bytes, mark: str) -> tuple[bytes, str, set[str]]:
    """Return the other lines, and the key and the entries of the ring's line."""
    rest = []
    key = ""
    entries: set[str] = set()
    for line in io.BytesIO(content):
        head, has_mark, tail = line.decode(errors="replace").partition(f" {mark} ")
        if has_mark and head.startswith("restrict,"):
            key = " ".join(head.split()[-2:])
            entries.update(tail.split())
        else:
            rest.append(line)
    return b"".join(rest), key, entries


def _line(mark: str, key: str, entries: list[str]) -> bytes:
    if not entries:  # a line without `permitopen` would allow every port
        return b""
    permits = "".join(f',permitopen="{entry.partition("=")[2]}"' for entry in entries)
    return f"{_LIMITS}{permits} {key} {mark} {' '.join(entries)}\n".encode()


def _replace(path: Path, before: bytes, after: bytes, draft: Path) -> None:
    old = path.stat() if path.exists() else None
    if old is not None and old.st_nlink > 1:
        raise OSError("it has hard links, which would keep the old content; make them symbolic links")
    try:
        with open(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            if old is not None:
                os.fchown(file.fileno(), old.st_uid, old.st_gid)
                shutil.copystat(path, draft)  # the mode, and on Linux the ACL and the SELinux label
            file.write(after)
            file.flush()
            os.fsync(file.fileno())
        if _content(path) != before:
            raise OSError("another program is writing to it; repeat the command")
        os.replace(draft, path)
    finally:
        draft.unlink(missing_ok=True)
