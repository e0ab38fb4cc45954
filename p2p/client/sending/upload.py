"""Sends a job's inputs while the job already runs, so that each task begins when its own input is there.

Theory
------
A blob's id follows from its content, so a spec can name it before it is sent. A task waits for a blob as long
as its upload goes on (`p2p.files.task_inputs`).

=======================  ===================================================================================
the upload               the job
=======================  ===================================================================================
ends                     has all inputs with their copies, and no longer needs this process
fails                    is cancelled; its follower raises the upload's error, or resubmits it after a loss
is stopped               has ended, or is cancelled by the caller
dies with this process   fails, and says that its input has not arrived
stalls in an outage      fails likewise; its successor sends only what the ring still lacks
=======================  ===================================================================================

Until the upload ends, the job depends on its client. So this is only for jobs that are followed and may be
resubmitted. All others get their inputs before they are submitted.

Starts a thread, and looks at the clock.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from mapreduce.system.changes.contents import FileChanged
from p2p.client.blobs.client import BlobClient
from p2p.errors import PeerError

if TYPE_CHECKING:
    from p2p.client.blobs.planning import Blob
    from p2p.client.blobs.releasing import MappedInput
    from p2p.client.job_client import JobClient


STOP_WAIT_S = 1.0  # a thread that waits for a silent peer ends by itself later
ARRIVAL_CHECKS = 6  # the peer that we ask hears of new blocks a moment late
ARRIVAL_PAUSE_S = 0.5


def send_blobs(
    client: BlobClient, blobs: Sequence[Blob], replicas: int, on_progress: Callable[[int, int], object]
) -> None:
    """Send those that the ring lacks. `on_progress` takes (bytes more, bytes in all)."""
    reported_bytes = 0

    def report(sent_bytes: int, total_bytes: int) -> None:
        nonlocal reported_bytes
        on_progress(sent_bytes - reported_bytes, total_bytes)
        reported_bytes = sent_bytes

    client.send(blobs, replicas=replicas, on_progress=report)


def _have_arrived(client: BlobClient, blobs: Sequence[Blob]) -> bool:
    for _ in range(ARRIVAL_CHECKS):
        if not client.lacking_bytes(blobs):
            return True
        time.sleep(ARRIVAL_PAUSE_S)
    return False


class _Stopped(Exception):
    """Ends the thread of an upload that nobody needs any more."""


class Upload:
    """Sends the blobs of one job in a thread; see `send_blobs`."""

    def __init__(
        self,
        client: JobClient,
        job: str,
        blobs: Sequence[Blob],
        replicas: int,
        on_progress: Callable[[int, int], object],
        mapped: MappedInput | None = None,
    ) -> None:
        self.job = job
        self._on_progress = on_progress
        self._error: Exception | None = None
        self._is_stopped = False
        self._ended = threading.Event()
        sender = BlobClient.beside(client)
        sender.mapped = mapped
        arguments = (sender, blobs, replicas)
        threading.Thread(target=self._run, args=arguments, name="upload", daemon=True).start()

    @property
    def has_ended(self) -> bool:
        """Whether nothing more will be sent."""
        return self._ended.is_set()

    def wait(self) -> None:
        """Return when the upload has ended, in whatever way."""
        self._ended.wait()

    def take_error(self) -> Exception | None:
        """Return why the upload has failed. It does so once, so that cleaning up is not interrupted too."""
        error = self._error
        if error is not None:
            self._error = None
        return error

    def stop(self) -> None:
        """Send no more."""
        if not self._is_stopped:
            self._is_stopped = True
            self._ended.wait(STOP_WAIT_S)

    def _run(self, client: BlobClient, blobs: Sequence[Blob], replicas: int) -> None:
        try:
            self._send(client, blobs, replicas)
        except Exception as error:  # the job's follower raises it
            if not self._is_stopped:
                self._error = error  # first, or the follower would report only the cancellation
                with suppress(PeerError):
                    client.cancel(self.job)
        finally:
            self._ended.set()
            client.close()

    def _send(self, client: BlobClient, blobs: Sequence[Blob], replicas: int) -> None:
        try:
            send_blobs(client, blobs, replicas, self._report)
        except FileChanged:
            # Programs move an input once they have its result, and the peer that we asked may not yet
            # have heard of its blocks.
            if not _have_arrived(client, blobs):
                raise

    def _report(self, more_bytes: int, total_bytes: int) -> None:
        if self._is_stopped:
            raise _Stopped
        self._on_progress(more_bytes, total_bytes)
