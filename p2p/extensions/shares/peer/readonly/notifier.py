"""Passes a server's notices to the kernel, from a process of its own.

A notice waits, even beyond SIGKILL, for the requests in its folder. So the server cannot write it. Nor can a
thread: it would keep the device open after the server's death, and those requests would never end. This
process has only a clone of each device, and the kernel ends a request when the one that has read it closes.

This module forks, and writes to the FUSE device.
"""

from __future__ import annotations

import fcntl
import os
import socket
import struct
from collections.abc import Sequence
from contextlib import suppress

from msgspec.msgpack import Decoder

from p2p.extensions.shares.peer.readonly.attaching import DEVICE
from p2p.extensions.shares.peer.readonly.pipe import Pipe

_CLONE = 0x8004E500  # FUSE_DEV_IOC_CLONE on x86 and ARM


class Notifier:
    """The server's handle on the process that writes its notices.

    Attributes:
        given, done: They count the notices so far, and those that have taken effect.
    """

    def __init__(self, devices: Sequence[int]) -> None:
        clones = list(map(_clone, devices))
        ours, theirs = socket.socketpair()
        if os.fork() == 0:
            try:
                for descriptor in (0, ours.fileno(), *devices):
                    os.close(descriptor)
                _pass_on(Pipe(theirs, Decoder(tuple[int, bytes])), clones)
            finally:
                os._exit(0)
        for descriptor in (theirs.detach(), *clones):
            os.close(descriptor)
        ours.setblocking(False)
        self.given = 0
        self.done = 0
        self.pipe: Pipe[tuple[int, bytes], int] = Pipe(ours, Decoder(int))

    def notify(self, device: int, notice: bytes) -> None:
        """Have a notice written to the device with this index, after the next `pipe.flush`."""
        self.given += 1
        self.pipe.send((device, notice))

    def listen(self) -> None:
        """Take note of progress. Raises `ChildProcessError` if the kernel may stay stale."""
        self.done += sum(self.pipe.receive())
        if self.pipe.is_closed:
            raise ChildProcessError("the process for notices has ended")


def _clone(device: int) -> int:
    clone = os.open(DEVICE, os.O_RDWR)
    fcntl.ioctl(clone, _CLONE, struct.pack("=I", device))
    return clone


def _pass_on(pipe: Pipe[int, tuple[int, bytes]], devices: Sequence[int]) -> None:
    while not pipe.is_closed:
        notices = pipe.receive()
        for device, notice in notices:
            with suppress(FileNotFoundError):  # the kernel has forgotten it by itself
                os.write(devices[device], notice)
        pipe.send(len(notices))
        pipe.flush()
