"""Copies a launched script's files to the ring, in threads of the task that runs the script.

A *life* is one attempt to run the script on a peer. A *look* is one scan for changed files
(`p2p.extensions.each_and_launch.client.tracking`).

Theory
------
=====================================  ===============  ==================================================
when                                   saves            the script
=====================================  ===============  ==================================================
every `PERIOD_S`, if they changed      shared paths     runs on
a user has put the name `wanted`       all files        runs on
its peer leaves                        shared paths     gets a moment to finish a checkpoint; is killed
its job is cancelled or out of time    all files        is frozen at once, and killed after the last look
=====================================  ===============  ==================================================

Other files than shared ones are saved only on demand, because they may be scratch data of any size.

A killed process closes its files, and half a checkpoint then looks whole. So we look before we kill, and
discard a look if the script turns out to be dying after it.

A failed save never harms the script: the previous snapshot stands, and the save is repeated. But a script
with shared paths does not start until it has them, since it would replace its checkpoint by an early one.
"""

from __future__ import annotations

import io
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from mapreduce.plan import DEFAULT_KEEP_IN, OWN_PEER_VARIABLE
from mapreduce.system.plain_text import plain, some_of
from mapreduce.system.sharing.paths import is_below
from mapreduce.system.stop_pipe import Stop, StopPipe
from mapreduce.system.warning_lines import PREFIX
from mapreduce.tasks.common.killing import is_exiting, signal_group
from p2p.client.files import FileClient
from p2p.errors import PeerError
from p2p.extensions.each_and_launch.client.lost_pools import end_lost_pools
from p2p.extensions.each_and_launch.client.snapshots import (
    BaleReader,
    LaunchSnapshot,
    Saved,
    SnapshotWriter,
    folder_of,
)
from p2p.extensions.each_and_launch.client.tracking import Tracker
from p2p.transport.key_source import KeySource

PERIOD_S = 10.0
REST_S = 0.1  # a folder is at rest if nothing changes for so long
# How long a look waits for that. With the period, it leaves 10 s of a checkpoint's 30 s for the copy.
PATIENCE_S = 8.0
HURRIED_PATIENCE_S = 2.0
POLL_S = 1.0
PULSE_S = 3.0
SIGNAL_TTL_S = 60.0
LAST_TRIES = 5
QUIET_FAILURES = 2  # a save often fails once when a peer dies


def put_signal(client: FileClient, name: str) -> None:
    """Replace a short-lived ring file, which another process polls."""
    client.put(io.BytesIO(), name, replaces=True, ttl_s=SIGNAL_TTL_S)


def _own_peer() -> FileClient:
    return FileClient(KeySource.from_environment(os.environ).load().keys, [os.environ[OWN_PEER_VARIABLE]])


class Saver:
    """The `mapreduce.extensions.each_and_launch.launch.FileSaver` that keeps a life's files on the ring.

    Pickles name this class and its arguments.

    Args:
        life: It is the token of the lock that this life holds.
        root: The life runs in this folder, which holds its inputs.
        staging: Copies wait in this folder of the task's work directory. It must be empty.
        watched: Users can fetch these paths in `root`.
        project: It names the script's directory, if that is below `root`.
    """

    def __init__(
        self,
        *,
        job: str,
        life: int,
        root: str,
        staging: str,
        share: Sequence[str],
        replicas: int,
        ttl_s: float | None,
        watched: Sequence[str] = (os.curdir,),
        project: str = "",
    ) -> None:
        self.losses = ""
        self._job = job
        self._folder = folder_of(job)
        self._staging = Path(staging)
        self._share = share
        self._project = project
        self._client = _own_peer()
        self._writer = SnapshotWriter(self._client, job, life, replicas=replicas, ttl_s=ttl_s)
        real_root = Path(root).resolve()
        self._shared = Tracker(real_root, share, self._staging, is_shared=True, ignores=self._is_kept_step)
        self._others = Tracker(real_root, watched, self._staging, is_shared=False, ignores=self._is_no_other)
        self._open_at_restart: set[str] = set()
        self._last_warning = ""
        self._request = 0
        self._on_demand: list[Saved] | None = None  # as of that request
        self._saved_shared: list[Saved] = []
        self._stop: Stop | None = None
        self._is_stopping = threading.Event()
        self._listener = threading.Thread(target=self._listen, daemon=True)
        self._worker = threading.Thread(target=self._work, daemon=True)

    def _is_kept_step(self, path: str) -> bool:
        return is_below(path, os.path.join(self._project, DEFAULT_KEEP_IN))

    def _is_no_other(self, path: str) -> bool:
        return self._is_kept_step(path) or self._shared.covers(path)

    def end_lost_pools(self) -> None:
        """Free the slots that the pools of earlier lives hold."""
        end_lost_pools(self._job)

    def restore(self) -> int:
        """Put the saved shared files in place, and return how many lives have begun with any."""
        if not self._share:
            return 0
        while True:
            try:
                snapshot = self._writer.inherit()
                self._shared.restore(snapshot.files, BaleReader(self._client, snapshot.bales))
                break
            except PeerError as error:
                self._warn(f"the script waits for its shared files: {error}")
                time.sleep(POLL_S)
        if snapshot.open_paths:
            self._open_at_restart = set(map(os.fsdecode, snapshot.open_paths))
            names = plain(some_of(sorted(self._open_at_restart), 3))
            self.losses = f"a restart lost the unclosed changes of {names}: close a file to have it saved"
            self._warn(self.losses)
        self._saved_shared = list(snapshot.files)
        return snapshot.resumes

    def start(self, script: subprocess.Popen[bytes]) -> None:
        """The script runs."""
        self._script = script
        self._pipe = StopPipe(str(self._staging.parent))
        self._listener.start()
        self._worker.start()

    def finish(self) -> None:
        """The script has ended. If the peer has stopped it, wait here until the peer kills this process."""
        if self._listener.ident is None:
            self._close()
            return
        self._pipe.tell(Stop.SCRIPT_ENDED)
        self._listener.join()
        if self._stop is Stop.SCRIPT_ENDED:
            self._pipe.close()
            return
        self._worker.join()
        self._pipe.close()
        threading.Event().wait()  # what a stopped script leaves is neither a result nor a failure

    def _close(self) -> None:
        self._shared.close()
        self._others.close()
        self._client.close()

    def _listen(self) -> None:
        """A thread of its own, so that `cancel` takes effect during a long save."""
        reason = self._pipe.wait()
        if reason is Stop.JOB_ENDED:
            self._signal(signal.SIGSTOP)
        self._stop = reason
        self._is_stopping.set()

    def _signal(self, number: signal.Signals) -> None:
        if self._stop is not Stop.SCRIPT_ENDED:
            signal_group(self._script.pid, number)

    def _work(self) -> None:
        try:
            self._save_while_running()
            if self._stop is not Stop.SCRIPT_ENDED:
                with self._pulsing():
                    self._save_last()
        except Exception as error:
            self._report(error)
        finally:
            self._signal(signal.SIGKILL)
            self._close()

    def _save_while_running(self) -> None:
        due_at = time.monotonic()
        failures = 0
        while not self._is_stopping.wait(PERIOD_S / 2 if failures else POLL_S):
            try:
                request = self._latest_request()
                if request > self._request:
                    self._answer(request)
                if self._share and time.monotonic() >= due_at:
                    began_at = time.monotonic()
                    self._save_changes()
                    due_at = began_at + PERIOD_S
                failures = 0
            except Exception as error:  # the next save may work, even after a MemoryError
                failures += 1
                if failures > QUIET_FAILURES:
                    self._report(error)

    def _latest_request(self) -> int:
        with suppress(PeerError):  # then nobody can ask either
            entry = self._client.stored(f"{self._folder}wanted")
            if entry is not None and not entry.is_removal:
                return entry.version
        return 0

    def _answer(self, request: int) -> None:
        self._request = request
        try:
            with self._pulsing():
                self._look_at_all(is_frozen=False)
                self._store(self._snapshot())
        except (PeerError, OSError) as error:  # files that do not fit must not hold up checkpoints
            self._on_demand = None
            self._others.discard_copies()
            self._report(error)
            self._store(self._snapshot())

    def _save_changes(self) -> None:
        self._await_rest([self._shared], PATIENCE_S)
        snapshot = self._snapshot()
        has_changed = _whole_shared(snapshot) != self._saved_shared
        if has_changed or snapshot.open_paths != self._writer.latest.open_paths or self._writer.needs_renewal:
            with self._pulsing():
                self._store(snapshot)

    def _save_last(self) -> None:
        has_job_ended = self._stop is Stop.JOB_ENDED
        snapshots = []
        if self._share:  # first, as the other files may not fit
            if has_job_ended:
                self._shared.look(is_frozen=True)
            else:
                self._await_rest([self._shared], HURRIED_PATIENCE_S)
            snapshots.append(self._snapshot())
        if has_job_ended:
            self._look_at_all(is_frozen=True)
            snapshots.append(self._snapshot(is_last=True))
        self._signal(signal.SIGKILL)
        for snapshot in snapshots:
            self._save_patiently(snapshot)

    def _save_patiently(self, snapshot: LaunchSnapshot) -> None:
        for _ in range(LAST_TRIES - 1):
            with suppress(PeerError):
                return self._writer.save(snapshot, self._staging)
            time.sleep(POLL_S)
        return self._writer.save(snapshot, self._staging)

    def _await_rest(self, trackers: list[Tracker], patience_s: float) -> None:
        deadline = time.monotonic() + patience_s
        stop = self._stop
        while True:
            are_at_rest = [tracker.look() for tracker in trackers]
            if all(are_at_rest) or time.monotonic() >= deadline or self._stop is not stop:
                return
            time.sleep(REST_S)

    def _look_at_all(self, *, is_frozen: bool) -> None:
        if is_frozen:
            self._others.look(is_frozen=True)
        else:
            self._await_rest([self._shared, self._others], HURRIED_PATIENCE_S)
        self._on_demand = [
            *self._others.whole_files(),
            *self._others.unfinished_files(is_frozen=is_frozen),
            *self._shared.unfinished_files(is_frozen=is_frozen),
        ]

    def _snapshot(self, *, is_last: bool = False) -> LaunchSnapshot:
        """Return the files of the last look; raise `ProcessLookupError` if that cannot be trusted."""
        if is_exiting(self._script.pid):
            with suppress(subprocess.TimeoutExpired):  # only its main thread has ended
                self._script.wait(PATIENCE_S)
        was_killed = (self._script.poll() or 0) < 0
        if was_killed or self._stop is Stop.SCRIPT_ENDED:  # then its directory is being removed
            raise ProcessLookupError("the script has ended")
        return LaunchSnapshot(
            files=(*self._shared.whole_files(), *(self._on_demand or ())),
            open_paths=tuple(map(os.fsencode, sorted(self._open_at_restart.union(self._shared.open_files)))),
            taken_at_s=time.time(),
            request=self._request,
            has_all_files=self._on_demand is not None,
            is_last=is_last,
            project=os.fsencode(self._project),
        )

    def _store(self, snapshot: LaunchSnapshot) -> None:
        self._writer.save(snapshot, self._staging)
        self._saved_shared = _whole_shared(snapshot)
        for copy in self._staging.iterdir():
            copy.unlink()

    def _report(self, error: Exception) -> None:
        if self._stop is not Stop.SCRIPT_ENDED:
            self._warn(
                f"the script's files could not be copied to the ring: {str(error) or type(error).__name__}"
            )

    def _warn(self, text: str) -> None:
        """Write to the job's log. A task's ordinary warnings wait for its end, which may be days away."""
        if text != self._last_warning:
            self._last_warning = text
            print(PREFIX + text, file=sys.stderr, flush=True)

    @contextmanager
    def _pulsing(self) -> Iterator[None]:
        """Show a waiting user that a long save goes on."""
        is_done = threading.Event()

        def pulse() -> None:
            while not is_done.wait(PULSE_S):
                with suppress(PeerError), _own_peer() as client:
                    put_signal(client, f"{self._folder}pulse")

        threading.Thread(target=pulse, daemon=True).start()
        try:
            yield
        finally:
            is_done.set()


def _whole_shared(snapshot: LaunchSnapshot) -> list[Saved]:
    return [file for file in snapshot.files if file.is_shared and file.kind != "unfinished"]
