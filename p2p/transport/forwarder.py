"""Lasting SSH logins: those that forward Unix sockets to peers' ports, and those to jump hosts.

Clients and peers use them to reach a peer to which they cannot connect directly. A login is *attended* if ssh
may ask a person, for example for a password.

Theory
------
A login has no thread and never waits for the network. Each call looks at ssh and takes one step:

state       event                                     next
----------  ----------------------------------------  -------------------------------------------
resting     the pause is over                         queued
queued      its jump host's login has failed          resting
queued      that is open; it has the turn, if needed  logging in
logging in  ssh has created its control socket        open
logging in  ssh lacked a person who may be asked      queued, as an attended login
logging in  ssh has ended, or the limit has passed    resting, twice as long as before
open        a new target is asked for                 open; a second ssh requests the forwarding
open        ssh has ended, or its sockets were swept  resting; not at all after a lasting login

A process has one login to each jump host (`Gateway`), and all others go over that connection. So a person is
asked once for it, and a jump host that refuses us sees one attempt, however many hosts are behind it.

Servers count even an attempt without a password against an address. So a login that may ask begins as an
attended one (`p2p.transport.person`), which has no limit of ours.
"""

from __future__ import annotations

import atexit
import os
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from math import inf
from subprocess import DEVNULL

from p2p.errors import BadAddress, BadConfig
from p2p.transport import person
from p2p.transport.route import PENDING, Way
from p2p.transport.slow_logins import SlowLogin
from p2p.transport.ssh import (
    CONNECT_TIMEOUT_S,
    Settings,
    is_master_open,
    jump_option,
    last_words,
    settings_of,
    ssh_command,
    through,
)

LOGIN_LIMIT_S = 30.0  # beyond the user's own ConnectTimeout
LASTING_S = 5.0
# The first and the longest pause between logins, by the words of ssh.
_PAUSES_S = {
    "Connection refused": (0.5, 16.0),  # `ufw limit` refuses for as long as it sees six tries in 30 s
    "": (0.5, 4.0),
}
_DENIED_PAUSES_S = (10.0, 300.0)  # hosts ban addresses whose logins keep failing
_FAILURES = (OSError, BadAddress, BadConfig)


class _GatewayFailed(ConnectionError):
    """The login to a jump host has failed, so the host behind it has seen no attempt."""


class _LastingLogin:
    """A login that is made again when it ends, by the module's table. Threads may share it."""

    def __init__(self, host: str, jumps: Sequence[str], clock: Callable[[], float]) -> None:
        self._host = host
        self._jumps = jumps
        self._clock = clock
        self._lock = threading.RLock()
        self._options: Sequence[str] = ()
        self._settings: Settings | None = None  # of the present attempt
        self._gateway: Gateway | None = None
        self._master: Master | UsersMaster | None = None
        self._turn: person.Turn | None = None  # of an attended login, also after it has ended the turn
        self._expects_question = True
        self._failure = "it was closed"
        self._opened_at = self._give_up_at = inf
        self._retry_at = self._pause_s = 0.0

    def _is_open(self, now: float, *, may_ask: bool) -> bool:
        """Take a step. Raises one of `_FAILURES`, after which the caller calls `_rest`."""
        if self._master is None:
            self._master = self._begin(now, may_ask=may_ask)
        if self._master is None:
            return False
        if self._opened_at == inf and self._turn is not None:
            self._expects_question = self._turn.has_asked()
        try:
            is_open = self._master.is_open()
        except ConnectionError as error:
            if self._turn is None and may_ask and person.is_needed(str(error)) and person.is_there():
                self._expects_question = True
                self._log_out()
                return False
            raise
        if is_open:
            self._opened_at = self._give_up_at = min(self._opened_at, now)
            if self._turn is not None:
                self._turn.end()
        elif now >= self._give_up_at:
            raise ConnectionError("no login")
        return is_open

    def _begin(self, now: float, *, may_ask: bool) -> Master | UsersMaster | None:
        """Start ssh, unless the login is still queued."""
        settings = self._settings = self._settings or self._read_settings()
        options = list(self._options)
        if settings.jumps:
            self._gateway = gateway_to(settings.jumps)
            if not (path := self._gateway.master_path(may_ask=may_ask)):
                return None
            options.append(through(path))
        is_attended = may_ask and self._expects_question and person.is_there()
        if is_attended:
            self._turn = person.Turn.take()
            if self._turn is None:
                return None
        self._give_up_at = inf if is_attended else now + LOGIN_LIMIT_S + settings.connect_timeout_s
        return Master(self._host, options, settings, is_attended=is_attended)

    def _read_settings(self) -> Settings:
        return settings_of(self._host, self._jumps)

    def _rest(self, error: Exception, now: float) -> None:
        self._failure = str(error)
        was_refused = person.is_needed(self._failure) and not isinstance(error, _GatewayFailed)
        if now - self._opened_at >= LASTING_S:
            self._pause_s = 0.0
        else:
            pauses_s = next(pauses for words, pauses in _PAUSES_S.items() if words in self._failure)
            first_s, longest_s = _DENIED_PAUSES_S if was_refused else pauses_s
            self._pause_s = min(max(first_s, 2 * self._pause_s), longest_s)
        self._retry_at = now + self._pause_s
        self._log_out()

    def _log_out(self) -> None:
        master, self._master = self._master, None
        turn, self._turn = self._turn, None
        self._settings = None  # `Match exec` may answer differently in another network
        self._opened_at = inf
        if master is not None:
            master.close()
        if turn is not None:
            turn.end()


class Forwarder(_LastingLogin):
    """Keeps a login to one host for as long as it is asked for ways.

    Args:
        host: It is an SSH destination.
        options: They are passed on to ssh.
        jump: It replaces the configured jump hosts.
        may_ask: A person may be asked, for this host and its jump hosts.
        has_key: The options name a key, so the first login is unattended.
        is_configured: The user's configuration applies; if not, `options` must say so.
        clock: It returns monotonic seconds.
    """

    def __init__(
        self,
        host: str,
        options: Sequence[str] = (),
        *,
        jump: str = "",
        may_ask: bool = False,
        has_key: bool = False,
        is_configured: bool = True,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        super().__init__(host, [jump] if jump else [], clock)
        self._options = options
        self._may_ask = may_ask
        self._expects_question = not has_key
        self._is_configured = is_configured

    def way(self, target: str) -> Way:
        """Return the way to a HOST:PORT to which the host's sshd connects."""
        with self._lock:
            now = self._clock()
            if now >= self._retry_at:
                try:
                    if not self._is_open(now, may_ask=self._may_ask):
                        return PENDING
                    assert self._master is not None
                    assert not isinstance(self._master, UsersMaster)
                    return self._master.forward(target)
                except _FAILURES as error:
                    self._rest(error, now)
            return Way(failure=f"no tunnel through {self._host}: {self._failure}")

    def end_pause(self) -> None:
        """Try again at the next call, as the cause of a failure may be gone."""
        with self._lock:
            self._retry_at = self._pause_s = 0.0

    def close(self) -> None:
        """Log out, and stay so."""
        with self._lock:
            self._log_out()
            self._retry_at = inf
            if self._may_ask and self._gateway is not None:
                self._gateway.withdraw_question()

    def _read_settings(self) -> Settings:
        return super()._read_settings() if self._is_configured else Settings()


class Gateway(_LastingLogin):
    """The login to a jump host. It takes the user's own shared connection where there is one."""

    _is_stepping = False
    _lacked_person = False

    def master_path(self, *, may_ask: bool) -> str:
        """Return the control socket of the connection; "" while it is being made.

        Raises:
            ConnectionError: the login has failed, now or a short time ago.
        """
        with self._lock:
            if self._is_stepping:
                raise _GatewayFailed(f"jump host {self._host} is its own jump host")
            now = self._clock()
            can_ask_now = self._lacked_person and may_ask and person.is_there()
            if now >= self._retry_at or can_ask_now:
                self._is_stepping = True
                try:
                    return self._step(now, may_ask=may_ask)
                except _FAILURES as error:
                    self._lacked_person = self._turn is None and person.is_needed(str(error))
                    self._rest(error, now)
                finally:
                    self._is_stepping = False
            remedy = f"; if it asks for a password, use a terminal, or a ControlMaster for {self._host}"
            raise _GatewayFailed(
                f"jump host {self._host}: {self._failure.rstrip('.')}{remedy if self._lacked_person else ''}"
            )

    def withdraw_question(self) -> None:
        """End an attended login that is not complete, as nobody waits for it any more."""
        with self._lock:
            if self._turn is not None and self._opened_at == inf:
                self._log_out()
            elif self._master is None and self._gateway is not None:
                self._gateway.withdraw_question()

    def renew(self) -> None:
        """End a connection that may have stalled, unless a person would have to be asked again."""
        with self._lock:
            if self._opened_at < inf and not (self._turn is not None and self._turn.has_asked()):
                self._log_out()

    def _step(self, now: float, *, may_ask: bool) -> str:
        if self._opened_at < inf:
            assert self._master is not None
            try:
                if self._master.is_open():
                    return self._master.path
            except ConnectionError:
                if now - self._opened_at < LASTING_S:
                    raise
            self._pause_s = 0.0
            self._log_out()  # nobody was looking when it ended, so the caller should not pay for that
        if self._master is None:
            settings = self._settings = self._settings or self._read_settings()
            if is_master_open(settings.master_path):
                return settings.master_path
        if not self._is_open(now, may_ask=may_ask):
            return ""
        assert self._master is not None
        path = self._master.path
        if isinstance(self._master, UsersMaster):  # from now on it is theirs
            self._log_out()
        return path

    def _begin(self, now: float, *, may_ask: bool) -> Master | UsersMaster | None:
        settings = self._settings
        assert settings is not None
        if not (settings.keeps_master and may_ask and person.is_there()):
            return super()._begin(now, may_ask=may_ask)
        self._turn = person.Turn.take()
        if self._turn is None:
            return None
        self._give_up_at = inf
        # It outlives this process, so ssh passes earlier jump hosts by itself. They may ask, without a limit.
        options = jump_option(self._jumps)
        if not (settings.connect_timeout_s or settings.jumps or settings.has_proxy):
            options.append(f"-oConnectTimeout={CONNECT_TIMEOUT_S}")
        return UsersMaster(self._host, options, settings)


_gateways: dict[tuple[str, ...], Gateway] = {}
os.register_at_fork(after_in_child=_gateways.clear)  # a child cannot watch its parent's ssh


def gateway_to(jumps: tuple[str, ...]) -> Gateway:
    """Return this process's login to the last of these jump hosts, which the others lead to."""
    return _gateways.setdefault(jumps, Gateway(jumps[-1], jumps[:-1], time.monotonic))


def renew_gateways() -> None:
    """Call `Gateway.renew` for all, as this machine may have changed networks."""
    for gateway in list(_gateways.values()):
        gateway.renew()


# -- masters --------------------------------------------------------------------------------------------
#
# The ssh processes that hold a connection open, and take requests at a control socket.
#
# The sockets of a `Master` are in a private directory, so other users cannot connect to them or take their
# place. Each login has its own, so a link never stays attached to an earlier one.
#
# A client learns of peers while it runs, so each forwarding is added through the control socket. A SOCKS
# proxy (`ssh -D`) would be simpler, but libzmq 4.3.5 aborts the process when a socket is closed after its
# proxy has refused a connection.
#
# ssh runs no remote command, so a host that only allows forwarding will do. A shell beside it waits for the
# end of a pipe from this process and then stops it, so it does not outlive even a killed process. It ignores
# Ctrl-C, because an interrupted command may still have to cancel its job.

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
