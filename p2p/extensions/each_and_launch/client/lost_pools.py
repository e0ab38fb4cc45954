"""Ends the pools that earlier lives of a launched script have left open.

A call's result keeps its slot until the script has stored its files (`p2p.extensions.shares.peer.gate`). A
script whose peer is cut off looks like a sleeping laptop, so the slots would wait for
`p2p.extensions.calls.peer.presence.MAX_SILENCE_S`, and the next life's calls behind them. Other jobs of a
lost life run on, since the next life may reuse them.

Talks to the ring.
"""

from __future__ import annotations

import os
from contextlib import suppress

from mapreduce.errors import RingreduceError
from mapreduce.plan import OWN_PEER_VARIABLE
from p2p.client.job_client import JobClient
from p2p.client.sending.launched import mark_of
from p2p.transport.key_source import KeySource


def end_lost_pools(job: str) -> None:
    """Call this with the life's lock, before its script starts. A failure costs only that wait."""
    keys = KeySource.from_environment(os.environ).load().keys
    with suppress(RingreduceError), JobClient(keys, [os.environ[OWN_PEER_VARIABLE]]) as client:
        cancel_pools(client, job)


def cancel_pools(client: JobClient, job: str) -> None:
    """Cancel the open pools of one script."""
    for row in client.jobs().jobs:
        if row.is_carrier and row.name.endswith(mark_of(job)) and not row.state.is_final:
            with suppress(RingreduceError):
                client.cancel(row.job)
