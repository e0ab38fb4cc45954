"""Timeouts and limits of registers and elections, with their validation and two profiles.

Why these values
----------------
Safety depends on none of them. A round trip including a sync takes a few milliseconds. A reply missing after
`retransmit_s` is therefore presumed lost, and a round without a majority after `quorum_patience_s` is
reported. Two duelling proposers make progress once their random backoffs differ by a round trip, so the
backoff starts at a few round trips and doubles.

A takeover takes the detection time, the poll and two round trips. Detection takes `silence_s`, or until
membership suspects the leader if that is later. It takes two heartbeats if the leader's host reports that the
process is gone. `stagger_s` exceeds a poll plus two round trips, so the second candidate finds the first
already leading.
"""

from __future__ import annotations

from dataclasses import dataclass

from membership.errors import check_config


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisterConfig:
    """Settings of a node's registers.

    Attributes:
        retransmit_s: An unanswered request is first repeated after this time. The interval then doubles each
            time.
        retransmit_max_s: That interval grows no longer than this.
        quorum_patience_s: A round without a majority is reported after this time.
        rest_s: An outbid proposer backs off for a random time up to this bound, which doubles each time.
        rest_max_s: That bound grows no longer than this.
        outbids_max: A proposer that is not leading abandons its changes if it is outbid more often in a row.
        batch_s: The leader waits this long for more changes before it starts a round.
        batch_max: One round carries at most this many changes.
        proposals_max: A proposer refuses a change while this many are unfinished.
        payload_bytes_max: A change that makes the payload longer than this is refused. A payload with pages
            may have `membership.bounds.MAX_PAGED_BYTES`.
        keys_max: An acceptor that keeps this many registers ignores new ones.
        heartbeat_s: A leader sends heartbeats at this interval.
        silence_s: A leader counts as silent after this time without a heartbeat.
        desertion_s: After this much silence an election starts even if membership does not suspect the
            leader, which may be alive but no longer leading.
        stagger_s: Each candidate waits this much longer than the one ranked before it.
        poll_timeout_s: A candidate waits this long for replies to its poll.
        ill_health: A node with at least this awareness score lets all others stand for election first.
    """

    retransmit_s: float
    retransmit_max_s: float
    quorum_patience_s: float
    rest_s: float
    rest_max_s: float
    outbids_max: int = 30
    batch_s: float = 0.02
    batch_max: int = 1_000
    proposals_max: int = 10_000
    payload_bytes_max: int = 512 * 1024
    keys_max: int = 100_000
    heartbeat_s: float
    silence_s: float
    desertion_s: float
    stagger_s: float
    poll_timeout_s: float
    ill_health: int = 3

    def __post_init__(self) -> None:
        check_config(self, may_be_zero=("batch_s",))

    def _relations(self) -> tuple[tuple[bool, str], ...]:
        return (
            (
                self.retransmit_s <= self.retransmit_max_s,
                f"retransmit_s ({self.retransmit_s}) must not exceed retransmit_max_s "
                f"({self.retransmit_max_s})",
            ),
            (
                self.rest_s <= self.rest_max_s,
                f"rest_s ({self.rest_s}) must not exceed rest_max_s ({self.rest_max_s})",
            ),
            (
                self.retransmit_s < self.quorum_patience_s,
                f"quorum_patience_s ({self.quorum_patience_s}) must be longer than retransmit_s "
                f"({self.retransmit_s}): the timeout must outlast one lost message",
            ),
            (
                2 * self.heartbeat_s < self.silence_s,
                f"silence_s ({self.silence_s}) must be longer than two heartbeat_s ({self.heartbeat_s}): the "
                "timeout must outlast one lost heartbeat",
            ),
            (
                self.silence_s <= self.desertion_s,
                f"desertion_s ({self.desertion_s}) must not be shorter than silence_s ({self.silence_s})",
            ),
            (
                self.poll_timeout_s <= self.stagger_s,
                f"stagger_s ({self.stagger_s}) must not be shorter than poll_timeout_s "
                f"({self.poll_timeout_s}): the first in rank must have asked before the second does",
            ),
        )


LOCAL_REGISTER = RegisterConfig(
    retransmit_s=0.1,
    retransmit_max_s=1.0,
    quorum_patience_s=1.0,
    rest_s=0.02,
    rest_max_s=1.0,
    heartbeat_s=0.15,
    silence_s=0.6,
    desertion_s=1.8,
    stagger_s=0.25,
    poll_timeout_s=0.15,
)
"""Peers on one machine."""

LAN_REGISTER = RegisterConfig(
    retransmit_s=0.25,
    retransmit_max_s=2.0,
    quorum_patience_s=3.0,
    rest_s=0.05,
    rest_max_s=2.0,
    heartbeat_s=0.5,
    silence_s=2.0,
    desertion_s=6.0,
    stagger_s=0.75,
    poll_timeout_s=0.5,
)
"""Peers in one data centre."""
