"""The read-only paths of one working folder, as the peer's loop sees them: it runs their server.

Theory
------
=========  ================================================  ===============================================
state      event                                             next
=========  ================================================  ===============================================
starting   the server is `Ready`                             serving
starting   it cannot mount, or keeps ending                  copied; after a restart the folder fails
serving    it has `Failed` or ended, or a mount is detached  broken
broken     the folder has cancelled all unsettled attempts   starting, with a new server and new workers
=========  ================================================  ===============================================

*No result relies on a failed read.* A living server gives no false error
(`p2p.extensions.shares.peer.readonly.file_system`), but without one `exists` says False. So after each look
the folder asks the server, and the look counts only if the same server answers, and has not `Failed` before.
It has then lived through all that the look covers. A worker stays in the mounts that it has joined, so a new
server gets attempts only once all older workers have ended.

*No write goes unnoticed.* The server reports it before the writer gets its error, so before that answer too.

*No attempt repeats for ever.* `MAX_FAILURES` without a result in between fail the work. So does the first
read that the client refuses.

This module starts a process, and makes mount points.
"""

from __future__ import annotations

import os
import secrets
import selectors
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import assert_never

from msgspec.msgpack import Decoder
from msgspec.structs import replace

from mapreduce.system.sharing.mount_note import MountNote
from mapreduce.system.sharing.worker_files import mark_file, mark_folder
from p2p.extensions.shares.peer.readonly import pipe as p
from p2p.messages import readonly as r
from p2p.messages.shares import Writer
from p2p.storage.mounts import unmount_below

MAX_FAILURES = 5
MAX_REPORTED_WRITES = 16  # of one look
MAX_BACKLOG_BYTES = 64 << 20  # beyond that, other peers get no answer
READS_PER_TURN = 16
FIRST_NUMBER_BITS = 62
SERVER = "p2p.extensions.shares.peer.readonly.server"


class Mounts:
    """The read-only mounts of one working folder, and their server.

    `start`, `stop` and `remove_points` block, and belong on the folder's thread.

    Args:
        selector: It wakes the loop.
        to_client, to_peer: They pass the server's messages on.

    Attributes:
        refusal: It says why the server cannot mount.
        failure: It says why the mounts are broken.
    """

    def __init__(
        self,
        setup: p.Setup,
        selector: selectors.BaseSelector,
        to_client: Callable[[r.FromMount], None],
        to_peer: Callable[[p.WithPeer], None],
    ) -> None:
        self.is_serving = False
        self.refusal: r.NeedsCopy | None = None
        self.failure: p.Failed | None = None
        self._setup = setup
        self._folder = os.fsdecode(setup.folder)
        self._selector = selector
        self._to_client = to_client
        self._to_peer = to_peer
        self._pipe: p.Pipe[p.ToServer, p.FromServer] | None = None
        self._homes: p.Homes | None = None
        self._process: subprocess.Popen[bytes] | None = None
        # Descriptors by location. While one is open, its inode is not reused.
        self._points: dict[str, int] = {}
        self._has_namespace = False
        self._checks = 0
        self._checked = 0
        self._failures = 0
        self._writes: list[p.Written] = []

    @property
    def without_holes(self) -> set[str]:
        """The names of the read-only paths in which nothing is shared."""
        roots = (root.path for root in self._setup.paths)
        nested = self._setup.nested
        return {os.fsdecode(root) for root in roots if not any(one.startswith(root + b"/") for one in nested)}

    @property
    def problem(self) -> str:
        """The reason of `failure`."""
        return "" if self.failure is None else self.failure.reason

    # ---- the server's life ---------------------------------------------------------------------------------

    def connect(self) -> socket.socket:
        """Begin with a new server, and return its end for `start`."""
        ours, theirs = socket.socketpair()
        ours.setblocking(False)
        self._pipe = p.Pipe(ours, Decoder(p.FromServer))
        self._selector.register(ours, selectors.EVENT_READ)
        self._setup = replace(self._setup, first_number=secrets.randbits(FIRST_NUMBER_BITS))
        self._pipe.send(self._setup)
        self._homes = None
        self.failure = None
        return theirs

    def start(self, connection: socket.socket) -> None:
        """Make the mount points, and start the server."""
        with connection:
            points = [
                *self._setup.paths,
                *(r.ReadonlyPath(name, is_folder=True) for name in self._setup.nested),
            ]
            for point in points:
                self._make_point(os.fsdecode(point.path), is_folder=point.is_folder)
            for name in self._setup.exempt:
                mark_folder(self._folder, os.fsdecode(name))
            program = str(Path(__file__).parents[5])
            inherited = filter(None, [os.environ.get("PYTHONPATH")])
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", SERVER],
                stdin=connection.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                cwd=os.sep,
                env={**os.environ, "PYTHONPATH": os.pathsep.join([*inherited, program])},
                start_new_session=True,  # it must outlive a signal to the peer's group, to unmount
            )

    def is_starting(self) -> bool:
        """Whether a new server has yet to say how it fares."""
        return not self.is_serving and self.failure is None and self.refusal is None

    def note_for_workers(self) -> None:
        """Tell workers where the mounts of a ready server are."""
        assert self._process is not None, "it was started"
        MountNote(self._process.pid if self._has_namespace else 0).write(self._folder)

    def disconnect(self) -> None:
        """Hear no more of the server. `stop` must follow."""
        self.is_serving = False
        if self._pipe is not None:
            self._selector.unregister(self._pipe.connection)
            self._pipe.connection.close()
            self._pipe = None

    def stop(self) -> None:
        """End the server and its mounts."""
        if self._process is not None:
            with suppress(ProcessLookupError, PermissionError):  # macOS refuses a group of zombies
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
            self._process = None
            unmount_below(self._folder)
        while self._points:
            os.close(self._points.popitem()[1])

    def remove_points(self) -> None:
        """Make room for copies."""
        for root in self._setup.paths:
            if not root.is_folder:
                os.unlink(os.path.join(self._setup.folder, root.path))
        MountNote(0).write(self._folder)

    def _make_point(self, name: str, *, is_folder: bool) -> None:
        location = Path(self._folder, name)
        folder = name if is_folder else os.path.dirname(name)
        mark_folder(self._folder, folder)
        Path(self._folder, folder).mkdir(parents=True, exist_ok=True)
        if not is_folder:
            location.touch()
            mark_file(self._folder, name, location.stat().st_mtime_ns)
        self._points[str(location)] = os.open(location, os.O_RDONLY)

    # ---- messages ------------------------------------------------------------------------------------------

    def tell(self, message: r.ToMount | p.WithPeer) -> bool:
        """Pass a message to the server, and return whether there is one. The next knows nothing anyway."""
        if self._pipe is None or (
            isinstance(message, p.WithPeer) and self._pipe.backlog_bytes > MAX_BACKLOG_BYTES
        ):
            return False
        self._pipe.send(message)
        return True

    def bound_cache(self, size_bytes: int) -> None:
        """Give this server and the next ones another bound of the cache."""
        self._setup = replace(self._setup, cache_bytes=size_bytes)
        if self._pipe is not None:
            self._pipe.send(p.CacheBound(size_bytes))

    def listen(self, homes: p.Homes) -> None:
        """Act on what the server has said."""
        pipe = self._pipe
        if pipe is None:
            return
        if homes != self._homes:
            self._homes = homes
            pipe.send(homes)
        for _ in range(READS_PER_TURN):
            messages = pipe.receive()
            for message in messages:
                self._hear(message)
            if not messages:
                break
        if pipe.is_closed:
            self._break(p.Failed(self._setup.paths[0].path, "its FUSE server has ended"))
            self.disconnect()

    def flush(self) -> None:
        """Send what this turn has written for the server."""
        if self._pipe is not None:
            self._pipe.flush()
            events = selectors.EVENT_READ | (selectors.EVENT_WRITE if self._pipe.backlog_bytes else 0)
            self._selector.modify(self._pipe.connection, events)

    def _hear(self, message: p.FromServer) -> None:
        match message:
            case r.AskName() | r.AskListing() | r.AskBlocks() | r.ReadsWaiting():
                self._to_client(message)
            case p.WithPeer():
                self._to_peer(message)
            case p.Checked():
                self._checked = message.number
            case p.Written():
                if len(self._writes) < MAX_REPORTED_WRITES and message not in self._writes:
                    self._writes.append(message)
            case p.Failed():
                self._break(message)
            case p.Ready():
                self._has_namespace = message.has_namespace
                self.is_serving = self.failure is None
            case r.NeedsCopy():
                self.refusal = message
            case _:
                assert_never(message)

    def _break(self, failure: p.Failed) -> None:
        self.is_serving = False
        if self.failure is None and self.refusal is None:
            self.failure = failure

    # ---- the witness ---------------------------------------------------------------------------------------

    def begin_check(self) -> None:
        """Ask whether the mounts have been sound until now, and are current."""
        self._checks += 1
        if self._pipe is not None:
            self._pipe.send(p.Check(self._checks))
        # Removing a folder detaches what another namespace has mounted on it, or from it.
        for location, descriptor in self._points.items() if self._has_namespace else ():
            with suppress(OSError):
                if os.path.samestat(os.fstat(descriptor), os.lstat(location)):
                    continue
            name = os.fsencode(os.path.relpath(location, self._folder))
            self._break(p.Failed(name, "it was replaced"))

    def is_checking(self) -> bool:
        """Whether the answer to `begin_check` is due. After it, `is_serving` tells."""
        return self.is_serving and self._checked < self._checks

    def note_result(self) -> None:
        """An attempt has counted."""
        self._failures = 0

    def report(self, writers: Collection[Writer]) -> bool:
        """Tell the client of writes, and of a failure that keeps recurring. Return whether there are any."""
        batches = tuple(sorted(writer.batch for writer in writers if writer.batch is not None))
        reports: list[r.FromMount] = [r.WriteRefused(write.path, batches) for write in self._writes]
        self._writes.clear()
        if self.failure is not None and writers:
            self._failures += 1
            if self._failures >= MAX_FAILURES or self.failure.is_final:
                reports.append(r.ReadFailed(self.failure.path, self.failure.reason, batches))
        for report in reports:
            self._to_client(report)
        return bool(reports)
