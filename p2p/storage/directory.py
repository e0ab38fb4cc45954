"""The peer's data directory: its persistent identity, and the lock that keeps a second peer out.

Theory
------
The node id is stored here, so two processes in one directory would be two peers with one id. An `flock` on a
file admits only one, and the kernel releases it however the process ends. The file contains the holder's
process id, which is used only in the error message.

`node.json` holds the id, the incarnation and the session. Each start raises both numbers and syncs them
before sending anything, so that a restarted peer overrides all rumours about its previous process. A power
cut may lose the last of the later updates, but never the file. The stored value is then too low, which
corrects itself: a peer that learns of a higher incarnation of its own overrides that too.

**Formats.** `node.json` states its format; the default is 1. A later format is rejected and left unchanged,
by every release since 0.2. So that number is the *mark* that keeps earlier releases from data that they would
misread: raise `NODE_FORMAT` whenever there may be such data. A peer writes the mark only when it has started
well, because until then `up` may have to start the earlier release again. It takes no work before that
(`p2p.process.runner`).

**Release 0.1.0** kept its votes in `votes` and reads them before names and jobs. They are moved to
`acceptor`, and a plain file named `votes` prevents that release from starting. It can therefore neither
answer for an acceptor whose later votes it does not know, nor delete data that it does not understand. If the
process dies between the two steps, 0.1.0 finds no votes and starts as a new acceptor, which is safe.

The directory itself is also locked, so that systemd-tmpfiles does not clean it.

A throwaway peer, as of `LocalSwarm`, uses a temporary directory and removes it on exit. After SIGKILL the
directory remains, unlocked, and the same user's next such peer removes it.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import re
import secrets
import shutil
import tempfile
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from mapreduce.system.durable import sync_directory, write_durably
from mapreduce.system.work_directory import lock_against_cleaners
from membership.bounds import NodeId
from p2p.errors import DataDirectoryBusy, DataDirectoryUnusable
from p2p.storage.mounts import unmount_below

LOCK_FILE = "lock"
NODE_FILE = "node.json"
NODE_FORMAT = 2
VOTES_DIRECTORY = "acceptor"
FORMER_VOTES = "votes"
NOTE_FOR_FORMER = """\
This file keeps ringreduce 0.1.0 from starting here, where it would delete what it does not understand.
"""
TEMPORARY_PREFIX = "ringreduce-peer-"
MAX_LEFTOVERS = 64  # looked at in one start
MAX_FILE_BYTES = 4_096

_NODE_ID = re.compile(r"[\x21-\x7e]{1,64}")


@dataclass(frozen=True, slots=True)
class Identity:
    """The permanent node id, and the numbers that order this peer's restarts."""

    id: NodeId
    incarnation: int
    session: int


class DataDirectory(contextlib.AbstractContextManager["DataDirectory"]):
    """A directory locked for this process. Use it as a context manager.

    Args:
        path: The directory is created if it is missing. None means a temporary one.

    Raises:
        DataDirectoryBusy: another live peer works there.
        DataDirectoryUnusable: it cannot be made or locked.
    """

    def __init__(self, path: Path | None) -> None:
        self._temporary = path is None
        self._format = NODE_FORMAT  # of `node.json`
        self._more: dict[str, Any] = {}  # preserves fields that a later release added to `node.json`
        try:
            if path is None:
                _remove_leftovers()
                path = Path(tempfile.mkdtemp(prefix=TEMPORARY_PREFIX))
            else:
                path.mkdir(mode=0o700, parents=True, exist_ok=True)
            self.path = path.absolute()  # tasks change their working directory
            self._lock = _locked(path)
            self._locks = lock_against_cleaners(path)
        except OSError as error:
            if isinstance(error, FileExistsError):
                raise DataDirectoryUnusable(f"data directory {path}: it is no directory") from None
            raise unusable(path, error) from None

    @property
    def votes(self) -> Path:
        """The directory of the votes; valid after `begin_life`."""
        return self.path / VOTES_DIRECTORY

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Unlock the directory, and remove it if it is temporary."""
        if self._lock < 0:
            return
        if self._temporary:
            shutil.rmtree(self.path, ignore_errors=True)
        for lock in (self._lock, *self._locks):
            os.close(lock)
        self._lock = -1

    def begin_life(self, wall_clock_ms: int) -> Identity:
        """Persist and return this start's identity: a new one, or the last with both numbers raised.

        Args:
            wall_clock_ms: It gives milliseconds since 1970, which order processes that share no directory.

        Raises:
            DataDirectoryUnusable: `node.json` is damaged, is from a later release or cannot be written; or
                the directory holds votes of two releases.
        """
        last = self._read()
        if last is None:
            now = Identity(NodeId(secrets.token_hex(8)), 1, wall_clock_ms)
        else:
            now = replace(
                last, incarnation=last.incarnation + 1, session=max(last.session + 1, wall_clock_ms)
            )
        try:
            self._take_votes_over()
            self.remember(now)
        except OSError as error:
            raise DataDirectoryUnusable(
                f"{error.filename or self.path / NODE_FILE}: {error.strerror}"
            ) from None
        return now

    def mark(self, identity: Identity) -> None:
        """Keep earlier releases from starting here from now on.

        Raises:
            DataDirectoryUnusable: the mark cannot be written.
        """
        if self._format == NODE_FORMAT:
            return
        self._format = NODE_FORMAT
        try:
            self.remember(identity)
        except OSError as error:
            raise unusable(self.path, error) from None

    def remember(self, identity: Identity) -> None:
        """Replace `node.json`, durably.

        Raises:
            OSError: it cannot be written.
        """
        own = {"id": identity.id, "incarnation": identity.incarnation, "session": identity.session}
        write_durably(self.path / NODE_FILE, json.dumps({**self._more, "format": self._format, **own}) + "\n")

    def _read(self) -> Identity | None:
        path = self.path / NODE_FILE
        try:
            with path.open("rb") as file:
                content = json.loads(file.read(MAX_FILE_BYTES))
            if (found := content.get("format", 1)) > NODE_FORMAT:
                raise newer_format(path, found, NODE_FORMAT)
            identity = Identity(NodeId(content["id"]), content["incarnation"], content["session"])
            numbers = (identity.incarnation, identity.session)
            if not _NODE_ID.fullmatch(identity.id) or any(type(n) is not int or n < 0 for n in numbers):
                raise ValueError
        except FileNotFoundError:
            return None
        except OSError as error:
            raise DataDirectoryUnusable(f"{path}: {error.strerror}") from None
        except (ValueError, KeyError, TypeError, AttributeError):
            raise DataDirectoryUnusable(
                f"{path} is damaged: restore it, or start a new, empty peer with another --data"
            ) from None
        self._more = content
        self._format = found
        return identity

    def _take_votes_over(self) -> None:
        """Move the votes of release 0.1.0 to `acceptor`, and prevent that release from starting here."""
        former = self.path / FORMER_VOTES
        if former.is_dir():
            if self.votes.exists():
                raise DataDirectoryUnusable(
                    f"{former} was written by release 0.1.0 after a later release had taken over {self.path}:"
                    f" move {former} away; the jobs of which it holds votes are lost"
                )
            former.rename(self.votes)
        if not former.exists():
            former.write_text(NOTE_FOR_FORMER, encoding="utf-8")
        sync_directory(self.path)


def unusable(directory: Path | None, error: OSError) -> DataDirectoryUnusable:
    """Return the error for a start that a file has prevented, as one of another owner does."""
    names_file = error.filename is not None and str(error.filename) != str(directory)
    file = f": {error.filename}" if names_file else ""
    return DataDirectoryUnusable(f"data directory {directory}: {error.strerror or error}{file}")


def newer_format(path: Path | str, found: object, newest: int) -> DataDirectoryUnusable:
    """Return the error for a file of a later release, which prevents the start and is left unchanged."""
    return DataDirectoryUnusable(
        f"{path} has format {found}, and this release reads formats up to {newest}:"
        " start the release that wrote it, or give this peer another --data"
    )


def _locked(directory: Path) -> int:
    """A descriptor that holds the directory's lock.

    Raises:
        BlockingIOError, wrapped as `DataDirectoryBusy`: another process holds it.
    """
    descriptor = os.open(directory / LOCK_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        os.ftruncate(descriptor, 0)
        os.pwrite(descriptor, b"%d\n" % os.getpid(), 0)
    except BlockingIOError:
        holder = os.pread(descriptor, 32, 0).decode("ascii", "replace").strip() or "unknown"
        os.close(descriptor)
        raise DataDirectoryBusy(
            f"data directory {directory} is in use by the peer with process id {holder}:"
            " stop that one, or give this one another --data"
        ) from None
    except BaseException:
        os.close(descriptor)
        raise
    return descriptor


def _remove_leftovers() -> None:
    """Remove the temporary directories of this user's dead peers."""
    base = Path(tempfile.gettempdir())
    found = sorted(base.glob(f"{TEMPORARY_PREFIX}*"))[:MAX_LEFTOVERS]
    for directory in found:
        with contextlib.suppress(OSError, DataDirectoryBusy):
            if directory.is_symlink() or directory.stat().st_uid != os.geteuid():
                continue
            # One that has no lock file yet belongs to a peer that is just starting.
            if not (directory / LOCK_FILE).exists():
                continue
            lock = _locked(directory)
            unmount_below(str(directory))
            shutil.rmtree(directory, ignore_errors=True)
            os.close(lock)
