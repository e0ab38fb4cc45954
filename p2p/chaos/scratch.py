"""The directory and the processes of a *trial*, one call of `ringreduce chaos`. None of them outlives it.

Every process of a trial has one variable that no other process has, so the tasks of killed peers and the
daemons of user code are found too. If the command itself is killed, the kernel kills the peers, frozen ones
included, and shells at a pipe end the client and remove the directory.

The processes get a state and a cache directory that show all of the user's but ringreduce's own. So they find
neither the user's ring nor its keys, and leave no history, trash or cache behind.
"""

from __future__ import annotations

import os
import shutil
import signal
import stat
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from mapreduce.interfaces.cli.console import undisturbed
from mapreduce.system.work_directory import WorkDirectory
from p2p.client.local_swarm import guarded
from p2p.client.process_faults import signal_all, with_variable

MARK = "RINGREDUCE_TRIAL"
END_LIMIT_S = 5.0
_HOMES = {"XDG_STATE_HOME": "~/.local/state", "XDG_CACHE_HOME": "~/.cache"}
_OF_USERS_RING = frozenset(f"RINGREDUCE_{name}" for name in ("CLUSTER", "KEYS", "PEER", "TOKEN", "VIA"))


class Scratch:
    """A trial's directory, as a context manager.

    Attributes:
        environment: All processes of the trial get these variables.
        holding: The directory stays for as long as any process has these descriptors open.
    """

    def __enter__(self) -> Scratch:
        self._mark = os.urandom(16).hex()
        self._held = -1
        try:
            with undisturbed():
                self._work = WorkDirectory()
                self.path = Path(self._work.path).resolve()
                self._guard, self._held = guarded(self._work.path)
            self.holding = (self._held, *self._work.locks)
            (self.path / "tmp").mkdir()
            own = {name: str(self._stand_in(name, usual)) for name, usual in _HOMES.items()}
        except BaseException:
            if self._held >= 0:
                self.__exit__()
            raise
        inherited = {name: value for name, value in os.environ.items() if name not in _OF_USERS_RING}
        self.environment = inherited | own | {MARK: self._mark, "TMPDIR": str(self.path / "tmp")}
        return self

    def __exit__(self, *_: object) -> None:
        with undisturbed():
            self._end_processes()
            for entry in self.path.iterdir():
                if entry.is_dir():
                    remove(entry)
            self._work.remove()
            os.close(self._held)
            self._guard.kill()
            self._guard.wait()

    def end_run(self) -> None:
        """End all processes, and drop their temporary files, which the next run must not find."""
        self._end_processes()
        remove(self.path / "tmp")
        (self.path / "tmp").mkdir(exist_ok=True)

    def _end_processes(self) -> None:
        """Kill every process of the trial, and wait until none is left."""
        deadline = time.monotonic() + END_LIMIT_S
        while (left := with_variable(f"{MARK}={self._mark}")) and time.monotonic() < deadline:
            with suppress(PermissionError):  # user code may have run sudo
                signal_all(left, signal.SIGKILL)
            time.sleep(0.01)

    @contextmanager
    def ending(self, process: subprocess.Popen[bytes]) -> Iterator[None]:
        """Kill a process and its group at the end of the block, or of this process."""
        command = ["/bin/sh", "-c", 'read -r _; kill -s KILL -- "-$0"', str(process.pid)]
        with subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            pass_fds=self.holding,
            start_new_session=True,
        ):
            try:
                yield
            finally:
                process.kill()
                process.wait()

    def _stand_in(self, variable: str, usual: str) -> Path:
        """Return a directory with links to all that one of the user's holds for other programs."""
        named = os.environ.get(variable, "")
        original = Path(named if named.startswith("/") else os.path.expanduser(usual))
        stand_in = self.path / variable.lower()
        stand_in.mkdir()
        with suppress(OSError):
            for entry in original.iterdir():
                if entry.name != "ringreduce":
                    (stand_in / entry.name).symlink_to(entry)
        return stand_in


def remove(folder: Path) -> None:
    """Remove a folder, also if user code has made parts of it read-only. Links are not followed."""
    for parent, folders, _ in os.walk(folder):
        for path in (parent, *(os.path.join(parent, name) for name in folders)):
            with suppress(OSError):
                if stat.S_ISDIR(mode := os.lstat(path).st_mode) and mode & stat.S_IRWXU != stat.S_IRWXU:
                    os.chmod(path, stat.S_IRWXU)
    shutil.rmtree(folder, ignore_errors=True)
