"""Runs on a host for the length of one SSH login: installs ringreduce there, starts and stops its peer.

The source of this module is sent over standard input, so it uses only the standard library. Each request is
a line of JSON, `[METHOD, ARGUMENTS]`, that calls a method of `Agent`. Each answer is a line that begins with
`MARK`, because login scripts may print too.

A peer's directory holds `env-DIGEST/` (a virtual environment), `keys/`, `data/`, `peer.log` and
`started.json` (how the peer was started). The peer's lock on `data/lock` tells whether it runs, so a stale
process id is never signalled.
"""

from __future__ import annotations

import contextlib
import fcntl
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
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import IO, Any

MARK = "ringreduce-agent:"
START_LIMIT_S = 120.0
STOP_LIMIT_S = 60.0  # a leaving peer hands on its data for up to 20 s
PROBE_LIMIT_S = 3.0
MAX_LOG_BYTES = 16 << 20  # a larger log becomes peer.log.1 at the next start
_IMPORT_CHECK = "import msgpack, msgspec, xxhash, zmq, zstandard"


class Failure(Exception):
    """A request failed; the text is for the user."""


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
    """The requests. `open` comes first."""

    def __init__(self, source: IO[bytes]) -> None:
        self._source = source
        self._directory = Path()
        self._listeners: list[socket.socket] = []

    def open(self, directory: str, parent: str, cluster: str, ring: str) -> dict[str, Any]:
        """Choose the peer's directory, unless it is given, and describe the host. Changes nothing."""
        if not directory:
            state = os.environ.get("XDG_STATE_HOME", "")
            default = Path(state if state.startswith("/") else ".local/state", "ringreduce", cluster)
            # Hosts may share their home, and rings may share a host.
            name = re.sub(r"[^\w.-]", "_", f"peer-{socket.gethostname()}-{ring}")
            directory = str(Path.home() / os.path.expanduser(parent or default) / name)
        self._directory = Path(directory)
        started = None
        if self._pid():
            started = {}
            with contextlib.suppress(OSError, ValueError):
                started = json.loads((self._directory / "started.json").read_bytes())
        connection = os.environ.get("SSH_CONNECTION", "").split()
        return {
            "directory": directory,
            "platform": this_platform(),
            "ip": connection[2].removeprefix("::ffff:") if len(connection) == 4 else "",
            "installed": [
                path.parent.name.removeprefix("env-")
                for path in self._directory.glob("env-*/complete")
                if (path.parent / "bin/python").exists()
            ],
            "started": started,
        }

    def route(self, ip: str) -> str:
        """Return the local address that leads to another one. Sends nothing."""
        with socket.socket(_family(ip), socket.SOCK_DGRAM) as probe:
            probe.connect((ip, 9))
            return str(probe.getsockname()[0])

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
        python, command = root / "bin/python", root / "bin/ringreduce"
        command.write_text(f'#!/bin/sh\nexec {shlex.quote(str(python))} -P -m p2p.cli "$@"\n')
        command.chmod(0o755)
        check = subprocess.run(
            [python, "-I", "-c", _IMPORT_CHECK], stdin=subprocess.DEVNULL, capture_output=True, check=False
        )
        if check.returncode:
            shutil.rmtree(root)
            return _last_line(check.stderr) or f"exit code {check.returncode}"
        os.sync()  # or a power cut could leave the mark without the files
        (root / "complete").touch()
        return ""

    def store_keys(self, text: str) -> None:
        """Write `keys.json`. A running peer notices the change."""
        keys = self._directory / "keys"
        keys.mkdir(mode=0o700, exist_ok=True)
        with contextlib.suppress(FileNotFoundError):
            if (keys / "keys.json").read_text() == text:
                return
        with tempfile.NamedTemporaryFile("w", dir=keys, delete=False) as file:
            file.write(text)
        os.replace(file.name, keys / "keys.json")

    def listen(self, ip: str, ports: list[int]) -> None:
        """Hold the peer's ports until it starts, so that other hosts can probe them."""
        for port in ports:
            try:
                self._listeners.append(socket.create_server((ip, port), family=_family(ip)))
            except OSError as error:
                raise Failure(
                    f"cannot listen on port {port} of {ip}: {os.strerror(error.errno or 0)};"
                    " choose another port with --port, or another address with HOST=IP"
                ) from None

    def probe(self, targets: list[tuple[str, int]]) -> list[bool]:
        """Return for each (IP, port) whether a connection succeeds."""
        with ThreadPoolExecutor(64) as pool:
            return list(pool.map(_is_open, targets))

    def start(self, digest: str, arguments: list[str], join: list[str]) -> None:
        """Start the peer in a session of its own, and wait until it is ready."""
        while self._listeners:
            self._listeners.pop().close()
        root, log = self._directory / f"env-{digest}", self._directory / "peer.log"
        if log.exists() and log.stat().st_size > MAX_LOG_BYTES:
            log.replace(self._directory / "peer.log.1")
        (self._directory / "started.json").write_text(json.dumps({"digest": digest, "arguments": arguments}))
        places = [f"--data={self._directory / 'data'}", f"--keys={self._directory / 'keys'}"]
        unwanted = ("RINGREDUCE_", "SSH_", "PYTHONPATH", "PYTHONHOME")
        with log.open("ab") as output, log.open("rb") as written:
            written.seek(0, os.SEEK_END)
            peer = subprocess.Popen(
                [root / "bin/ringreduce", "peer", *arguments, *places, *(f"--join={one}" for one in join)],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd=self._directory,
                env={name: text for name, text in os.environ.items() if not name.startswith(unwanted)},
                start_new_session=True,
            )
            deadline, text = time.monotonic() + START_LIMIT_S, b"\n"
            while b"\nready " not in text:
                if peer.poll() is not None or time.monotonic() > deadline:
                    peer.kill()
                    reason = _last_line(text + written.read()).removeprefix("error: ")
                    raise Failure(f"the peer did not start: {reason or 'it printed nothing'} (see {log})")
                time.sleep(0.05)
                text += written.read()
        for other in self._directory.glob("env-*"):
            if other != root:
                shutil.rmtree(other, ignore_errors=True)

    def stop(self) -> bool:
        """Have the peer leave, and kill it if it does not. Returns whether it was running."""
        was_running = bool(self._pid())
        for number in (signal.SIGTERM, signal.SIGKILL):
            if pid := self._pid():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, number)
            deadline = time.monotonic() + STOP_LIMIT_S
            while self._pid() and time.monotonic() < deadline:
                time.sleep(0.05)
        if pid := self._pid():
            raise Failure(f"the peer (process {pid}) does not end")
        return was_running

    def delete(self) -> None:
        """Remove what `up` has put into the peer's directory, and the directory if that was all."""
        for pattern in ("env-*", "keys", "data", "peer.log", "peer.log.1", "started.json"):
            for path in self._directory.glob(pattern):
                if path.is_dir() and not path.is_symlink():
                    shutil.rmtree(path)
                else:
                    path.unlink()
        with contextlib.suppress(OSError):
            self._directory.rmdir()

    def _pid(self) -> int:
        """Return the process id of the running peer, 0 if none runs."""
        try:
            with (self._directory / "data/lock").open("rb") as lock:
                try:
                    fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
                except BlockingIOError:
                    return int(lock.read().strip() or 0)
        except FileNotFoundError:
            pass
        return 0


def _family(ip: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in ip else socket.AF_INET


def _is_open(target: tuple[str, int]) -> bool:
    try:
        socket.create_connection((target[0], target[1]), PROBE_LIMIT_S).close()
    except OSError:
        return False
    return True


def _last_line(output: bytes) -> str:
    return output.decode(errors="replace").strip().rpartition("\n")[2]


def serve() -> None:
    """Answer requests until the input ends or one fails."""
    agent = Agent(sys.stdin.buffer)
    for line in sys.stdin.buffer:
        method, arguments = json.loads(line)
        try:
            answer = {"result": getattr(agent, method)(**arguments)}
        except (Failure, OSError) as error:
            answer = {"error": str(error)}
        print(f"\n{MARK}{json.dumps(answer)}", flush=True)
        if "error" in answer:
            return


if __name__ == "__main__":
    serve()
