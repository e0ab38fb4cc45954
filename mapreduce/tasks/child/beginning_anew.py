"""Replaces a child's program by a new interpreter, which goes on with the same socket.

Shell: replaces this process.
"""

from __future__ import annotations

import io
import os
import socket
import sys
from collections.abc import Mapping
from typing import NoReturn


class ContinuedStream:
    """Reads the parent's messages, also across a restart by `begin_anew`.

    The old interpreter may have received bytes that it had not handled yet. It leaves them in a file, whose
    descriptor is the new one's argument. They are read first, and then the socket.
    """

    def __init__(self, stream: io.BufferedReader) -> None:
        self._stream = stream
        self._inherited = io.BytesIO()
        for descriptor in sys.argv[1:]:
            with open(int(descriptor), "rb") as sent:
                self._inherited = io.BytesIO(sent.read())
        del sys.argv[1:]

    def read(self, size_bytes: int) -> bytes:
        """Return so many bytes, or fewer at the end."""
        inherited = self._inherited.read(size_bytes)
        return inherited + self._stream.read(size_bytes - len(inherited))

    def unread(self, channel: socket.socket) -> bytes:
        """Return what has left the socket, and was not read yet."""
        channel.setblocking(False)
        try:
            return self._inherited.read() + self._stream.peek()
        finally:
            channel.setblocking(True)


def begin_anew(channel: socket.socket, first: bytes, variables: Mapping[str, str] = {}) -> NoReturn:
    """Start the interpreter with further variables. It reads these bytes before those of the socket."""
    from tempfile import TemporaryFile

    from mapreduce.tasks.starting.interpreter import child_command

    # Without a name, as the job may be over by now, and its directory gone.
    with TemporaryFile() as sent:
        sent.write(first)
        sent.seek(0)
        for descriptor in (sent.fileno(), channel.fileno()):
            os.set_inheritable(descriptor, True)
        command = [*child_command(channel.fileno()), str(sent.fileno())]
        os.execve(sys.executable, command, {**os.environ, **variables})
