"""The ssh processes that hold a connection open, and take requests at a control socket.

The sockets of a `Master` are in a private directory, so other users cannot connect to them or take their
place. Each login has its own, so a link never stays attached to an earlier one.

A client learns of peers while it runs, so each forwarding is added through the control socket. A SOCKS proxy
(`ssh -D`) would be simpler, but libzmq 4.3.5 aborts the process when a socket is closed after its proxy has
refused a connection.

ssh runs no remote command, so a host that only allows forwarding will do. A shell beside it waits for the
end of a pipe from this process and then stops it, so it does not outlive even a killed process. It ignores
Ctrl-C, because an interrupted command may still have to cancel its job.
"""

from __future__ import annotations

import atexit
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Sequence
from subprocess import DEVNULL

from p2p.transport import person
from p2p.transport.route import PENDING, Way
from p2p.transport.slow_logins import SlowLogin
from p2p.transport.ssh import Settings, last_words, ssh_command

MAX_LOG_BYTES = 64 << 10
# At a lower log level, ssh hides the server's banner.
_MASTER = ("-N", "-M", "-oControlPersist=no", "-oClearAllForwardings=yes", "-oLogLevel=INFO")
# Arguments: the directory of the control socket, then the command.
_GUARDED = """trap "" INT; directory=$1; shift; exec 3<&0
(trap "" HUP TERM; read -r _ <&3; kill $$; rm -rf "$directory") >/dev/null 2>&1 &
exec "$@" </dev/null 2>>"$directory/errors" 3<&-
"""
_ENDED = "the connection has ended"
_CLOSED_PORT = re.compile(rb"^channel \d+: open failed: .*", re.MULTILINE)


class Master:
    """One ssh process of ours, and its forwardings.

    Attributes:
        path: The control socket of ssh is there.
    """

    def __init__(self, host: str, options: Sequence[str], settings: Settings, *, is_attended: bool) -> None:
        self._host = host
        self._requests: dict[str, tuple[str, subprocess.Popen[bytes]]] = {}  # with the path, by target
        # A socket's path has about 100 bytes at most, so TMPDIR may be too long.
        self._directory = tempfile.mkdtemp(prefix="ringreduce-via-", dir="/tmp")
        self.path = f"{self._directory}/ssh"
        self._errors = open(f"{self._directory}/errors", "a+b", buffering=0)  # noqa: SIM115  # until `close`
        self._login = SlowLogin(host, self._errors.fileno(), time.monotonic())
        self._was_open = False
        batch = () if is_attended else ("-oBatchMode=yes",)
        timeouts = settings.timeouts(is_attended=is_attended)
        # A prompt catches SIGINT although it is ignored, and ssh would then send an empty password.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
        try:
            command = ssh_command(host, *_MASTER, f"-S{self.path}", *batch, *options, *timeouts)
            self._process = subprocess.Popen(
                ["/bin/sh", "-c", _GUARDED, "sh", self._directory, *command],
                stdin=subprocess.PIPE,
                stdout=DEVNULL,
                stderr=DEVNULL,
                env=None if is_attended else person.unattended_variables(settings),
                start_new_session=not is_attended,
            )
            atexit.register(self.close)
        except Exception:
            self._errors.close()
            shutil.rmtree(self._directory)
            raise
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def is_open(self) -> bool:
        """Whether ssh has logged in. Raises `OSError` if it has ended."""
        if self._errors.closed:  # at the exit, by another thread
            raise ConnectionError(_ENDED)
        if self._process.poll() is not None:
            self._errors.seek(0)
            raise ConnectionError(last_words(_CLOSED_PORT.sub(b"", self._errors.read())) or _ENDED)
        if not os.path.exists(self.path):
            self._login.show_news(time.monotonic())
            return False
        # A banner does not explain a later end, and each connection to a closed port adds a line.
        if not self._was_open or os.fstat(self._errors.fileno()).st_size > MAX_LOG_BYTES:
            self._errors.truncate(0)
        self._was_open = True
        return True

    def forward(self, target: str) -> Way:
        """Return the way to a HOST:PORT. Raises `OSError` if ssh refuses."""
        if target not in self._requests:
            path = f"{self._directory}/{len(self._requests)}"
            options = (f"-F{os.devnull}", f"-S{self.path}", "-Oforward", f"-L{path}:{target}")
            command = ssh_command(self._host, *options)
            request = subprocess.Popen(
                command, stdin=DEVNULL, stdout=DEVNULL, stderr=DEVNULL, start_new_session=True
            )
            self._requests[target] = path, request
        path, request = self._requests[target]
        if request.poll() is None:
            return PENDING
        if not os.path.exists(path):
            raise ConnectionError(f"ssh does not forward to {target}")
        return Way(path=path)

    def close(self) -> None:
        """Log out."""
        atexit.unregister(self.close)
        for _, request in self._requests.values():
            with request:
                request.kill()
        with self._errors, self._process:
            self._process.terminate()


class UsersMaster:
    """An attended login that opens the user's own `ControlMaster`, as `ssh HOST` would.

    It stays for as long as their `ControlPersist` says, so it gets no option that their later logins would
    notice.

    Attributes:
        path: The control socket of ssh is there.
    """

    def __init__(self, host: str, options: Sequence[str], settings: Settings) -> None:
        self.path = settings.master_path
        command = ssh_command(host, "-f", "-N", *options, is_users_own=True)
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115  # until `close`
        self._process = subprocess.Popen(command, stdin=DEVNULL, stdout=DEVNULL, stderr=self._errors)
        self._login = SlowLogin(host, self._errors.fileno(), time.monotonic())
        atexit.register(self.close)

    def is_open(self) -> bool:
        """Whether ssh has logged in, and gone to the background. Raises `OSError` if it has ended."""
        code = self._process.poll()
        if code is None:
            self._login.show_news(time.monotonic())
            return False
        if code or not os.path.exists(self.path):
            self._errors.seek(0)
            raise ConnectionError(last_words(self._errors.read()) or _ENDED)
        return True

    def close(self) -> None:
        """End a login that is not complete."""
        atexit.unregister(self.close)
        with self._errors, self._process:
            self._process.terminate()
