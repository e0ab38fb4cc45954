"""Puts the blobs of shared files on the ring."""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import CancelledError
from typing import Any

from mapreduce.reports.report.waits import Wait, wait_line
from p2p.client.blobs.client import BlobClient
from p2p.client.blobs.planning import Blob
from p2p.client.contact import Addresses
from p2p.client.sending.progress_lines import ProgressLines
from p2p.transport.keys import KeySet


class _StoppableClient(BlobClient):
    def __init__(self, keys: KeySet, addresses: Addresses, stop: threading.Event) -> None:
        super().__init__(keys, addresses)
        self._stop = stop

    def _arrived(self, timeout_s: float) -> list[Any]:
        if self._stop.is_set():
            raise CancelledError
        return super()._arrived(timeout_s)


def upload(
    blobs: list[Blob], keys: KeySet, peers: Addresses, stop: threading.Event, tell: Callable[[str], None]
) -> None:
    """Send what the ring lacks of some blobs. Raises `CancelledError` once `stop` is set."""
    contact = peers.contact.sibling()
    addresses = Addresses.of([*peers, *contact.learned], contact)
    with (
        Wait("sending shared files") as wait,
        contact.patient(),
        _StoppableClient(keys, addresses, stop) as client,
    ):
        progress = wait if wait_line.shows(wait) else ProgressLines(tell, wait.text)
        client.send(blobs, on_progress=progress.reach)
