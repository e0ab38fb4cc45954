"""Brings the parts of an output directory to this machine while their job still runs.

Theory
------
A thread asks the ring for committed parts, and `p2p.client.receiving.part_streams` fetches them. They wait in
a hidden directory beside the output, so that publishing them takes only renames. The output itself is not
touched before the job has succeeded, and all parts are here.

*Only the final record counts.* A part is used if it has the digest that this record names. So a task that ran
again with other bytes is fetched again, and a resubmitted job needs only the parts that differ.

==========================================  ===============================================================
event                                       the waiting parts
==========================================  ===============================================================
the job fails, or the client gives it up    are removed; `attach` fetches them again
the disk fills up                           are removed; the job goes on, and its end tries once more
the client is killed                        stay until the next job writes this output
no directory can be made on the same disk   do not exist: parts come after the job's end, one by one
==========================================  ===============================================================

Starts a thread, and makes a directory.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Self

from mapreduce.plan import LAUNCH_VARIABLE
from mapreduce.records.outputs.destinations import local_directory
from mapreduce.records.outputs.part_writing import writing
from p2p.client.progress import is_launch
from p2p.client.receiving.part_streams import (
    STOP_WAIT_S,
    PartStreams,
    are_worth_streams,
    connector,
    start_thread,
)
from p2p.errors import PeerError
from p2p.messages import jobs as q

if TYPE_CHECKING:
    from mapreduce.records.outputs.replacing import WaitingRoom
    from p2p.client.job_client import JobClient
    from p2p.client.jobs import JobHandle


FIRST_POLL_S = 0.5  # a quicker job needs no further connection
LEAST_POLL_S = 0.2
MOST_POLL_S = 2.0
POLLS_PER_SILENCE = 20  # so a part that took long is noticed at most a twentieth later


class Download:
    """The parts of one output, from one job or its successors. It does nothing for a URL or the ring."""

    def __init__(self, output: str | os.PathLike[str] | None) -> None:
        # The checkpoints of a launched script would hold the waiting parts.
        directory = None if output is None or LAUNCH_VARIABLE in os.environ else local_directory(output)
        self._directory = directory and os.path.realpath(directory)
        self._shown = os.fspath(output or "")
        self._pid = os.getpid()
        self._lock = threading.RLock()  # `close` may interrupt a thread that holds it, as a signal's handler
        self._room: WaitingRoom | None = None
        self._streams: PartStreams | None = None
        self._stop_polling = threading.Event()
        self._poller: threading.Thread | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def is_possible(self) -> bool:
        """Whether parts can wait beside the output, as far as is known."""
        return bool(self._directory)

    def follow(self, handle: JobHandle) -> None:
        """Fetch a job's parts as they are committed, in place of those of an earlier job."""
        handle.download = self
        self._stop()
        if self._directory:
            self._stop_polling = threading.Event()
            self._poller = start_thread(
                partial(self._poll, connector(handle.client), handle.id, self._stop_polling)
            )

    def complete(self, client: JobClient, job: str, rows: Sequence[q.PartRow]) -> dict[int, str]:
        """Fetch what is missing of a result, and return the files by part. It may leave all to the caller.

        Raises:
            JobError, PeerError: a part cannot be fetched or written.
        """
        self._stop()
        with self._lock:
            is_worth = self._streams is not None or are_worth_streams(rows)
            streams = self._opened(connector(client)) if is_worth else None
        if streams is None or self._room is None:
            return {}
        streams.add(job, rows)
        paths = {}
        for row in rows:
            if not (row.attempt and row.size_bytes):
                continue
            path = streams.path_of(row)
            if path is None:
                path = os.path.join(self._room.path, f"part-{row.part:05d}")
                with writing(self._shown), open(path, "wb") as file:
                    client.write_part(job, row, file)
            paths[row.part] = path
        return paths

    def close(self) -> None:
        """Stop, and remove the parts that were not taken. Later results are left to the caller."""
        if os.getpid() != self._pid:  # a forked process leaves them to its parent
            return
        self._stop()
        with self._lock:
            streams, room = self._streams, self._room
            self._directory = self._streams = self._room = None
        try:
            if streams is not None:
                streams.close()
            if self._poller is not None:
                self._poller.join(STOP_WAIT_S)
        finally:
            if room is not None:
                room.remove()

    def _stop(self) -> None:
        with self._lock:  # so the poller adds nothing afterwards
            self._stop_polling.set()

    def _opened(self, connect: Callable[[], JobClient]) -> PartStreams | None:
        if self._streams is None and self._directory:
            from mapreduce.records.outputs.replacing import WaitingRoom

            try:
                self._room = WaitingRoom(self._directory)
            except OSError:
                self._directory = None
            else:
                self._streams = PartStreams(connect, self._room.path)
        return self._streams

    # ---- on the poller's thread ----------------------------------------------------------------------------

    def _poll(self, connect: Callable[[], JobClient], job: str, stop: threading.Event) -> None:
        if stop.wait(FIRST_POLL_S):
            return
        with suppress(PeerError), connect() as client:  # then the parts come at the end
            view = client.view(job)
            if is_launch(view) or view.task_folder is not None:
                return
            listed: dict[int, q.PartRow] = {}
            news_at = time.monotonic()
            pause_s = 0.0
            while not stop.wait(pause_s):
                rows = self._committed(client, job, listed)
                with self._lock:
                    if stop.is_set() or not self._take(connect, job, rows):
                        return
                if any(listed.get(row.part) != row for row in rows):
                    news_at = time.monotonic()
                listed.update((row.part, row) for row in rows)
                pause_s = min(
                    MOST_POLL_S, max(LEAST_POLL_S, (time.monotonic() - news_at) / POLLS_PER_SILENCE)
                )

    def _committed(self, client: JobClient, job: str, listed: dict[int, q.PartRow]) -> Sequence[q.PartRow]:
        """Return the parts that are new, or were dropped: their holders may have changed."""
        streams = self._streams
        if streams is not None and streams.has_waiting:
            return ()
        known = {} if streams is None else streams.known()
        had = sum(1 << part for part, row in listed.items() if part in known or not row.size_bytes)
        ask = q.AskParts(number=0, job=job, first=0, had=had.to_bytes(had.bit_length() // 8 + 1))
        with suppress(PeerError):  # an outage may end
            return client.ask(ask, q.PartsAre).rows
        return ()

    def _take(self, connect: Callable[[], JobClient], job: str, rows: Sequence[q.PartRow]) -> bool:
        """Have parts fetched, and return whether to go on."""
        if self._streams is not None and self._streams.cannot_write:
            self._streams.clear()  # other programs need the disk too
            return False
        if any(row.size_bytes for row in rows) and (streams := self._opened(connect)):
            streams.add(job, rows)
        return self.is_possible
