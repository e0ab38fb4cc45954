"""Answers the peers' questions about read-only paths, and withdraws the answers that no longer hold.

Names and blocks have a thread each, so that a listing does not wait behind a large read. Peers bound what
they leave unanswered, and thereby this machine's memory.

This module starts threads.
"""

from __future__ import annotations

import errno
import os
import threading
from collections.abc import Callable
from hashlib import blake2b
from itertools import compress
from queue import SimpleQueue

from msgspec.msgpack import encode

from mapreduce.errors import describe_os_error
from mapreduce.system.next_command import Options
from mapreduce.system.resting_threads import RestingThread
from mapreduce.system.sharing.outside import is_system_folder
from mapreduce.system.sharing.readonly_paths import how_to_read
from p2p.extensions.shares.client.arrivals import Destination
from p2p.extensions.shares.client.readonly.shown import Shown
from p2p.extensions.shares.client.readonly.source import Source
from p2p.messages import readonly as r

MAX_STALE = 16_384  # of one message
_OF_THE_SCRIPT_TOO = (errno.EACCES, errno.EPERM, errno.ENAMETOOLONG)

_Questions = SimpleQueue[tuple[int, r.Question] | None]  # each with its site


class Server:
    """Serves the read-only paths of one share to the peers. Any thread may use it.

    Attributes:
        sent_bytes: This much file content has been sent so far.
    """

    def __init__(self, destination: Destination, send: Callable[[int, r.ToMount], None]) -> None:
        self.sent_bytes = 0
        self._source = Source(destination.shared, destination.warn)
        self._destination = destination
        self._send = send
        self._shown = Shown(self._source)
        self._sites: set[int] = set()
        self._has_withdrawn = False
        self._lock = threading.Lock()  # orders the answers about names, and their withdrawals
        self._for_names: _Questions = SimpleQueue()
        self._for_blocks: _Questions = SimpleQueue()
        # An executor would refuse work once the main thread has ended, while calls may go on.
        self.threads = [
            RestingThread("ringreduce-readonly", self._serve, one)
            for one in (self._for_names, self._for_blocks)
        ]
        for thread in self.threads:
            thread.start()

    @property
    def has_events(self) -> bool:
        """Whether this system reports changes. Otherwise `withdraw_changed` looks at all that peers know."""
        return self._shown.has_events

    def ask(self, site: int, question: r.Question) -> None:
        """Have a question answered soon."""
        self._sites.add(site)
        questions = self._for_blocks if isinstance(question, r.AskBlocks) else self._for_names
        questions.put((site, question))

    def lose(self, site: int) -> None:
        """Drop a peer's questions."""
        self._sites.discard(site)

    def is_quiet(self) -> bool:
        """Return whether `withdraw_changed` would surely return False."""
        with self._lock:
            return self._shown.is_quiet() and not self._has_withdrawn

    def withdraw_changed(self) -> bool:
        """Tell the peers what has changed. Return whether any was told anything since the last call."""
        with self._lock:
            self._shown.withdraw_changed()
            self._send_stale()
            has_withdrawn = self._has_withdrawn
            self._has_withdrawn = False
        return has_withdrawn

    def distrust_events(self) -> None:
        """See `Shown.distrust_events`."""
        with self._lock:
            self._shown.distrust_events()

    def close(self) -> None:
        """Stop answering."""
        self._sites.clear()
        self._for_names.put(None)
        self._for_blocks.put(None)
        for thread in self.threads:
            thread.join()
        with self._lock:
            self._shown.close()

    def _serve(self, questions: _Questions) -> None:
        for site, question in iter(questions.get, None):
            if site in self._sites:
                self._answer(site, question)

    def _answer(self, site: int, question: r.Question) -> None:
        try:
            if isinstance(question, r.AskBlocks):
                self._send(site, self._blocks(question))
                return
            path = self._checked(question.path)
            with self._lock:
                self._shown.withdraw_surplus()
                self._send_stale()
                if isinstance(question, r.AskName):
                    self._send(site, self._found(path, question))
                else:
                    self._send(site, self._listing(path, question))
        except Exception as error:  # a call would wait for ever
            self._refuse(site, question, error)

    def _checked(self, name: bytes) -> str:
        path = os.fsdecode(name)
        if not self._source.serves(path):
            raise OSError(errno.EINVAL, "it is outside the read-only paths")
        return path

    def _send_stale(self) -> None:
        paths = self._shown.stale
        self._has_withdrawn |= bool(paths)
        for start in range(0, len(paths), MAX_STALE):
            stale = r.Stale(tuple(map(os.fsencode, paths[start : start + MAX_STALE])))
            for site in list(self._sites):
                self._send(site, stale)
        paths.clear()

    def _found(self, path: str, question: r.AskName) -> r.Found | r.Refused:
        node = self._shown.node_at(path)
        if node is None or node.kind is not r.NodeKind.UNSERVED:
            return r.Found(question.number, node)
        shared = self._source.shared
        target = os.path.realpath(shared.location(path))
        options = Options() if is_system_folder(target) else Options(readonly=(target,))
        remedy = how_to_read(options.readonly) if options else "copy its target into the folder"
        self._destination.failures.add(
            f"{shared.shown(path)} leads out of the read-only paths, to {target}; {remedy}, or add the link "
            "to exclude",
            cause=unreadable(path),
            options=options,
        )
        return r.Refused(question.number)

    def _listing(self, path: str, question: r.AskListing) -> r.Listing:
        nodes, is_last = self._shown.page(path, question.after, question.most)
        digest = blake2b(encode((nodes, is_last)), digest_size=r.VERSION_BYTES).digest()
        return r.Listing(question.number, None if digest == question.known else tuple(nodes), is_last, digest)

    def _blocks(self, question: r.AskBlocks) -> r.Blocks:
        paths = [self._checked(one.path) for one in question.wanted]
        tops = self._source.shared.readonly
        with self._lock:
            folders = {os.path.dirname(path) for path in paths if path not in tops}
            found = set(filter(self._finds, folders))
        is_found = [path in tops or os.path.dirname(path) in found for path in paths]
        results = iter(self._source.read(list(compress(question.wanted, is_found)), self._begin_reading))
        parts: list[bytes | r.Unread] = []
        changed = []
        cleared = []
        for wanted, path, may_read in zip(question.wanted, paths, is_found, strict=True):
            result = next(results) if may_read else None
            if result is None:
                changed.append(path)
                parts += [r.Unread(is_changed=True)] * wanted.count
            elif isinstance(result, OSError):
                parts += [r.Unread(errno_name=self._errno_name(path, result))] * wanted.count
            else:
                parts += result.blocks
                self.sent_bytes += sum(map(len, result.blocks))
                if result.has_no_writer:
                    cleared.append(path)
        with self._lock:
            self._shown.end_reading(set(cleared).difference(changed))
            if changed:
                self._shown.withdraw_changed()
                self._send_stale()
        return r.Blocks(question.number, tuple(parts))

    def _begin_reading(self, paths: list[str]) -> None:
        with self._lock:
            self._shown.begin_reading(paths)

    def _finds(self, folder: str) -> bool:
        try:
            return self._shown.finds(folder)
        except PermissionError:  # a peer has found a file in it, so a mode has changed
            return False

    def _refuse(self, site: int, question: r.Question, error: Exception) -> None:
        if isinstance(question, r.AskBlocks):
            path = question.wanted[0].path if question.wanted else b""
            self._fail(os.fsdecode(path), error)  # the error need not be that of each file
            parts = (r.Unread(),) * sum(one.count for one in question.wanted)
            self._send(site, r.Blocks(question.number, parts))
        else:
            self._send(site, r.Refused(question.number, self._errno_name(os.fsdecode(question.path), error)))

    def _errno_name(self, path: str, error: Exception) -> str:
        """Return the error that calls should get; or fail the work, and return ""."""
        if isinstance(error, OSError) and error.errno in _OF_THE_SCRIPT_TOO:
            return errno.errorcode[error.errno]
        self._fail(path, error)
        return ""

    def _fail(self, path: str, error: Exception) -> None:
        reason = describe_os_error(error) if isinstance(error, OSError) else repr(error)
        self._destination.failures.add(
            f"cannot read {self._source.shared.shown(path)} for the peers: {reason}", cause=unreadable(path)
        )


def unreadable(path: str) -> object:
    """Return the cause that all failures to read a path share, so that the user is told only the first."""
    return "unreadable", path
