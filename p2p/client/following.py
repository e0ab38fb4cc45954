"""The timers and counts of a client that follows a job; `p2p.client.job_client` sends and receives.

A *denial* is a peer's answer that it does not know the job. A newly started peer knows no jobs, so it takes
several denials to make a job unknown. Those of peers that are unsure count only after `DOUBT_LIMIT_S`.
"""

from __future__ import annotations

from math import inf

from p2p.messages.jobs import Follow

DOUBT_LIMIT_S = 10.0


class Following:
    """The state of one call of `JobClient.follow`. Times are in seconds of the monotonic clock.

    Attributes:
        question: The client repeats this request to renew its lease.
        renewed_at: The request was last sent at this time.
        asked_members_at: The client last asked for the ring's members at this time.
        answered_at: The last answer from any peer came at this time.
        silent_since: The client has been waiting for its current peer since this time.
        denials_left: After this many more denials, the job counts as unknown.
    """

    def __init__(self, question: Follow, denials: int, now: float) -> None:
        self.question = question
        self.renewed_at = -inf
        self.asked_members_at = -inf
        self.answered_at = now
        self.silent_since = now
        self.denials_left = denials
        self._doubting_since = now

    def answered(self, now: float) -> None:
        """Record that the current peer is alive."""
        self.answered_at = now
        self.silent_since = now

    def denied(self, now: float, *, is_sure: bool) -> None:
        """Record that the current peer does not know the job."""
        if is_sure or now - self._doubting_since >= DOUBT_LIMIT_S:
            self.denials_left -= 1

    def reset_denials(self, denials: int, now: float) -> None:
        """Forget all denials, and give unsure peers their time again."""
        self.denials_left = denials
        self._doubting_since = now

    def renew_at_once(self) -> None:
        """Make the request due, because the next peer has no lease yet."""
        self.renewed_at = -inf
