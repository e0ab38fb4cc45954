"""Sends a ring what a script adds to the trace of a job; see `mapreduce.reports.traces.amendments`.

It runs as a script exits, so it waits only briefly, and a failure costs only those words.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress

from mapreduce.errors import RingreduceError
from mapreduce.plan import OWN_PEER_VARIABLE
from mapreduce.reports.traces.amendments import Amendment
from p2p.client.contact import Addresses
from p2p.client.job_client import JobClient
from p2p.messages.jobs import AmendTrace, TraceAmended
from p2p.transport.key_source import KeySource
from p2p.transport.keys import KeySet

PEERS_TRIED = 3
TIMEOUT_S = 2.0


def amend_on_ring(keys: KeySet, addresses: Sequence[str], job: str, amendment: Amendment) -> None:
    """Tell one peer, which tells the others."""
    if isinstance(addresses, Addresses):
        contact = addresses.contact
        if contact.is_gone():
            return
        addresses = sorted(dict.fromkeys((*addresses, *contact.learned)), key=contact.silent.__contains__)
    request = AmendTrace(number=0, job=job, **amendment._replace(tallies=dict(amendment.tallies))._asdict())
    with suppress(RingreduceError, OSError), JobClient(keys, addresses, timeout_s=TIMEOUT_S) as client:
        for address in client.addresses[:PEERS_TRIED]:
            if client._ask_one(address, request, TraceAmended) is not None:
                return


def amend_launch(job: str, amendment: Amendment) -> None:
    """Amend the trace of a launch, from its task or its script."""
    with suppress(RingreduceError, KeyError):  # the script may have changed its variables
        keys = KeySource.from_environment(os.environ).load().keys
        amend_on_ring(keys, [os.environ[OWN_PEER_VARIABLE]], job, amendment)
