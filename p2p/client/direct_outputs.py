"""Writes a swarm's result to its output. Peers copy the parts where they can: to the ring, or to a URL.

Theory
------
The job ends first, so its record has fixed one attempt for each part. Then the client publishes as
`mapreduce.outputs.remote_outputs` describes, but asks a holder of each part to stage it
(`p2p.process.deliveries`). Only names and sizes reach the client.

=================================  ===================================================================
event                              effect
=================================  ===================================================================
a peer stages its parts            the client adopts them
a peer fails, or falls silent      its parts go to another peer, under new names; it is not asked again
no peer is left                    the client fetches and uploads the remaining parts itself
the client is killed               its deliveries end with their lease; `result JOB -o` begins again
=================================  ===================================================================

A peer that was given up may still add files to the staging folder. Nobody adopts them, so they never become
visible.

A file for each key, and Parquet parts that differ in type, need a publisher that reads the parts. For ring
outputs of these styles, and for detached jobs, one peer is the publisher in place of the client.
"""

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

from mapreduce.errors import EnvironmentFailed, OutputError
from mapreduce.inputs.names import is_ring, is_url, shown
from mapreduce.outputs.part_writing import writing
from mapreduce.outputs.places import place_of, styled
from mapreduce.outputs.staging import StagedPart, Staging, Storage
from mapreduce.outputs.styles import PARQUET, Style
from membership.features import LEVELS, level_of
from p2p.client.connection import Client
from p2p.errors import RequestRefused
from p2p.messages.deliveries import Deliver, DeliveryIs
from p2p.messages.questions import AskMembers, MembersAre

if TYPE_CHECKING:
    from mapreduce.outputs.publishing import Output
    from p2p.client.jobs import JobClient
    from p2p.client.results import SwarmResult
    from p2p.messages.jobs import PartRow

__all__ = ["check_ring_output", "detach_output", "staged_name", "storage_of", "write_result"]

POLL_S = 0.1
SILENCE_S = 15.0
_THIS_MACHINE = ("file://", "local://", "memory://")


class DeliveryClient(Client):
    """A client that asks peers for deliveries; see `Client` for its arguments."""

    topics = frozenset({"deliveries"})

    def peers(self) -> dict[str, bool]:
        """Return the address of each peer in the ring, and whether it knows deliveries."""
        members = self.ask(AskMembers(number=0), MembersAre).members
        level = LEVELS["direct_outputs"]
        return {one.address: level_of(one) >= level for one in members if one.status.in_ring}

    def run(self, requests: Mapping[str, Deliver]) -> dict[str, DeliveryIs]:
        """Have each peer do its delivery; return how each has ended. A detached one need only begin."""
        ended: dict[str, DeliveryIs] = {}
        heard_at = dict.fromkeys(requests, time.monotonic())
        asked: dict[int, str] = {}
        self._failed.clear()
        while waiting := requests.keys() - ended.keys():
            for address in waiting - set(asked.values()):
                self._learn(address)
                question = self._numbered(requests[address])
                asked[question.number] = address
                self._send(address, question)
            until = time.monotonic() + POLL_S
            while (left_s := until - time.monotonic()) > 0:
                for answer in self._arrived(left_s):
                    if isinstance(answer, DeliveryIs) and (address := asked.pop(answer.number, "")):
                        heard_at[address] = time.monotonic()
                        if answer.is_over or requests[address].is_detached:
                            ended[address] = answer
            for address in waiting - ended.keys():
                if address in self._failed or time.monotonic() - heard_at[address] > SILENCE_S:
                    ended[address] = DeliveryIs(number=0, is_over=True, error="it does not answer")
        return ended


def check_ring_output(client: JobClient, output: str, *, overwrite: bool) -> None:
    """Raise `UsageError` now if a job could not write this ring output."""
    _check_peers(client, output)
    with _place(client, output, Style(), overwrite) as place:
        place.prepare()  # a listing does not tell whether the name can be given
        place.abort()


def detach_output(client: JobClient, job: str, output: str, *, overwrite: bool) -> str:
    """Have a peer write a job's ring output when the job ends; return that peer's address."""
    request = Deliver(number=0, delivery=_id(), job=job, output=output, overwrite=overwrite, is_detached=True)
    return _publish_on_peer(client, request)


def write_result(
    result: SwarmResult,
    output: str,
    style: Style | None,
    overwrite: bool,
    *,
    is_peer: bool = False,
    tell: Callable[[str], object] = lambda _line: None,
) -> None:
    """Publish a result in a directory, below a URL or on the ring.

    Args:
        style: of the files; None: as the job was submitted.
        is_peer: this is a peer's delivery already.
        tell: takes a line for people.
    """
    client, job, style = result._handle.client, result._handle.id, style or result._style
    if is_ring(output):
        _check_peers(client, output)
        if not is_peer and (style.by_key or style.format == PARQUET):
            request = Deliver(
                number=0, delivery=_id(), job=job, output=output, style=str(style), overwrite=overwrite
            )
            _publish_on_peer(client, request)
            return
    with _place(client, output, style, overwrite) as place:
        place.prepare()
        try:
            rows, staged = result._rows(), {}
            is_shared = is_ring(output) or (is_url(output) and not output.startswith(_THIS_MACHINE))
            if is_shared and (staging := place.staging()):
                with DeliveryClient(client.keys, client.addresses) as asking:
                    staged = stage_on_peers(asking, job, rows, staging, style, tell)
            for row in rows:
                if row.part in staged:
                    place.adopt(row.part, 1, staged[row.part])
                else:
                    with writing(place.attempt_path(row.part, 1)):
                        result._save_part(row, place.attempt_path(row.part, 1), style)
                place.commit(row.part, 1)
            place.finish()
        except BaseException:
            place.abort()
            raise


def stage_on_peers(
    client: DeliveryClient,
    job: str,
    rows: Sequence[PartRow],
    staging: Staging,
    style: Style,
    tell: Callable[[str], object],
) -> dict[int, StagedPart]:
    """Have peers stage as many parts as they can; return those by their numbers."""
    able = [address for address, knows in client.peers().items() if knows]
    staged: dict[int, StagedPart] = {}
    problem = ""
    while able and (left := [row for row in rows if row.part not in staged]):
        requests = {
            address: Deliver(
                number=0,
                delivery=_id(),
                job=job,
                output=staging.output,
                style=str(style),
                parts=tuple(parts),
                folder=staging.folder,
                token=staging.token,
            )
            for address, parts in _shares(left, able).items()
        }
        try:
            ended = client.run(requests)
        except RequestRefused:  # a key of role `observe` may read a result, but not make peers write
            return staged
        for address, state in ended.items():
            if state.error:
                able.remove(address)
                problem = f"peer {address}: {state.error}"
                continue
            for part, found in zip(requests[address].parts, state.parts, strict=True):
                staged[part] = StagedPart(
                    staged_name(requests[address], part), found.size_bytes, found.schema
                )
    if problem and not able:
        tell(f"the peers cannot write to {shown(staging.output)}, so this machine does ({problem})")
    return staged


def staged_name(request: Deliver, part: int) -> str:
    """Return the name under which a delivery stages a part."""
    return f"{part:05d}.{request.delivery}"


@contextmanager
def storage_of(client: JobClient, output: str) -> Iterator[Storage]:
    """Open the files below a ring name or a URL."""
    if is_ring(output):
        from p2p.client.files import FileClient
        from p2p.client.ring_storage import RingStorage

        with FileClient.beside(client) as files:
            yield RingStorage(files, output)
    else:
        from mapreduce.outputs.url_outputs import UrlStorage

        yield UrlStorage(output)


@contextmanager
def _place(client: JobClient, output: str, style: Style, overwrite: bool) -> Iterator[Output]:
    if not is_ring(output):
        yield place_of(output, style, overwrite=overwrite)
        return
    from mapreduce.outputs.remote_outputs import RemoteOutput

    with storage_of(client, output) as storage:
        yield styled(
            RemoteOutput(storage, ending=style.ending, overwrite=overwrite, always_stages=True), style
        )


def _shares(rows: Sequence[PartRow], peers: Sequence[str]) -> dict[str, list[int]]:
    """Give each part to its least loaded holder among the peers, or else to any of them."""
    loads: Counter[str] = Counter()
    shares: dict[str, list[int]] = {}
    for row in sorted(rows, key=lambda row: -row.size_bytes):
        holders = [address for address in row.holders if address in peers]
        # An empty part has no holder, and is not worth another process.
        idle = list(shares) if not row.size_bytes else []
        address = min(holders or idle or peers, key=loads.__getitem__)
        loads[address] += row.size_bytes + 1
        shares.setdefault(address, []).append(row.part)
    return shares


def _publish_on_peer(client: JobClient, request: Deliver) -> str:
    with DeliveryClient(client.keys, client.addresses) as asking:
        _require_new_peers(asking.peers(), request.output)
        address = asking.addresses[0]
        if error := asking.run({address: request})[address].error:
            raise EnvironmentFailed(
                f"peer {address} has not written {shown(request.output)} of job {request.job[:12]}: {error}"
            )
        return address


def _check_peers(client: JobClient, output: str) -> None:
    with DeliveryClient(client.keys, client.addresses) as asking:
        _require_new_peers(asking.peers(), output)


def _require_new_peers(peers: Mapping[str, bool], output: str) -> None:
    if old := [address for address, knows in peers.items() if not knows]:
        raise OutputError(
            f"{shown(output)}: an output on the ring needs release 0.3 on every peer; upgrade "
            f"{', '.join(old)}, or write to a directory"
        )


def _id() -> str:
    return os.urandom(16).hex()
