"""Offers a job again without the peers that cannot load it."""

from __future__ import annotations

from collections.abc import Callable

from mapreduce.errors import JobDefinitionError
from membership.bounds import NodeId
from p2p.messages.jobs import Submitted

Unfit = tuple[tuple[NodeId, str], ...]
"""See `mapreduce.packing.specs.spec.JobPlan.unfit`."""


class UnfitPeers(JobDefinitionError):
    """Some peers cannot load a job, and others may."""

    def __init__(self, text: str, peers: Unfit = ()) -> None:
        super().__init__(text)
        self.peers = peers


def submitted_to_fit_peers(offer: Callable[[Unfit], Submitted]) -> Submitted:
    """Call `offer` until no further peer is unfit. Each refusal names a new one, which bounds the rounds.

    Raises:
        JobDefinitionError: the first refusal, if the job cannot do without those peers.
    """
    unfit: Unfit = ()
    first: JobDefinitionError | None = None
    while True:
        try:
            return offer(unfit)
        except UnfitPeers as error:
            unfit += error.peers
            first = first or JobDefinitionError(str(error)).because(error.cause_code)
        except JobDefinitionError as error:
            raise first or error from None
