"""Ties a session's actions and calls to its shared folder on a ring.

Shell: opens and closes that folder.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import NamedTuple, Protocol

from mapreduce.errors import RingreduceError, ShareFailed
from mapreduce.system.machine import current_directory
from mapreduce.system.next_command import advised_by
from mapreduce.system.sharing.paths import SharedPaths, is_below
from mapreduce.system.sharing.share_errors import Failures


class ShareTicket(NamedTuple):
    """Names the folder in which work runs, and the generation that it must have reached.

    Attributes:
        directory: The work begins in this directory, which is given as the client's path.
    """

    id: str
    generation: int
    shared: SharedPaths
    directory: str = ""


class Progress(NamedTuple):
    """How far the calls of a pool have got when it leaves the ring.

    Attributes:
        finished_counts: It counts the finished calls of each batch that also has unfinished ones.
        workers_have_work: Workers still run calls, and meanwhile may write for finished ones, as into an open
            file.
    """

    finished_counts: Mapping[int, int]
    has_finished_calls: bool
    workers_have_work: bool


class Share(Protocol):
    """A folder on every peer. The files that are written there are copied back until `close`.

    Attributes:
        program_files: Pools have sent these files with their programs. Workers copy them into the folder.
    """

    ticket: ShareTicket
    program_files: set[str]

    def sync(self, *, is_busy: bool = False) -> None:
        """Let `ticket` name a generation with this machine's changes. Raises `ShareFailed` or `PeerError`.

        Args:
            is_busy: Calls are under way, and many more may follow.
        """

    def take_events(self) -> None:
        """Like `sync`, but do nothing where that would take a scan."""

    def hand_over(self, batch: int, *, is_held: bool) -> int:
        """Return a generation with the files as they are now, for a batch that gets a lock. It does not wait.

        Args:
            is_held: False if a retry only replays the grant, and the lock was released since.
        """

    def note_interruption(self, batch: int, finished_calls: int) -> None:
        """Note that a batch has ended early, with outcomes for its first calls only."""

    def note_retry(self, batch: int, interrupted: Collection[int]) -> None:
        """Note that a batch repeats calls of earlier batches. Afterwards `ticket` names what it needs."""

    def check_retries(self, batch: int | None) -> None:
        """Note a failure if lost work may have misled a retry: this batch, or with None the tasks so far."""

    def collect(self, is_stopped: Callable[[], bool]) -> None:
        """Wait until all that was written so far has been copied back."""

    def changed_files(self, *, only_claimed: bool = False) -> dict[str, str]:
        """Return the state of each file whose change was copied back, or only of those that calls claim."""

    def has_open_files(self) -> bool:
        """Return whether a worker holds a file that has yet to be copied back."""

    def doubtful_path(self, progress: Progress) -> str:
        """Return a path that `take_back` could neither keep nor restore, or ""."""

    def take_back(self, progress: Progress, is_stopped: Callable[[], bool]) -> None:
        """Store no more changes, and undo those of unfinished calls, or note a failure. `close` follows."""

    def pass_on(self) -> None:
        """Like `close`, but the process may keep the folders for its next pool. No call may be under way."""

    def close(self) -> None:
        """Remove the folders."""


Opener = Callable[[Failures], Share]

_ticket: ContextVar[ShareTicket | None] = ContextVar("share_ticket", default=None)
# The failures of this thread's action, and how many there were before it.
_action: ContextVar[tuple[Failures, int] | None] = ContextVar("share_action", default=None)


def check_action() -> None:
    """Raise `ShareFailed` if the job that this thread follows cannot end, since its reads keep failing."""
    if (action := _action.get()) is None:
        return
    failures, earlier_count = action
    if failures.last_stop > earlier_count and (error := failures.since(earlier_count)):
        raise error


def current_share() -> ShareTicket | None:
    """Return the ticket of the job that this thread submits, if it has one."""
    return _ticket.get()


@contextmanager
def planning_with(shared: SharedPaths | None) -> Iterator[None]:
    """Let this block plan jobs as a run would, but send no shared file. It must not submit them."""
    token = _ticket.set(None if shared is None else ShareTicket("", 0, shared, current_directory()))
    try:
        yield
    finally:
        _ticket.reset(token)


class LazyShare:
    """Opens a session's `Share` on first use. Without `open_share`, it does nothing.

    Args:
        open_wide: It is used instead of `open_share` if the script has left the `project` by then.

    Attributes:
        fixed_directory: If it is set, work stays there when the script changes its directory, as a standard
            pool's does.
    """

    def __init__(
        self, open_share: Opener | None = None, open_wide: Opener | None = None, project: str = ""
    ) -> None:
        self.failures = Failures()
        self.fixed_directory = ""
        self._open_share = open_share
        self._open_wide = open_wide
        self._project = project
        self._shares: dict[int, Share] = {}  # by process, since a fork has none of a share's threads
        self._opening = threading.Lock()

    @property
    def share(self) -> Share | None:
        """None before the first `open` or `sync`."""
        return self._shares.get(os.getpid()) if self._shares else None

    @property
    def directory(self) -> str:
        """The directory of work that is submitted now."""
        return self.fixed_directory or current_directory()

    def open(self) -> Share | None:
        """Return the share, if there is to be one, without waiting for peers. Raises `ShareFailed`."""
        if self._open_share is None:
            return None
        with self._failing(), self._opening:
            share = self.share or self._opener(self._open_share)(self.failures)
            self._shares[os.getpid()] = share
        return share

    def sync(self, *, is_busy: bool = False) -> None:
        """Let all later work see this machine's files as they are now or later, or raise `ShareFailed`."""
        share = self.open()
        if share is not None:
            with self._failing():
                share.sync(is_busy=is_busy)

    def take_events(self) -> None:
        """See `Share.take_events`. Raises `ShareFailed`."""
        if (share := self.share) is not None:
            with self._failing():
                share.take_events()

    @contextmanager
    def _failing(self) -> Iterator[None]:
        try:
            yield
        except RingreduceError as error:  # it may end in a future that nobody reads
            self.failures.add(str(error), options=advised_by(error))
            raise ShareFailed(str(error)) from None

    def _opener(self, usual: Opener) -> Opener:
        return (
            usual if self._open_wide is None or is_below(self.directory, self._project) else self._open_wide
        )

    @contextmanager
    def submitting(self) -> Iterator[None]:
        """Let the jobs of this block run in the shared folder."""
        share = self.share
        token = _ticket.set(None if share is None else share.ticket._replace(directory=self.directory))
        try:
            yield
        finally:
            _ticket.reset(token)

    @contextmanager
    def action(self) -> Iterator[None]:
        """Surround a job. Raises `ShareFailed` if a file could not be copied back meanwhile."""
        self.sync()
        earlier_count = self.failures.count
        token = _action.set((self.failures, earlier_count))
        try:
            with self.submitting():
                yield
        finally:
            _action.reset(token)
        if self.share is not None:
            self.share.check_retries(None)
        error = self.failures.since(earlier_count)
        if error is not None:
            raise error

    def collect(self, is_stopped: Callable[[], bool]) -> None:
        """Copy back what workers have written since their last results, unless it `is_stopped` first."""
        if self.share is not None:
            self.share.collect(is_stopped)

    def leave(self, progress: Progress, is_stopped: Callable[[], bool]) -> None:
        """Like `close`, for a pool that leaves the ring with unfinished calls. See `Share.take_back`."""
        try:
            if self.share is not None:
                self.share.take_back(progress, is_stopped)
        finally:
            self.close()

    def pass_on(self) -> None:
        """Like `close`, for a pool with no call under way: the next pool may get the share."""
        share = self._shares.pop(os.getpid(), None)
        if share is not None:
            share.pass_on()

    def close(self) -> None:
        """End the share. A later `sync` opens another."""
        share = self._shares.pop(os.getpid(), None)
        if share is not None:
            share.close()
