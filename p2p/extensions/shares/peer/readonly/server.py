"""The FUSE server of one shared folder, as a process: `python -m p2p.extensions.shares.peer.readonly.server`.

Its standard input is the socket to its peer, and it ends when that closes.

A server that uses its own mount waits for itself, and not even SIGKILL ends that. So it is started by exec,
which leaves it no open file of another program, and its directory, modules and cache are outside the mounts.

This module reads and writes the FUSE device.
"""

from __future__ import annotations

import errno
import os
import selectors
import shutil
import signal
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count
from typing import assert_never

from msgspec.msgpack import Decoder

from mapreduce.system.optional_files import read_in
from p2p.extensions.shares.peer.readonly import kernel as k
from p2p.extensions.shares.peer.readonly import pipe as p
from p2p.extensions.shares.peer.readonly.attaching import Attached, CannotMount, attach, begin_nesting
from p2p.extensions.shares.peer.readonly.blocks import BlockSupply
from p2p.extensions.shares.peer.readonly.cache import DiskCache
from p2p.extensions.shares.peer.readonly.file_system import FileSystem, Sources
from p2p.extensions.shares.peer.readonly.names import Names
from p2p.extensions.shares.peer.readonly.notifier import Notifier
from p2p.extensions.shares.peer.readonly.read_ahead import ReadAhead
from p2p.extensions.shares.peer.readonly.waiting import Waiting
from p2p.messages import readonly as r
from p2p.storage.mounts import unmount_below

TICK_S = 1.0
REQUESTS_PER_TURN = 32


def sources_for(
    setup: p.Setup, send: Callable[[p.FromServer], None], report: Callable[[p.FromServer], None]
) -> Sources:
    """Put together what a server's mounts have in common."""
    cache = DiskCache(os.fsdecode(setup.cache), setup.cache_bytes)
    waiting = Waiting()
    numbers = count(setup.first_number)
    names = Names(cache, waiting, numbers, send, setup.exempt)
    blocks = BlockSupply(setup.share, cache, waiting, numbers, send)
    return Sources(
        cache=cache,
        names=names,
        blocks=blocks,
        read_ahead=ReadAhead(names, blocks),
        waiting=waiting,
        report=report,
        link_root=setup.folder,
        owner=(os.geteuid(), os.getegid()),
        disk_usage=partial(shutil.disk_usage, os.path.dirname(setup.cache)),
    )


class _Device:
    """The FUSE device of one mount, as a `p2p.extensions.shares.peer.readonly.server.Kernel`."""

    def __init__(self, descriptor: int, notify: Callable[[bytes], None]) -> None:
        self._descriptor = descriptor
        self._notify = notify
        os.set_blocking(descriptor, False)

    def request(self) -> k.Request | None:
        """Return the next request, if there is one. Raises `OSError` once the mount is gone."""
        try:
            return k.Request.parse(os.read(self._descriptor, k.REQUEST_BYTES))
        except (BlockingIOError, FileNotFoundError):  # the second: it was just withdrawn
            return None

    def reply(self, unique: int, data: bytes = b"", error: int = 0) -> None:
        try:
            os.writev(self._descriptor, (k.reply_header(unique, len(data), error), data))
        except OSError as refusal:
            if refusal.errno != errno.ENOENT:  # the kernel has made up an error for the caller
                raise SystemExit(f"the kernel has refused a reply: {refusal}") from None

    def notify(self, notice: bytes) -> None:
        self._notify(notice)

    def notify_now(self, notice: bytes) -> None:
        with suppress(OSError):
            os.write(self._descriptor, notice)

    def is_dying(self, pid: int) -> bool:
        """The kernel turns every fatal signal into SIGKILL for each thread."""
        lines = read_in(f"/proc/{pid}", "status").splitlines()
        masks = (int(line.split()[1], 16) for line in lines if line.startswith(("SigPnd:", "ShdPnd:")))
        return any(mask >> (signal.SIGKILL - 1) & 1 for mask in masks)


class _Server:
    def __init__(self, pipe: p.Pipe[p.FromServer, p.ToServer], setup: p.Setup, attached: Attached) -> None:
        self._pipe = pipe
        self._sources = sources_for(setup, pipe.send, self._report)
        self._notifier = Notifier(attached.devices)
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._notifier.pipe.connection, selectors.EVENT_READ, self._notifier.listen)
        self._check: p.Check | None = None
        self._notices_before_check = 0
        self._waiting_count: int | None = None  # the client may have that of an earlier server
        self._systems: list[FileSystem] = []
        self._selector.register(pipe.connection, selectors.EVENT_READ, lambda: self._obey(pipe.receive()))
        for index, (root, descriptor) in enumerate(zip(setup.paths, attached.devices, strict=True)):
            device = _Device(descriptor, partial(self._notifier.notify, index))
            self._systems.append(FileSystem(root, device, self._sources))
            self._selector.register(
                descriptor, selectors.EVENT_READ, partial(_serve, device, self._systems[-1])
            )
        if setup.nested:
            nesting = begin_nesting(attached)
            self._selector.register(nesting, selectors.EVENT_READ, partial(self._end_nesting, nesting))
        else:
            pipe.send(p.Ready(attached.has_namespace))

    def run(self, first_messages: list[p.ToServer]) -> None:
        self._obey(first_messages)
        ticked_at = time.monotonic()
        while not self._pipe.is_closed:
            now = time.monotonic()
            self._sources.blocks.tick(now)
            if now >= ticked_at + TICK_S:
                ticked_at = now
                self._tick()
            self._answer_check()
            self._notifier.pipe.flush()  # its acknowledgements bring the next turn
            self._pipe.flush()
            for key, _events in self._selector.select(TICK_S):
                key.data()

    def _tick(self) -> None:
        for system in self._systems:
            system.release_the_dying()
        waiting_count = len({pid for system in self._systems for pid in system.waiting_threads()})
        if waiting_count != self._waiting_count:
            self._waiting_count = waiting_count
            self._pipe.send(r.ReadsWaiting(waiting_count))

    def _obey(self, messages: list[p.ToServer]) -> None:
        names = self._sources.names
        blocks = self._sources.blocks
        for message in messages:
            match message:
                case r.Found() | r.Listing():
                    names.take(message)
                case r.Refused() | r.Blocks():
                    if isinstance(message, r.Blocks) or not names.take(message):
                        blocks.take(message)
                case r.Stale():
                    names.forget(set(message.paths))
                    for system in self._systems:
                        system.withdraw(set(message.paths))
                case p.WithPeer():
                    if message.question is not None:
                        blocks.relay(message.peer, message.question)
                    if message.answer is not None:
                        blocks.take_relayed(message.peer, message.answer)
                case p.Homes():
                    blocks.set_homes(message)
                case p.CacheBound():
                    self._sources.cache.set_bound(message.size_bytes)
                case p.Check():
                    self._check = message
                    self._notices_before_check = self._notifier.given
                case p.Setup():
                    raise AssertionError("a server is set up once")
                case _:
                    assert_never(message)

    def _answer_check(self) -> None:
        if self._check is not None and self._notifier.done >= self._notices_before_check:
            self._pipe.send(p.Checked(self._check.number))
            self._check = None

    def _end_nesting(self, nesting: int) -> None:
        self._selector.unregister(nesting)
        with open(nesting, "rb") as outcome:
            reason = os.fsdecode(outcome.read())
        os.wait()
        remedy = "share only folders that exist inside a read-only one"
        self._pipe.send(p.Ready(has_namespace=True) if reason == "." else CannotMount(reason, remedy).message)

    def _report(self, message: p.FromServer) -> None:
        self._pipe.send(message)
        self._pipe.flush()


def _serve(device: _Device, system: FileSystem) -> None:
    for _ in range(REQUESTS_PER_TURN):
        request = device.request()
        if request is None:
            return
        system.take(request)


def _main() -> None:
    pipe: p.Pipe[p.FromServer, p.ToServer] = p.Pipe(socket.socket(fileno=0), Decoder(p.ToServer))
    messages: list[p.ToServer] = []
    while not messages:
        messages = pipe.receive()
        if pipe.is_closed:
            return
    setup = messages.pop(0)
    assert isinstance(setup, p.Setup), "it is the first message"
    try:
        _Server(pipe, setup, attach(setup)).run(messages)
    except CannotMount as refusal:
        pipe.send(refusal.message)
    except (Exception, SystemExit) as error:
        pipe.send(p.Failed(setup.paths[0].path, f"its FUSE server has failed: {error!a:.500}"))
    pipe.flush()
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))  # nobody serves the devices any more
    unmount_below(os.fsdecode(setup.folder))  # the peer may be dead
    os._exit(0)  # objects would close their descriptors again


if __name__ == "__main__":
    _main()
