"""Tells whether a file is open for writing.

Theory
------
Linux refuses a read lease on a file that any process has open or mapped for writing; see fcntl(2). Only the
file's owner may ask. A granted lease is always the truth. A refusal need not be: NFS and SMB also refuse
whenever the server has not delegated the file. So a refusal counts only on a file system that is not one of
these, and that has granted a lease on a fresh, closed file. This is tried once for each device.

Without a lease, as on macOS, only this process's own descriptors are known.

Shell: opens files, and creates one for a moment.
"""

from __future__ import annotations

import errno
import fcntl
import os
import signal
import sys
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import suppress

from mapreduce.system.changes.locks import descriptors_of, keeping_locks_of_all, open_inodes
from mapreduce.system.mount_table import mount_of

_NEED_DELEGATION = ("nfs", "cifs", "smb")

_refusals_count: dict[int, bool] = {}  # by device


def is_open_for_writing(
    path: str | os.PathLike[str], *, on_opened: Callable[[], None] = lambda: None
) -> bool | None:
    """Return whether any process has the file open or mapped for writing, or None if that is unknown.

    Asking may open the file, and then calls `on_opened`. The answer covers every process that has opened the
    file before that call. This process keeps its locks.
    """
    path = os.fspath(path)
    answer: bool | None = None
    with suppress(OSError):
        if _has_leases(os.stat(path).st_dev):
            answer = keeping_locks_of_all(_ask_for_lease, [path], on_step=lambda _: on_opened())
    if answer is None and any(map(_is_writable, descriptors_of(path))):
        return True
    return answer


def quick_answers(
    files: Mapping[str, tuple[int, int]], on_opened: Callable[[], None]
) -> dict[str, bool | None]:
    """Return `is_open_for_writing` of those regular files for which it is simply False or None.

    Args:
        files: It maps each path to its device and inode. Pass only a few dozen, since all are opened
            together.
        on_opened: It is called once, as in `is_open_for_writing`.
    """
    own = open_inodes()
    others = {path: inode for path, inode in files.items() if inode not in own}
    answers: dict[str, bool | None] = dict.fromkeys(others)
    with_leases = set(filter(_has_leases, {device for device, _ in others.values()}))
    paths = [path for path, (device, _) in others.items() if device in with_leases]
    if not paths:
        return answers
    try:
        found = keeping_locks_of_all(
            _ask_for_leases, paths, on_step=lambda _: on_opened(), inodes=others.values()
        )
    except OSError:
        return {}
    answers.update(zip(paths, found, strict=True))
    return {path: answer for path, answer in answers.items() if not answer}


def has_no_writer(descriptor: int) -> bool:
    """Return whether surely no process has a file open or mapped for writing, which is open here to read."""
    try:
        return _is_lease_granted(descriptor)
    except OSError:
        return False


def _has_leases(device: int) -> bool:
    return sys.platform == "linux" and not mount_of(device).kind.startswith(_NEED_DELEGATION)


def _ask_for_leases(paths: Sequence[str]) -> Generator[None, None, list[bool | None]]:
    """True stands for every doubt."""
    answers: list[bool | None] = [True] * len(paths)
    descriptors = {}
    try:
        for number, path in enumerate(paths):
            try:
                descriptors[number] = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
            except OSError:
                continue
        yield
        for number, descriptor in descriptors.items():
            try:
                answers[number] = not _is_lease_granted(descriptor)
            except OSError:
                answers[number] = None
    finally:
        for descriptor in descriptors.values():
            os.close(descriptor)
    return answers


def _is_writable(descriptor: int) -> bool:
    try:
        return fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE != os.O_RDONLY
    except OSError:  # closed meanwhile
        return False


def _ask_for_lease(paths: Sequence[str]) -> Generator[None, None, bool | None]:
    (path,) = paths
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    try:
        yield
        device = os.fstat(descriptor).st_dev
        if _is_lease_granted(descriptor):
            return False
    finally:
        os.close(descriptor)
    if device not in _refusals_count:
        folder = os.path.dirname(os.path.realpath(path))
        try:
            _refusals_count[device] = _grants_lease_in(folder)
        except OSError:  # nothing can be created here, and the file system is not known to refuse falsely
            return True
    return True if _refusals_count[device] else None


def _grants_lease_in(folder: str) -> bool:
    path = os.path.join(folder, f".ringreduce-lease-{os.urandom(8).hex()}")
    descriptor = os.open(path, os.O_RDONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        os.unlink(path)
        return _is_lease_granted(descriptor)
    finally:
        os.close(descriptor)


def _is_lease_granted(descriptor: int) -> bool:
    """Raises `OSError` if this user or this file system has no leases."""
    if sys.platform != "linux":
        raise OSError(errno.ENOSYS, "only Linux has leases")
    # A writer that arrives during the lease signals us. SIGIO would end the process; SIGURG is ignored.
    fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG)
    try:
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_RDLCK)
    except BlockingIOError:
        return False
    fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_UNLCK)  # a fork may have copied the descriptor
    return True
