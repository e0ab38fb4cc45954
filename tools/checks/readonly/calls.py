"""What calls do with read-only paths. They swallow every error, as careless programs do.

It travels to workers as a script, so it imports only the standard library.
"""

from __future__ import annotations

import errno
import glob
import mmap
import os
import socket
import stat
import subprocess
import zlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

OUT = "out"  # the shared folder's name, wherever it lies
SET_TIMES_END_NS = 1_500_000_000 * 10**9  # a later time is the clock's, and differs between runs
HEAD_BYTES = 1_000


def summary(data: bytes) -> str:
    """Return a short text that stands for some bytes."""
    return f"{len(data)} bytes {zlib.crc32(data):08x}"


def meet(address: str) -> None:
    """Wait for the script, if it listens. It does so for a call's first attempt only."""
    with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
        connection.connect("\0" + address)
        connection.sendall(b"%d" % os.getpid())
        connection.recv(1)


def _read_across(path: str, address: str) -> str:
    with open(path, "rb", buffering=0) as file:
        head = file.read(HEAD_BYTES)
        meet(address)
        return summary(head + file.readall())


def _read_part(path: str, offset: int) -> str:
    with open(path, "rb") as file:
        return summary(os.pread(file.fileno(), 9_000, offset))


def _map(path: str) -> str:
    with open(path, "rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as mapped:
        return summary(mapped[:])


def _stat(path: str) -> str:
    status = os.stat(path)
    if stat.S_ISDIR(status.st_mode):
        return "folder"
    modified = status.st_mtime_ns if status.st_mtime_ns < SET_TIMES_END_NS else "now"
    return f"{status.st_mode:o} {status.st_size} {modified}"


def _shell(command: str, path: str) -> bytes:
    return subprocess.run(["sh", "-c", command, path], capture_output=True, check=False).stdout


def _scan(path: str) -> str:
    with os.scandir(path) as entries:
        return str(sorted((one.name, one.is_symlink(), one.is_dir(), one.is_file()) for one in entries))


def files_below(path: str) -> list[str]:
    """Return the regular files below a folder, except the shared ones."""
    found = []
    for folder, folders, names in os.walk(path):
        folders[:] = set(folders) - {OUT}
        found += [os.path.join(folder, name) for name in names]
    return sorted(file for file in found if not os.path.islink(file))


def _read_all(path: str) -> str:
    files = {os.path.relpath(file, path): summary(Path(file).read_bytes()) for file in files_below(path)}
    return str(files)


# Each of these looks one name up once, so it has a right outcome even while files are replaced.
SINGLE_LOOKS: dict[str, Callable[[str], object]] = {
    "read": lambda path: summary(Path(path).read_bytes()),
    "read the middle": lambda path: _read_part(path, 60_000),
    "read the end": lambda path: _read_part(path, 195_000),
    "map": _map,
    "stat": _stat,
    "exists": os.path.exists,
    "cat": lambda path: summary(_shell('exec cat "$0"', path)),
}
FOLDER_LOOKS: dict[str, Callable[[str], object]] = {
    "list": lambda path: sorted(os.listdir(path)),
    "scan": _scan,
    "glob": lambda path: sorted(glob.glob("**/*.bin", root_dir=path, recursive=True)),
    "read all": _read_all,
    "find": lambda path: sorted(_shell('cd "$0" && exec find . -name "*.bin" -size +0', path).split()),
}
# Each takes a file that exists.
WRITES: dict[str, Callable[[str], object]] = {
    "overwrite": lambda path: Path(path).write_text("spoilt"),
    "create": lambda path: Path(path + ".new").write_text("spoilt"),
    "truncate": lambda path: os.truncate(path, 7),
    "remove": os.remove,
    "rename": lambda path: os.rename(path, path + ".old"),
    "mkdir": lambda path: os.mkdir(path + ".d"),
    "chmod": lambda path: os.chmod(path, 0o751),
    "append by a shell": lambda path: _shell('echo spoilt >> "$0"', path),
}
MEET = "meet"
READ_ACROSS = "read across a meeting"


def look(kind: str, path: str, address: str = "") -> str:
    """Return the outcome of one look."""
    try:
        if kind == MEET:
            meet(address)
            return "met"
        if kind == READ_ACROSS:
            return _read_across(path, address)
        return str((SINGLE_LOOKS | FOLDER_LOOKS)[kind](path))
    except OSError as error:
        return errno.errorcode[error.errno or 0]
    except ValueError:  # an empty file cannot be mapped
        return "ValueError"


def call(
    looks: Sequence[tuple[str, str]], data: str | Path, address: str, report: str
) -> tuple[list[str], bool]:
    """Return the outcomes, which the shared file `report` gets too, and whether `data` is a mount."""
    outcomes = [look(kind, os.path.normpath(os.path.join(data, name)), address) for kind, name in looks]
    if report:
        with suppress(OSError):
            Path(report).write_text(str(outcomes))
    with suppress(OSError):
        return outcomes, is_on_our_mount(data)
    return outcomes, False


def is_on_our_mount(path: str | Path) -> bool:
    """Ask the kernel's table of mounts, since the file system itself imitates the client's disk."""
    device = os.stat(path).st_dev
    number = f"{os.major(device)}:{os.minor(device)}".encode()
    rows = Path("/proc/self/mountinfo").read_bytes().splitlines()
    return any(row.split()[2] == number and b" - fuse.ringreduce " in row for row in rows)


def write(kind: str, data: str | Path, choice: int) -> None:
    """Try to change one of the files."""
    with suppress(OSError):
        files = files_below(str(data))
        WRITES[kind](files[choice % len(files)])
