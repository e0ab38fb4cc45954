"""Separate machines on one computer: each has its own network, files, host name and boot id.

Every machine sees its own disk at the same path, `Hosts.home`, and none of the others'. So equal paths name
different files, as on real machines, and no peer can copy from another's data directory. The network is that
of `tools.chaos.injectors.namespaces`. Mounts exist only for the process that they were made for.

This module starts processes and needs root.
"""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
import time
import uuid
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from tools.chaos.injectors import namespaces
from tools.chaos.injectors.faults import FaultUnavailable
from tools.chaos.injectors.namespaces import CLIENTS, Namespaces

LAPTOP = CLIENTS
_ENTER = """set -e
disk=$1 home=$2 disks=$3; hostname "$4"; shift 4
mount --bind "$disk" "$home"
mount -t tmpfs none "$disks"
mount -t tmpfs none /dev/shm
mount --bind "$home/boot_id" /proc/sys/kernel/random/boot_id
cd "$home"; exec "$@"
"""
SSHD = "/usr/sbin/sshd"
SSHD_LIMIT_S = 30.0
# The user exists only on that machine. It has root's id, so it can run this Python wherever that lies.
_SERVE_SSH = """set -e
{ echo "op:*:0:0::$PWD:/bin/sh"; cat /etc/passwd; } >passwd
mount --bind passwd /etc/passwd
mount -t tmpfs none /run; mkdir -m 755 /run/sshd
sshd=$1; shift
for path; do
    if [ -d "$path" ]; then mount -t tmpfs none "$path"; fi
    if [ -f "$path" ]; then mount --bind /dev/null "$path"; fi
done
exec "$sshd" -De -o "SetEnv PATH=$PWD/bin:/usr/local/bin:/usr/bin:/bin" \\
    -f /dev/null -h "$PWD/ssh_key" -o StrictModes=no \\
    -o "AuthorizedKeysFile $PWD/ssh_key.pub $PWD/.ssh/authorized_keys"
"""


def why_not() -> str:
    """Return what this computer lacks for separate machines, "" if nothing."""
    if reason := namespaces.why_not():
        return reason
    if shutil.which("unshare") is None:
        return "the command `unshare` is missing"
    probe = ["unshare", "--mount", "--uts", "mount", "-t", "tmpfs", "none", "/dev/shm"]
    done = subprocess.run(probe, capture_output=True, text=True, check=False)
    return f"mount namespaces cannot be used here: {done.stderr.strip()}" if done.returncode else ""


def why_no_ssh() -> str:
    """Return what this computer lacks for machines that serve SSH, "" if nothing."""
    if not os.path.exists(SSHD) or not shutil.which("ssh"):
        return "OpenSSH's server or client is missing"
    if reason := why_not():
        return reason
    probe = ["unshare", "--pid", "--fork", "--mount-proc", "true"]
    done = subprocess.run(probe, capture_output=True, text=True, check=False)
    return f"process namespaces cannot be used here: {done.stderr.strip()}" if done.returncode else ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Host:
    """One machine.

    Attributes:
        number: its place in the network.
        disk: where this process finds what the machine sees as its home.
        address: at which its peer listens; "" for the laptop.
        prefix: runs the command that follows it there.
    """

    number: int
    disk: Path
    address: str
    prefix: tuple[str, ...]


class Hosts:
    """Machines that share one ring's keys. Use it as a context manager; its end kills what was started.

    Args:
        directory: for all disks.

    Raises:
        FaultUnavailable: this computer does not allow it.
    """

    def __init__(self, directory: Path) -> None:
        self.home, self.keys, self._disks = directory / "home", directory / "keys", directory / "disks"
        self.home.mkdir(parents=True)
        self.network = Namespaces(directory)
        self._numbers: list[int] = []
        self._processes: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Hosts:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._processes:
            with process:
                process.kill()
        self.network.close()

    def add(self, number: int) -> Host:
        """Make a machine for a peer, or the `LAPTOP`."""
        disk = self._disks / str(number)
        (disk / "tmp").mkdir(parents=True)
        (disk / "boot_id").write_text(f"{uuid.uuid4()}\n")
        shutil.copytree(self.keys, disk / "keys")
        self._numbers.append(number)
        place = None if number == LAPTOP else self.network.place(number)
        arguments = (str(disk), str(self.home), str(self._disks), f"host-{number}")
        prefix = (*(place.prefix if place else ()), "unshare", "--mount", "--uts", "sh", "-c", _ENTER, "sh")
        return Host(
            number=number, disk=disk, address=place.listen if place else "", prefix=prefix + arguments
        )

    def environment(self) -> dict[str, str]:
        """Return the variables of a process on any of the machines."""
        environment = {name: text for name, text in os.environ.items() if not name.startswith("RINGREDUCE_")}
        environment |= {"HOME": str(self.home), "TMPDIR": str(self.home / "tmp")}
        environment["PATH"] = f"{self.home / 'bin'}{os.pathsep}{os.environ['PATH']}"
        environment["RINGREDUCE_KEYS"] = str(self.home / "keys")
        return environment

    def start(self, host: Host, *words: str, stderr: IO[bytes]) -> subprocess.Popen[bytes]:
        """Start `ringreduce WORDS` on a machine; its standard output is a pipe."""
        process = subprocess.Popen(
            [*host.prefix, sys.executable, "-m", "p2p.cli", *words],
            env=self.environment(),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=stderr,
        )
        self._processes.append(process)
        return process

    def serve_ssh(self, host: Host, laptop: Host, *, hidden: Iterable[Path] = ()) -> str:
        """Run sshd on a machine without the ring's keys, and return the name by which the laptop logs in.

        What is started over SSH ends with these machines. It does not see the `hidden` files and directories
        of this computer, and finds programs in the `bin` of its home.
        """
        name, key = f"host-{host.number}", host.disk / "ssh_key"  # of the server and of its user
        shutil.rmtree(host.disk / "keys")
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
        shutil.copy(key, laptop.disk / name)
        with (laptop.disk / "known_hosts").open("a") as known:
            known.write(f"{name} {key.with_suffix('.pub').read_text()}")
        with (laptop.disk / "ssh_config").open("a") as config:
            config.write(
                f"Host {name}\nHostName {host.address.rpartition(':')[0]}\nHostKeyAlias {name}\nUser op\n"
                f"IdentityFile {self.home / name}\nIdentitiesOnly yes\n"
                f"UserKnownHostsFile {self.home / 'known_hosts'}\n"
            )
        # ssh looks for its configuration in the home of /etc/passwd, not in HOME.
        wrapper = laptop.disk / "bin" / "ssh"
        wrapper.parent.mkdir(exist_ok=True)
        words = [str(shutil.which("ssh")), "-F", str(self.home / "ssh_config")]
        wrapper.write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
        wrapper.chmod(0o755)
        log = host.disk / "sshd.log"
        contained = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")
        with log.open("wb") as output:
            command = [*host.prefix, *contained, "sh", "-c", _SERVE_SSH, "sh", SSHD, *map(str, hidden)]
            server = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        self._processes.append(server)
        deadline = time.monotonic() + SSHD_LIMIT_S
        while "Server listening" not in log.read_text():
            if server.poll() is not None or time.monotonic() > deadline:
                raise FaultUnavailable(f"sshd did not start: {log.read_text()}")
            time.sleep(0.02)
        return name

    def separate(self, one: Host, other: Host) -> None:
        """Drop every packet between two machines."""
        self.network.block(one.number, other.number)
        self.network.block(other.number, one.number)

    def cut_off(self, host: Host) -> None:
        """Drop every packet from and to a machine, silently."""
        for other in self._numbers:
            if other != host.number:
                self.network.block(host.number, other)
                self.network.block(other, host.number)

    def reconnect(self, host: Host) -> None:
        """Undo `cut_off`."""
        for other in self._numbers:
            if other != host.number:
                self.network.unblock(host.number, other)
                self.network.unblock(other, host.number)
