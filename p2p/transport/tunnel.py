"""`--via HOST`: clients connect to loopback ports that ssh forwards to the peers. Peers never do.

Theory
------
A command makes several clients in several threads, and all of them need the same route. So routes belong to
the process: `choose` names the SSH host, for one ring or for all, and the transport calls `endpoint_for`
whenever it opens a link. The first call logs in, and a later call logs in again if ssh has ended. A command
that asks no peer starts no ssh.

A client learns of peers while it runs, so each forwarding is added through ssh's control socket. A SOCKS
proxy (`ssh -D`) would be simpler, but libzmq 4.3.5 aborts the process when a socket is closed after its
proxy has refused a connection.

ssh runs no remote command, so a host that only allows forwarding will do. A shell beside it waits for the
end of a pipe from this process and then stops it, so it does not outlive even a killed client. It ignores
Ctrl-C, because an interrupted command may still have to cancel its job.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
from typing import TYPE_CHECKING

from p2p.errors import NoPeerReached

if TYPE_CHECKING:
    from subprocess import Popen

__all__ = ["choose", "endpoint_for", "is_tunnelled"]

LOGIN_LIMIT_S = 120.0  # a person may have to type a password
FORWARD_LIMIT_S = 10.0
RETRY_S = 2.0
# Arguments: the directory of the control socket, then the command.
_GUARDED = """trap "" INT; directory=$1; shift; exec 3<&0
(trap "" HUP TERM; read -r _ <&3; kill $$; rm -rf "$directory") >/dev/null 2>&1 &
exec "$@" </dev/null 3<&-
"""


class _Tunnel:
    def __init__(self, host: str) -> None:
        self.host = host
        self._endpoints: dict[str, str] = {}  # by the peer's address; open links keep theirs across logins
        self._control = ""
        self._process: Popen[bytes] | None = None
        self._retry_at = 0.0
        self._lock = threading.Lock()

    def endpoint(self, address: str) -> str:
        import socket

        with self._lock:
            is_first = not self._endpoints
            if not self._is_open and (is_first or time.monotonic() > self._retry_at):
                try:
                    self._log_in()
                except NoPeerReached:
                    if is_first:
                        raise
                    # Links fail meanwhile, and clients retry as after any network fault.
                    self._retry_at = time.monotonic() + RETRY_S
            if address not in self._endpoints:
                with socket.create_server(("127.0.0.1", 0)) as free:
                    self._endpoints[address] = f"127.0.0.1:{free.getsockname()[1]}"
                self._forward(address)
            return self._endpoints[address]

    @property
    def _is_open(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def _log_in(self) -> None:
        import atexit
        import subprocess
        import tempfile

        from p2p.transport.ssh import last_words, ssh_command

        self.close()
        # A socket's path has about 100 bytes at most, so TMPDIR may be too long.
        directory = tempfile.mkdtemp(prefix="ringreduce-via-", dir="/tmp")
        self._control = f"{directory}/ssh"
        options = ("-N", "-M", f"-S{self._control}", "-oControlPersist=no", "-oClearAllForwardings=yes")
        with tempfile.TemporaryFile() as errors:
            try:
                self._process = subprocess.Popen(
                    ["/bin/sh", "-c", _GUARDED, "sh", directory, *ssh_command(self.host, *options)],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.DEVNULL,
                    stderr=errors,
                )
            except Exception:
                os.rmdir(directory)
                raise
            atexit.register(self.close)
            deadline = time.monotonic() + LOGIN_LIMIT_S
            while not os.path.exists(self._control):  # ssh creates it once it has logged in
                if not self._is_open or time.monotonic() > deadline:
                    self.close()
                    errors.seek(0)
                    reason = last_words(errors.read()) or "no login"
                    raise NoPeerReached(f"no tunnel through {self.host}: {reason}")
                time.sleep(0.01)
        for address in self._endpoints:
            self._forward(address)

    def _forward(self, address: str) -> None:
        """Ask the running ssh for a forwarding. If that fails, links to the address fail and say so."""
        import subprocess

        from p2p.transport.ssh import ssh_command

        request = (
            f"-F{os.devnull}",
            f"-S{self._control}",
            "-Oforward",
            f"-L{self._endpoints[address]}:{address}",
        )
        with contextlib.suppress(subprocess.TimeoutExpired):
            subprocess.run(
                ssh_command(self.host, *request),
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=FORWARD_LIMIT_S,
                check=False,
            )

    def close(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            with process:
                process.terminate()


_tunnels: dict[str | None, _Tunnel] = {}


def choose(host: str, ring: str | None = None) -> None:
    """Route this process's clients through an SSH host, or directly if `host` is "".

    Args:
        host: an SSH destination.
        ring: the public key of the ring to which this applies; None for all.
    """
    if ring in _tunnels and _tunnels[ring].host != host:
        _tunnels.pop(ring).close()
    if host:
        _tunnels.setdefault(ring, _Tunnel(host))


def is_tunnelled(ring: str) -> bool:
    """Whether clients reach the ring with this public key through an SSH host."""
    return ring in _tunnels or None in _tunnels


def endpoint_for(ring: str, address: str) -> str:
    """Return where a client connects to reach a peer of the ring with this public key.

    Raises:
        NoPeerReached: the first login failed.
    """
    tunnel = _tunnels.get(ring) or _tunnels.get(None)
    return tunnel.endpoint(address) if tunnel else address
