"""A private directory for the intermediate files of one run.

It is inside a root that all runs of a user share, `ringreduce-UID`, and holds a lock file, `owner`, that is
locked for as long as the run lives.  Each run first removes the directories of killed runs, whose lock is
free.  The directory itself is locked as well: so systemd-tmpfiles leaves alone what is in it, however old.

The root is the user's, who may keep files of their own there, or make it a link to a larger disk.  So a run
removes only directories that are named as `mkdtemp` names them, that no link leads to, and whose lock file
is ours: it holds `OWNER_TEXT`.  Release 0.1 left it empty, but executable, in a directory of mode 0700.

Shell: makes, locks and removes directories.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import shutil
import stat
import tempfile
import time

from mapreduce.errors import EnvironmentFailed, UsageError

MAX_DIRECTORIES_TRIED = 10
OWNER = "owner"
OWNER_TEXT = b"A run of ringreduce works in this directory, and removes it.\n"
# An empty directory is being made, or its run was killed before it had a lock file; making one takes no time.
UNOWNED_S = 3600.0
_PREFIX = "run-"
_NAME = re.compile(rf"{_PREFIX}[a-z0-9_]{{8}}")
# Of these another location is the remedy, and not another attempt.
_WRONG_PLACE = (errno.ENOENT, errno.ENOTDIR, errno.EACCES, errno.EPERM, errno.EROFS, errno.ENAMETOOLONG)

_in_use: set[str] = set()  # the paths of this process's directories


class WorkDirectory:
    """A private directory for one run's files, removed with everything in it.  A context manager of its path.

    Args:
        parent: The directory is made below this one, by default below the system's temporary directory.

    Attributes:
        locks: While any process holds these descriptors, no other run removes the directory.
    """

    def __init__(self, parent: str | os.PathLike[str] | None = None) -> None:
        base = os.fspath(parent or tempfile.gettempdir())
        try:
            root = _made_root(base)
            _sweep(root)
            self.path, lock = _locked_directory(root)
            self.locks = (lock, *lock_against_cleaners(self.path))
        except OSError as error:
            kind = UsageError if error.errno in _WRONG_PLACE else EnvironmentFailed
            raise kind(
                f"cannot make a temporary directory in {base}: {error.strerror or error}; "
                "choose another with --temp-dir or TMPDIR"
            ) from error
        _in_use.add(self.path)

    def __enter__(self) -> str:
        return self.path

    def __exit__(self, *_: object) -> None:
        self.remove()

    def remove(self) -> None:
        """Remove the directory; harmless when it is gone."""
        if self.locks:
            _in_use.discard(self.path)
            _remove_directory(self.path)
            locks, self.locks = self.locks, ()
            for lock in locks:
                os.close(lock)


def is_in_work_directory(path: str) -> bool:
    """Whether a path is in a `WorkDirectory` of this process, and so will not outlast it."""
    return any(path.startswith(directory + os.sep) for directory in _in_use.copy())


def lock_against_cleaners(path: str | os.PathLike[str]) -> tuple[int, ...]:
    """Lock a directory itself, which keeps systemd-tmpfiles from removing old files in it.

    Returns:
        The descriptor that holds the lock; none where directories cannot be locked, as on NFS.
    """
    import fcntl

    directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(directory, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError:
        os.close(directory)
        return ()
    return (directory,)


def _made_root(base: str) -> str:
    """Return the directory that all runs of this user share, made if it is missing.

    Raises:
        FileNotFoundError: there is no such base, or a link at its path leads nowhere.
        PermissionError: it, or the link at its path, belongs to another user.
    """
    # Absolute, because user code may change the working directory of its process.
    root = os.path.abspath(os.path.join(base, f"ringreduce-{os.getuid()}"))
    with contextlib.suppress(FileExistsError):
        os.mkdir(root, mode=0o700)  # and none above it: a mistyped path must not come into being
    # Another user's link is refused wherever it leads; our own is followed once, so that it may change.
    if not os.path.exists(root):
        raise FileNotFoundError(errno.ENOENT, f"{root} is a link to a directory that does not exist")
    for path in (root, os.path.realpath(root)):
        if os.lstat(path).st_uid != os.getuid():
            raise PermissionError(errno.EACCES, f"{path} belongs to another user")
    return os.path.realpath(root) if os.path.islink(root) else root


def _locked_directory(root: str) -> tuple[str, int]:
    """Make a directory whose lock file is locked, which tells others that its run lives."""
    import fcntl

    for _ in range(MAX_DIRECTORIES_TRIED):
        path = tempfile.mkdtemp(prefix=_PREFIX, dir=root)
        owner = os.path.join(path, OWNER)
        # Executable: so it is known for ours before it has its text.
        try:
            lock = os.open(owner, os.O_CREAT | os.O_RDWR | os.O_CLOEXEC, 0o700)
        except FileNotFoundError:
            continue  # a run whose clock is ahead took the empty directory for an old one
        try:
            fcntl.flock(lock, fcntl.LOCK_EX)
            os.write(lock, OWNER_TEXT)
        except BaseException:
            os.close(lock)
            _remove_directory(path)
            raise
        if os.path.exists(owner):
            return path, lock
        os.close(lock)  # before the lock was ours another run took it for a dead one's, and removed it
    raise OSError(errno.EBUSY, "other runs remove what is made there", root)


def _sweep(root: str) -> None:
    """Remove the directories of runs that were killed."""
    for name in os.listdir(root):
        if _NAME.fullmatch(name):
            with contextlib.suppress(OSError):  # it is in use, or has just gone, or is none of ours
                _remove_leftover(os.path.join(root, name))


def _remove_leftover(path: str) -> None:
    """Remove a directory if a run made it that is no more.

    Raises:
        OSError: it is in use, or no directory of a run.
    """
    import fcntl

    directory = os.lstat(path)
    if not stat.S_ISDIR(directory.st_mode) or directory.st_uid != os.getuid():
        return
    try:
        owner = os.open(os.path.join(path, OWNER), os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK)
    except FileNotFoundError:
        if time.time() - directory.st_mtime > UNOWNED_S:
            os.rmdir(path)  # which fails if anything is in it
        return
    try:
        fcntl.flock(owner, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if _is_ours(directory, owner):
            _remove_directory(path)
    finally:
        os.close(owner)


def _is_ours(directory: os.stat_result, owner: int) -> bool:
    """Whether a run made this lock file, and with it the directory."""
    file = os.fstat(owner)
    if not stat.S_ISREG(file.st_mode):
        return False
    if file.st_size == 0:
        return stat.S_IMODE(directory.st_mode) == 0o700 and bool(file.st_mode & stat.S_IXUSR)
    return os.pread(owner, len(OWNER_TEXT) + 1, 0) == OWNER_TEXT


def _remove_directory(path: str) -> None:
    """Remove a run's directory; its lock file goes last: while anything is left, a later run tries again."""
    with contextlib.suppress(OSError):
        with os.scandir(path) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    shutil.rmtree(entry.path, ignore_errors=True)
                elif entry.name != OWNER:
                    with contextlib.suppress(OSError):
                        os.unlink(entry.path)
        if os.listdir(path) == [OWNER]:
            os.unlink(os.path.join(path, OWNER))
            os.rmdir(path)
