"""The local health score: a peer that is slow itself waits longer before it suspects others.

Lifeguard (Dadgar, Phillips, Currey, 2017), section IV-A, "Local Health Aware Probe": most false accusations
come from an accuser that is itself too slow to hear the answer. Each peer keeps a score from 0 (well) to
`score_max` and multiplies its probe period and its timeouts by 1 + score.

A *relay* probes a target for us, and says "nack" if it gets no answer either. This file only holds the score.
`Probe.ill_health` in `membership.probing.probe` judges failed probes.

====================================================================  =====
what happened                                                         score
====================================================================  =====
a probe was answered                                                  - 1
a probe of a suspect failed                                           + 0
a probe failed; every relay said "nack", or is accused itself by now  + 0
a probe failed; a relay that nobody accuses said nothing at all       + 1
a probe failed; there was no relay to ask                             + 1
the same, but a refusal by its host shows we can receive              + 0
we were accused and had to refute                                     + 1
we woke up late                                                       + 1
====================================================================  =====

The paper counts every failed probe and every missing nack. Here a dead target does not raise the score (as in
HashiCorp's memberlist, which goes by the nacks), and neither does a silent relay that is itself accused.
Otherwise, if half of a cluster died at once, the survivors would consider themselves unhealthy and detect the
failures slowly.
"""

from __future__ import annotations


class Awareness:
    """The local health multiplier."""

    __slots__ = ("_score_max", "score")

    def __init__(self, score_max: int) -> None:
        self._score_max = score_max
        self.score = 0

    def worsen(self, by: int) -> None:
        """Raise the score, up to its cap."""
        self.score = min(self._score_max, self.score + by)

    def improve(self) -> None:
        """Lower the score by one, down to 0."""
        if self.score > 0:
            self.score -= 1

    def scale(self, seconds: float) -> float:
        """Return a period or timeout multiplied by 1 + score."""
        return seconds * (1 + self.score)
