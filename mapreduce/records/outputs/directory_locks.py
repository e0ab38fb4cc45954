"""Locks that tell other jobs, also on other machines, that a directory is in use.

NFS sends the locks of files to its server, but keeps those of directories on one machine. So a lock has two
halves: the directory itself, and an empty file beside it. That cannot be inside, since the directory may
become an output.

Why it is safe
--------------
1. *A lock file has one holder.* Only its holder removes it, and whoever gets its lock checks that it still
   has its name. The file of a killed holder is removed by the next one.
2. *No living job loses its hidden directory.* It holds the lock file of each name before the directory has
   that name, and a sweep removes only what it has locked. Where files cannot be locked, nothing is swept.

Shell: makes, locks and removes files and directories.
"""

from __future__ import annotations

import errno
import fcntl
import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress

from xxhash import xxh3_128_hexdigest

LOCK = ".lock"
_LONG_BYTES = 200
_MAX_TRIED = 10


def hidden_prefix(name: str) -> str:
    """Return how the hidden names begin that belong to an output."""
    encoded = os.fsencode(name)
    if len(encoded) > _LONG_BYTES:
        name = xxh3_128_hexdigest(encoded)
    return f".{name}.ringreduce-"


class HiddenDirectory:
    """A new directory for the files of the output `name`. It is locked until `release`.

    Raises:
        OSError: it cannot be made.
    """

    def __init__(self, parent: str, name: str) -> None:
        self.path = os.path.join(parent, hidden_prefix(name) + os.urandom(4).hex())
        with ExitStack() as file_lock, ExitStack() as own_lock:
            with suppress(OSError):  # the file system has no locks
                file_lock.enter_context(lock_file(self.path + LOCK))
            os.mkdir(self.path)
            with suppress(OSError):
                own_lock.enter_context(locked(self.path))
            self._status = os.stat(self.path)
            self._file_lock = file_lock.pop_all()
            self._own_lock = own_lock.pop_all()

    def move(self, path: str) -> None:
        """Give it another hidden name, or raise `OSError`."""
        with ExitStack() as file_lock:
            with suppress(OSError):
                file_lock.enter_context(lock_file(path + LOCK))
            os.rename(self.path, path)
            self.path = path
            self._file_lock.close()
            self._file_lock = file_lock.pop_all()

    def is_at(self, place: str) -> bool:
        """Whether it has been renamed to this path."""
        with suppress(OSError):
            return os.path.samestat(self._status, os.stat(place))
        return False

    def release(self) -> None:
        """Unlock it. The caller has removed it, unless a later job is to find it."""
        self._own_lock.close()
        self._file_lock.close()


def sweep(path: str, remove: Callable[[str], object]) -> None:
    """Call `remove` with a hidden directory if its job is dead. The path may also be its lock file."""
    directory = path.removesuffix(LOCK)
    with suppress(OSError), holding(directory, fcntl.LOCK_NB):  # it is in use, or has gone
        remove(directory)


@contextmanager
def holding(directory: str, flags: int = 0) -> Iterator[None]:
    """Hold both halves of a hidden directory's lock, or raise `OSError`."""
    with lock_file(directory + LOCK, flags), locked(directory, flags):
        yield


@contextmanager
def lock_file(path: str, flags: int = 0) -> Iterator[None]:
    """Make and lock a file, and remove it at the end. With `LOCK_NB`, raise `BlockingIOError` if held."""
    holder = os.getpid()
    for _ in range(_MAX_TRIED):
        with ExitStack() as stack:
            descriptor = _opened(path)
            try:
                stack.enter_context(_flocked(descriptor, flags))
            except OSError as error:
                if error.errno in (errno.ENOLCK, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP):
                    os.unlink(path)  # no later job could remove it
                raise
            if not _has_name(descriptor, path):  # its last holder has just removed it
                continue
            try:
                yield
            finally:
                if os.getpid() == holder:
                    with suppress(OSError):
                        os.unlink(path)
            return
    raise BlockingIOError(errno.EAGAIN, "other jobs keep taking the lock", path)


@contextmanager
def locked(directory: str, flags: int = 0) -> Iterator[None]:
    """Lock a directory itself. Raise `BlockingIOError` also if another one has just taken its name."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_CLOEXEC | os.O_DIRECTORY | os.O_NOFOLLOW)
    with _flocked(descriptor, flags):
        if not _has_name(descriptor, directory):
            raise BlockingIOError
        yield


def _opened(path: str) -> int:
    try:
        return os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o666)
    except PermissionError:  # it may be another user's; only NFS needs it open for writing
        return os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW)


def _has_name(descriptor: int, path: str) -> bool:
    with suppress(OSError):
        return os.path.samestat(os.fstat(descriptor), os.stat(path))
    return False


@contextmanager
def _flocked(descriptor: int, flags: int) -> Iterator[None]:
    """Lock a descriptor, and close it at the end. Forked workers must neither keep nor end the lock."""
    holder = os.getpid()
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | flags)
        yield
    finally:
        if os.getpid() == holder:
            with suppress(OSError):
                fcntl.flock(descriptor, fcntl.LOCK_UN)
            os.close(descriptor)
