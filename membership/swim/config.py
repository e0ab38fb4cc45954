"""The settings of membership, with their validation and three profiles.

Why these values
----------------
LAN is memberlist's well-tried profile: a period of 1 s, 0.5 s for the direct probe, three indirect ones, a
suspicion of 4 · log10 N periods that starts six times as long and shrinks with two confirmations.

LOCAL is for peers on one machine. A round trip takes well under a millisecond there, so a silent process is
either dead or starved of CPU. The profile must detect the first quickly and tolerate the second:

- A dead peer is first probed after half a period to a period (0.4 s), suspected when that probe has failed
  (0.4 s), and dead after 2 · log10 N further periods (0.8 s to 1 s) if one other peer found it silent too.
  The median until all know is 1.4 s for 2 to 4 peers and 1.6 s for 16
  (`tests/membership/swim/test_swim_claims.py` holds it below 2 s).
- A living peer is accused only if for 0.4 s it is not scheduled once, neither for the direct ping nor for
  three indirect ones, and declared dead only after another 0.8 s. If it is the accuser that is starved,
  it notices by its own late wake-ups (`lag_tolerance_s`) and waits.
- One accuser alone needs 3.2 s.

Those figures apply to silent peers. If a process is killed and its host stays up, the host refuses
connections (`membership.probing.hints`). The peer is then suspected within milliseconds and has
`refused_mult` gossip periods to refute, in case a firewall caused the refusal. A rumour's round trip around
the rejecting link takes one gossip period at the median and up to three at the 99th percentile, with 5 %
message loss and 3 to 64 peers. So LOCAL waits four periods, 0.4 s, and all peers know of a killed process
after 0.5 s. LAN waits six, 1.2 s, because 20 ms round trips need a little more and a detour may be under
load. WAN waits ten, because a one-way delay of half a second alone needs six.

A suspect counts as silent (`membership.view.View.silent`) after `silent_s`, the 99th percentile of that round
trip on a LAN. LOCAL waits as long as a confirmed suspicion lasts, since the process may only be starved.

WAN is LAN five times slower: round trips of up to a second, losses in bursts. Its suspicions are longer
still.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import log10

from membership.errors import check_config

_MAY_BE_ZERO = ("indirect_probes", "suspicion_confirmations", "awareness_max")
_HAVE_RANGES = ("nack_fraction", "suspicion_max_mult")


@dataclass(frozen=True, slots=True, kw_only=True)
class SwimConfig:
    """Settings of one peer's membership; peers of one cluster should use the same.

    Attributes:
        probe_period_s: One member is probed in each such period.
        probe_timeout_s: If a direct ping takes longer, other members (relays) are asked to ping too.
        indirect_probes: This many relays are asked.
        nack_fraction: A relay says "no answer yet" after this fraction of `probe_timeout_s`.
        suspicion_mult: Among N members, a fully confirmed suspicion lasts suspicion_mult * max(1, log10 N)
            probe periods.
        suspicion_max_mult: An unconfirmed suspicion lasts this many times as long.
        suspicion_confirmations: This many further accusers confirm a suspicion fully.
        refused_mult: If the suspect's host has refused the accuser's connection, the suspicion lasts at most
            refused_mult * max(1, log10 N) gossip periods.
        silent_s: A suspect that has not refuted after this time counts as silent.
        hints_max: At most this many members wait for an extra probe because their connections closed.
        awareness_max: The local health score runs from 0 (healthy) to this. Periods and timeouts are
            multiplied by 1 + score.
        lag_tolerance_s: If the process wakes up late by more than this, it counts as having been paused.
        gossip_period_s: While rumours are queued, a round of gossip is sent at this interval.
        gossip_fanout: Each round goes to this many members.
        gossip_to_dead_s: Each round also notifies one member that died within this time, in case it is alive
            and can refute.
        retransmit_mult: Each peer sends each rumour retransmit_mult * ceil(log10(N + 1)) times.
        rumour_bytes_max: It limits the estimated size of one message's rumours. One rumour always fits.
        sync_period_s: State is exchanged with a random member at this interval, and less often above 32
            members.
        sync_members_max: One `SyncState` holds about this many records, since a bucket is not split.
        join_retry_s: While no other member is known, the seeds are asked at this interval.
        reconnect_period_s: One silent seed and one dead member are tried at this interval, for ever.
        leave_timeout_s: A leaving peer waits at most this long for the news to spread.
        reap_after_s: Dead and departed members become tombstones after this time.
        tombstones_max: Beyond this many tombstones, the oldest is evicted.
        members_max: Once the table has this many records, news of further nodes is dropped.
        relays_max: At most this many pings are relayed at a time. Further requests are dropped.
        challenges_max: At most this many claims to ids are checked at a time. Further claimants get no reply,
            and retry.
        challenge_pings: The holder of an id is pinged this often before a claimant gets the id.
        history_max: This many of each member's latest entries are kept for `Swim.why`.
    """

    probe_period_s: float
    probe_timeout_s: float
    indirect_probes: int = 3
    nack_fraction: float = 0.8
    suspicion_mult: float = 4.0
    suspicion_max_mult: float = 6.0
    suspicion_confirmations: int = 2
    refused_mult: float = 4.0
    silent_s: float = 0.8
    hints_max: int = 32
    awareness_max: int = 8
    lag_tolerance_s: float
    gossip_period_s: float
    gossip_fanout: int = 3
    gossip_to_dead_s: float
    retransmit_mult: int = 4
    rumour_bytes_max: int = 4096
    sync_period_s: float
    sync_members_max: int = 500
    join_retry_s: float
    reconnect_period_s: float
    leave_timeout_s: float
    reap_after_s: float
    tombstones_max: int = 10_000
    members_max: int = 100_000
    relays_max: int = 256
    challenges_max: int = 16
    challenge_pings: int = 3
    history_max: int = 32

    def __post_init__(self) -> None:
        check_config(self, _MAY_BE_ZERO, _HAVE_RANGES)

    def _relations(self) -> tuple[tuple[bool, str], ...]:
        nack_s = self.probe_timeout_s * self.nack_fraction
        return (
            (
                0 < self.nack_fraction < 1,
                f"nack_fraction ({self.nack_fraction}) must be between 0 and 1: a relay says nack before "
                f"its requester's probe_timeout_s ({self.probe_timeout_s}) has passed again",
            ),
            (
                self.probe_timeout_s + nack_s < self.probe_period_s,
                f"probe_period_s ({self.probe_period_s}) must be longer than probe_timeout_s plus "
                f"nack_fraction of it ({self.probe_timeout_s} + {nack_s:g}): indirect probes must be able to "
                "answer within the period",
            ),
            (
                self.gossip_period_s <= self.probe_period_s,
                f"gossip_period_s ({self.gossip_period_s}) must not exceed probe_period_s "
                f"({self.probe_period_s}): a suspect must hear of the accusation before its time is up",
            ),
            (
                self.suspicion_max_mult >= 1,
                f"suspicion_max_mult ({self.suspicion_max_mult}) must be at least 1: it is a multiple of the "
                f"shortest suspicion (suspicion_mult, {self.suspicion_mult})",
            ),
            (
                self.suspicion_mult * self.probe_period_s >= 4 * self.gossip_period_s,
                f"suspicion_mult ({self.suspicion_mult}) periods must last at least four gossip_period_s "
                f"({self.gossip_period_s}): there and back takes the accusation and the refutation two each",
            ),
            (
                self.refused_mult >= 4,
                f"refused_mult ({self.refused_mult}) must be at least 4, in units of gossip_period_s "
                f"({self.gossip_period_s}): there and back takes the accusation and the refutation two each",
            ),
            (
                self.reap_after_s > self.gossip_to_dead_s,
                f"reap_after_s ({self.reap_after_s}) must be longer than gossip_to_dead_s "
                f"({self.gossip_to_dead_s})",
            ),
            (
                self.reconnect_period_s >= self.join_retry_s,
                f"reconnect_period_s ({self.reconnect_period_s}) must not be shorter than join_retry_s "
                f"({self.join_retry_s}): a lonely peer is the one that should hurry",
            ),
        )

    def suspicion_min_s(self, members: int) -> float:
        """Return the duration in seconds of a fully confirmed suspicion in a cluster of this size."""
        return self.suspicion_mult * max(1.0, log10(max(1, members))) * self.probe_period_s

    def refused_suspicion_s(self, members: int) -> float:
        """Return the longest suspicion in seconds after a refused connection, in a cluster of this size."""
        return self.refused_mult * max(1.0, log10(max(1, members))) * self.gossip_period_s


LOCAL = SwimConfig(
    probe_period_s=0.4,
    probe_timeout_s=0.15,
    suspicion_mult=2.0,
    suspicion_max_mult=4.0,
    suspicion_confirmations=1,
    lag_tolerance_s=0.1,
    gossip_period_s=0.1,
    gossip_to_dead_s=15.0,
    sync_period_s=15.0,
    join_retry_s=0.5,
    reconnect_period_s=2.0,
    leave_timeout_s=1.0,
    reap_after_s=3600.0,
)
"""Peers on one machine."""

LAN = SwimConfig(
    probe_period_s=1.0,
    probe_timeout_s=0.5,
    refused_mult=6.0,
    silent_s=0.6,
    lag_tolerance_s=0.25,
    gossip_period_s=0.2,
    gossip_to_dead_s=30.0,
    sync_period_s=30.0,
    join_retry_s=2.0,
    reconnect_period_s=10.0,
    leave_timeout_s=5.0,
    reap_after_s=24 * 3600.0,
)
"""Peers in one data centre."""

WAN = SwimConfig(
    probe_period_s=5.0,
    probe_timeout_s=2.5,
    suspicion_mult=6.0,
    refused_mult=10.0,
    silent_s=5.0,
    lag_tolerance_s=1.0,
    gossip_period_s=0.5,
    gossip_fanout=4,
    gossip_to_dead_s=60.0,
    sync_period_s=60.0,
    join_retry_s=5.0,
    reconnect_period_s=30.0,
    leave_timeout_s=15.0,
    reap_after_s=48 * 3600.0,
)
"""Peers across continents."""
