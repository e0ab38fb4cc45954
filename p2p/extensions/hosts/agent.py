"""Runs on a host for the length of one SSH login: installs ringreduce there, starts and stops its peer.

The source of this module is sent over standard input, so it uses only the standard library of Python 3.9 and
the modules that `p2p.extensions.hosts.login` sends with it. Each request is a line of JSON, `[METHOD,
ARGUMENTS]`, that calls a method of `Agent`. Each answer is a line that begins with `MARK`, because login
scripts may print too.

A peer's directory holds `env-DIGEST/` (a virtual environment), `python-VERSION/` (if the host has none),
`keys/`, `ssh/` (`p2p.extensions.hosts.ssh_access`), `data/`, `peer.log`, `started.json` (how the peer was
started) and `hosts.json` (`p2p.extensions.hosts.taking_up`). The peer's lock on `data/lock` tells whether it
runs, so a stale process id is never signalled.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import getpass
import json
import os
import platform
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import sysconfig
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import IO, Any

from p2p.extensions.hosts.authorized_keys import loose_paths, set_ports
from p2p.extensions.hosts.booting import never_start_at_boot, start_at_boot, starts_at_boot
from p2p.extensions.hosts.found_rings import (
    COPY_FILE,
    directories,
    directory_here,
    link,
    pid_by_command,
    text_of,
    unlink,
)
from p2p.extensions.hosts.programs import TIMED_OUT, Failure, last_line, peer_variables, run

MARK = "ringreduce-agent:"
START_LIMIT_S = 120.0
STOP_LIMIT_S = 60.0  # a leaving peer hands on its data for up to 20 s
PROBE_LIMIT_S = 3.0
SSH_LIMIT_S = 20.0
PROOF_LIMIT_S = 120.0
SSH_FOLDER = "ssh"
MAX_LOG_BYTES = 16 << 20  # a larger log becomes peer.log.1 at the next start
_IMPORT_CHECK = "import msgpack, msgspec, xxhash, zmq, zstandard"
_COMPILING, _PROOF = "p2p.extensions.hosts.compiling", "p2p.extensions.hosts.proof"
_HOST_ADVICE, _HOST_LINKS = "p2p.extensions.shares.peer.host_advice", "p2p.extensions.shares.peer.host_links"


def this_platform() -> dict[str, str]:
    """Describe what decides which compiled packages run here."""
    libc, version = platform.libc_ver()
    return {
        "system": sys.platform,
        "machine": platform.machine(),
        "libc": libc,
        "version": platform.mac_ver()[0] or version,
    }


class Agent:
    """Answers the requests of one login: each is a method. `open` comes first."""

    def __init__(self, source: IO[bytes], directory: Path = Path()) -> None:
        self._source = source
        self._directory = directory
        self._listeners: list[threading.Thread] = []
        self._is_starting = threading.Event()
        self._log_bytes = 0  # before the peer was stopped

    def open(self, directory: str, parent: str, cluster: str, ring: str) -> dict[str, Any]:
        """Choose the peer's directory, unless it is given, and describe the host. Changes nothing."""
        self._directory = Path(directory) if directory else directory_here(parent, cluster, ring)
        last_start = self._last_start()
        environment = self._directory / f"env-{last_start.get('digest')}"
        return {
            "directory": directory or str(self._directory),
            "bits": 64 if sys.maxsize > 1 << 32 else 32,  # a 64-bit kernel may run a 32-bit system
            "platform": this_platform(),
            "ip": _sshd_address()[0],
            "installed": [
                path.parent.name.removeprefix("env-")
                for path in self._directory.glob("env-*/complete")
                if not _why_broken(path.parent)  # the host's Python may have been upgraded or removed
            ],
            "started": last_start if self._pid() else None,
            "last_start": last_start,
            "release": _constant_in(environment, "RELEASE"),
            "level": int(_constant_in(environment, "LEVEL") or 0) if last_start else None,
            "has_data": os.path.exists(self._directory / "data"),
        }

    def _last_start(self) -> Any:
        with contextlib.suppress(ValueError):
            return json.loads(text_of(self._directory / "started.json"))
        return {}

    def describe_ring(self) -> dict[str, Any]:
        """Return what another computer needs of the peer's directory."""
        return {
            "directory": str(self._directory),
            "keys": text_of(self._directory / "keys/keys.json"),
            "copy": text_of(self._directory / COPY_FILE),
            "identity": text_of(self._directory / SSH_FOLDER / "ssh_key"),
            "routes": text_of(self._directory / SSH_FOLDER / "routes.json"),
            "last_start": self._last_start(),
            "is_running": bool(self._pid()),
            "at_boot": starts_at_boot(self._directory),
        }

    def find_rings(self, parent: str) -> list[dict[str, Any]]:
        """Call `describe_ring` for each peer that the user has on this host."""
        return [Agent(self._source, directory).describe_ring() for directory in directories(parent)]

    def store_copy(self, text: str, cluster: str, keys: str) -> None:
        """Keep the ring's list of hosts where `find_rings` finds it, after its `keys` if they are given."""
        if self._directory.is_dir():
            if keys:
                self.store_keys(keys)
            _store_privately(self._directory / COPY_FILE, text)
            link(self._directory, cluster)

    def route(self, ip: str) -> str:
        """Return the local address that leads to another one. Sends nothing."""
        with socket.socket(_family(ip), socket.SOCK_DGRAM) as probe:
            probe.connect((ip, 9))
            return str(probe.getsockname()[0])

    def lacks_ip(self, ip: str) -> bool:
        """Whether no interface has this address."""
        try:
            with socket.socket(_family(ip)) as probe:
                probe.bind((ip, 0))
        except OSError as error:
            return error.errno == errno.EADDRNOTAVAIL
        return False

    def install(self, digest: str, size_bytes: int) -> str:
        """Make an environment of the zip file that follows the request.

        Returns:
            Why its compiled packages cannot be imported; "" if they can.
        """
        import venv
        import zipfile

        root = self._directory / f"env-{digest}"
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        shutil.rmtree(root, ignore_errors=True)
        with tempfile.TemporaryFile(dir=self._directory) as file:
            while file.tell() < size_bytes:
                if not file.write(self._source.read(min(1 << 20, size_bytes - file.tell()))):
                    raise Failure("the connection ended during the upload")
            venv.EnvBuilder(symlinks=True).create(root)
            packages = sysconfig.get_path("purelib", "venv", {"base": str(root)})
            with zipfile.ZipFile(file) as archive:
                for member in archive.infolist():
                    path = archive.extract(member, packages)
                    if member.external_attr >> 16 & 0o100:
                        os.chmod(path, 0o755)
        python = root / "bin/python"
        command = root / "bin/ringreduce"
        command.write_text(f'#!/bin/sh\nexec {shlex.quote(str(python))} -P -m p2p.cli "$@"\n')
        command.chmod(0o755)
        if problem := _why_broken(root):
            shutil.rmtree(root)
            return problem
        os.sync()  # or a power cut could leave the mark without the files
        (root / "complete").touch()
        return ""

    def build_core(self, digest: str) -> str:
        """Build an environment's compiled core, unless it loads.

        Returns:
            Why the peer has to run without it; "" if it has the core, or the last call gave this reason.
        """
        root = self._directory / f"env-{digest}"
        code, _, problem = run(str(root / "bin/python"), "-I", "-m", _COMPILING)
        if not code:
            return ""
        reason = problem or f"its build ended with exit code {code}"
        reported = root / "no-core"
        with contextlib.suppress(OSError):
            if reported.exists() and reported.read_text("utf-8") == reason:
                return ""
            reported.write_text(reason, "utf-8")
        return reason

    def prove(self, digest: str) -> bool:
        """Have an environment make a real call, and return whether it has ended in time."""
        words = [f"{self._directory}/env-{digest}/bin/python", "-I", "-m", _PROOF]
        with tempfile.TemporaryDirectory(prefix="env-proof-", dir=self._directory) as scratch:
            variables = peer_variables() | dict.fromkeys(("XDG_STATE_HOME", "XDG_CACHE_HOME"), scratch)
            code, _, problem = run(*words, variables=variables, limit_s=PROOF_LIMIT_S)
        if code not in (0, TIMED_OUT):
            raise Failure(f"a call does not run there: {problem or f'exit code {code}'}")
        return not code

    def store_keys(self, text: str) -> None:
        """Write `keys.json`. A running peer notices the change."""
        keys = self._directory / "keys"
        with contextlib.suppress(FileNotFoundError):
            if (keys / "keys.json").read_text() == text:
                return
        _store_privately(keys / "keys.json", text)

    def describe_sshd(self) -> dict[str, Any]:
        """Return the user, and the address and one key of the sshd of this login."""
        if not (shutil.which("ssh") and shutil.which("ssh-keyscan")):
            raise Failure("--over-ssh needs ssh and ssh-keyscan there: install OpenSSH's client")
        ip, port = _sshd_address()
        for kind in ("ed25519", "ecdsa", "rsa"):
            listing = run("ssh-keyscan", "-t", kind, "-p", str(port), ip)[1].decode()
            if found := re.search(r"(?m)^[^#\s]+ (\S+ \S+)$", listing):
                return {"user": getpass.getuser(), "ip": ip, "port": port, "host_key": found[1]}
        raise Failure(f"--over-ssh needs an sshd there, and none answers on port {port} of {ip}")

    def authorize(self, **arguments: Any) -> bool:
        """Call `set_ports` for this user."""
        try:
            return set_ports(Path.home() / ".ssh/authorized_keys", **arguments)
        except OSError as error:
            raise Failure(f"~/.ssh/authorized_keys cannot be changed: {error.strerror or error}") from None

    def loose_ssh_paths(self) -> list[str]:
        """Call `loose_paths` for this user."""
        return loose_paths(Path.home() / ".ssh/authorized_keys", Path.home())

    def store_ssh(self, files: dict[str, str]) -> None:
        """Replace these files of the SSH folder, in their order."""
        for name, text in files.items():
            _store_privately(self._directory / SSH_FOLDER / name, text)

    def delete_ssh(self) -> None:
        """Remove the SSH folder."""
        shutil.rmtree(self._directory / SSH_FOLDER, ignore_errors=True)

    def try_ssh(self, logins: list[list[str]]) -> list[str]:
        """Run ssh with each list of arguments, and return why it fails; "" if it does not."""
        with ThreadPoolExecutor(8) as pool:  # sshd drops logins from the tenth at a time
            return list(pool.map(_why_ssh_fails, logins))

    def listen(self, ip: str, ports: list[int]) -> None:
        """Hold the peer's ports until it starts, so that other hosts can probe them."""
        for port in ports:
            try:
                server = socket.create_server((ip, port), family=_family(ip))
            except OSError as error:
                raise Failure(
                    f"cannot listen on port {port} of {ip}: {os.strerror(error.errno or 0)};"
                    " choose another port with --port, or another address with HOST=IP"
                ) from None
            self._listeners.append(threading.Thread(target=self._hang_up, args=[server], daemon=True))
            self._listeners[-1].start()

    def _hang_up(self, server: socket.socket) -> None:
        """End each connection, because the ssh of a probe waits for that."""
        with server:
            server.settimeout(0.05)
            while not self._is_starting.is_set():
                with contextlib.suppress(OSError):
                    server.accept()[0].close()

    def probe(self, targets: list[tuple[str, int]]) -> list[bool]:
        """Return for each (IP, port) whether a connection succeeds."""
        with ThreadPoolExecutor(64) as pool:
            return list(pool.map(_is_open, targets))

    def start(self, digest: str, arguments: list[str], join: list[str], nice: int = 0) -> None:
        """Start the peer in a session of its own, and wait until it is ready."""
        self._is_starting.set()
        for listener in self._listeners:
            listener.join()
        root = self._directory / f"env-{digest}"
        log = self._directory / "peer.log"
        if log.exists() and log.stat().st_size > MAX_LOG_BYTES:
            log.replace(self._directory / "peer.log.1")
        started = {"digest": digest, "arguments": arguments, **({"nice": nice} if nice else {})}
        (self._directory / "started.json").write_text(json.dumps(started))
        with log.open("ab") as output, log.open("rb") as written:
            written.seek(0, os.SEEK_END)
            peer = subprocess.Popen(
                self._command(digest, arguments, join, nice),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd=self._directory,
                env=peer_variables(),
                start_new_session=True,
            )
            deadline = time.monotonic() + START_LIMIT_S
            text = b"\n"
            while b"\nready " not in text:
                if peer.poll() is not None or time.monotonic() > deadline:
                    peer.kill()
                    reason = last_line(text + written.read()).removeprefix("error: ")
                    raise Failure(f"the peer did not start: {reason or 'it printed nothing'} (see {log})")
                time.sleep(0.05)
                text += written.read()
        for other in self._directory.glob("env-*"):
            if other != root:
                shutil.rmtree(other, ignore_errors=True)

    def _command(self, digest: str, arguments: list[str], join: list[str], nice: int) -> list[str]:
        places = [f"--data={self._directory / 'data'}", f"--keys={self._directory / 'keys'}"]
        words = [f"{self._directory}/env-{digest}/bin/ringreduce", "peer", *arguments, *places]
        return [*(["nice", "-n", str(nice)] if nice else []), *words, *(f"--join={one}" for one in join)]

    def at_boot(self, digest: str, arguments: list[str], join: list[str], nice: int = 0) -> str:
        """Have the peer start with its host, and return by what."""
        return start_at_boot(self._directory, self._command(digest, arguments, join, nice))

    def never_at_boot(self) -> None:
        """Undo `at_boot`, if it was called."""
        never_start_at_boot(self._directory)

    def stop(self) -> bool:
        """Have the peer leave, and kill it if it does not. Returns whether it was running."""
        was_running = bool(self._pid_to_stop())
        with contextlib.suppress(OSError):
            self._log_bytes = (self._directory / "peer.log").stat().st_size
        for number in (signal.SIGTERM, signal.SIGKILL):
            if pid := self._pid_to_stop():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, number)
            deadline = time.monotonic() + STOP_LIMIT_S
            while self._pid_to_stop() and time.monotonic() < deadline:
                time.sleep(0.05)
        if pid := self._pid_to_stop():
            raise Failure(f"the peer (process {pid}) does not end")
        return was_running

    def _pid_to_stop(self) -> int:
        """A peer outlives the loss of its disk, and with it of its lock file."""
        return self._pid() if (self._directory / "data/lock").exists() else pid_by_command(self._directory)

    def free_bytes(self) -> int:
        """Return the free space of the disk that holds the peer's data."""
        return shutil.disk_usage(self._directory / "data").free

    def blocked_paths(self, digest: str, inodes: dict[str, int]) -> Any:
        """Return those of the client's paths that workers cannot use here, and a command that would help."""
        words = [f"{self._directory}/env-{digest}/bin/python", "-I", "-m", _HOST_ADVICE]
        code, output, _ = run(*words, text=json.dumps(inodes).encode(), limit_s=PROOF_LIMIT_S)
        return [[], ""] if code else json.loads(output)

    def left_behind(self) -> str:
        """Return what the peer has said, since `stop` was called, about data that only it holds."""
        with contextlib.suppress(OSError), (self._directory / "peer.log").open("rb") as log:
            log.seek(self._log_bytes)
            return "".join(re.findall(r"leaves with the only .*", log.read().decode(errors="replace"))[-1:])
        return ""

    def delete(self) -> None:
        """Remove what `up` has put into the peer's directory, and the directory if that was all."""
        unlink(self._directory)
        for journal in self._directory.glob("data/jobs/share-*/made-on-host"):  # the host has crashed
            for python in self._directory.glob("env-*/bin/python"):
                run(str(python), "-I", "-m", _HOST_LINKS, os.path.realpath(journal.parent))
        files = ("peer.log", "peer.log.1", "started.json", COPY_FILE)
        for pattern in ("env-*", "keys", SSH_FOLDER, "data", *files):
            for path in self._directory.glob(pattern):
                if path.is_dir() and not path.is_symlink():
                    shutil.rmtree(path)
                else:
                    path.unlink()
        for path in self._directory.glob("python-*"):
            shutil.rmtree(path, ignore_errors=True)  # we may run on it, and NFS keeps open files
        with contextlib.suppress(OSError):
            self._directory.rmdir()

    def _pid(self) -> int:
        """Return the process id of the running peer, 0 if none runs."""
        with contextlib.suppress(FileNotFoundError), (self._directory / "data/lock").open("rb") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                return int(lock.read().strip() or 0)
        return 0


def _store_privately(path: Path, text: str) -> None:
    path.parent.mkdir(mode=0o700, exist_ok=True)
    with tempfile.NamedTemporaryFile("w", dir=path.parent, delete=False) as file:
        file.write(text)
    os.replace(file.name, path)


def _sshd_address() -> tuple[str, int]:
    words = os.environ.get("SSH_CONNECTION", "").split()
    return (words[2].removeprefix("::ffff:"), int(words[3])) if len(words) == 4 else ("", 22)


def _why_ssh_fails(arguments: list[str]) -> str:
    words = ["ssh", "-oConnectTimeout=10", "-oLogLevel=INFO", *arguments]
    try:
        done = subprocess.run(words, input=b"", capture_output=True, timeout=SSH_LIMIT_S, check=False)
    except subprocess.TimeoutExpired:
        return f"no answer within {SSH_LIMIT_S:.0f} s"
    return (done.stderr.decode(errors="replace").strip() or "ssh fails") if done.returncode else ""


def _constant_in(root: Path, name: str) -> str:
    """Read a constant of `membership.features`; "" if unknown. The environment's Python may be gone."""
    for path in root.glob("lib/*/site-packages/membership/features.py"):
        if found := re.search(rf'(?m)^{name}\b.*= "?([\w.]+)', text_of(path)):
            return found[1]
    return ""


def _why_broken(environment: Path) -> str:
    code, _, problem = run(str(environment / "bin/python"), "-I", "-c", _IMPORT_CHECK)
    return (problem or f"exit code {code}") if code else ""


def _family(ip: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in ip else socket.AF_INET


def _is_open(target: tuple[str, int]) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((target[0], target[1]), PROBE_LIMIT_S):
        return True
    return False


def serve() -> None:
    """Answer requests until the input ends or one fails."""
    agent = Agent(sys.stdin.buffer)
    for line in sys.stdin.buffer:
        method, arguments = json.loads(line)
        try:
            answer = {"result": getattr(agent, method)(**arguments)}
        except (Failure, OSError) as error:
            answer = {"error": str(error)}
            if getattr(error, "errno", None) in (errno.ENOSPC, errno.EDQUOT):
                answer["error"] += "; --remote-dir names another directory for a new host"
        print(f"\n{MARK}{json.dumps(answer)}", flush=True)
        if "error" in answer:
            return


if __name__ == "__main__":
    serve()
