"""Knows how fast this peer's link is: decides when to measure it, and what to gossip.

Theory
------
A job's own traffic shows a slow link only after its partitions are placed. So a peer measures ahead
(`p2p.transfers.link_meter`), and keeps the result on disk. It measures:

* when it first meets another machine, and again while the result is vague and no work has come,
* before a job, if the last check is older than `TRUSTED_S`, or `DOUBTED_S` for a weak or unknown link,
* before a job, if transfers have *outrun* the known speed. No load makes a link look faster than it is,
* when another member begins a survey (`mapreduce.engines.ring.replicas.link_shares`),
* when a much faster member appears, since the earlier partners may have been the limit,
* after so much data that it can afford the longest trains, until those have given a result.

Peers that measure at once disturb each other. So they take turns, unless a job or a survey is waiting.

Whatever the reason, a measurement begins only while the peer has *credit*, and its bytes are deducted:

==================================  ==========================================================
event                               credit
==================================  ==========================================================
the first start                     `FIRST_CREDIT_BYTES`
a restart                           none, so a reboot costs no traffic (G18)
data moves                          one byte in `DATA_PER_PROBE`, up to `MOST_CREDIT_BYTES`
a job, at most once in `TRUSTED_S`  at least `GRANT_BYTES`
a job, after the speed was outrun   at least `GRANT_BYTES`
the first survey of a fast ring     at least `GRANT_BYTES`
==================================  ==========================================================

A measurement may spend the credit, or `LEAST_BUDGET_BYTES` if that is more. So no noise can keep a ring
measuring. A ring of fast links gossips nothing.

A submission waits for the measurement: at most `HOLD_S`, or `HOLD_FOR_NEWS_S` if the speed seems to have
changed. An unknown link would get a full share, so within that time it is measured again if data has paid for
that. A link that carries data is not measured. If it collapses meanwhile, its senders notice
(`p2p.transfers.traffic`). The peer is then slow until it measures another speed, or for `SLOW_FOR_S`.

Sends through `p2p.transfers.bulk`. Time comes in as `now`.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from pathlib import Path
from typing import Final

from mapreduce.engines.ring.replicas.closed_ports import SLOW, is_left_out, is_slow
from mapreduce.engines.ring.replicas.link_shares import (
    LINK,
    TOLERANCE,
    Link,
    are_alike,
    is_dispensable,
    link_of,
    shares_of,
)
from membership.bounds import NodeId
from membership.view import Member
from p2p.core.context import Context
from p2p.core.link_file import read_link, write_link
from p2p.core.part import JobPart
from p2p.transfers.bulk import Bulk
from p2p.transfers.compression import BURST_BYTES
from p2p.transfers.inbound import Received
from p2p.transfers.link_meter import LinkMeter

PARTNERS: Final = 3
RETRY_S: Final = 1.0
TURN_S: Final = 0.2
TURNS: Final = 12  # a larger ring shares them
HOLD_S: Final = 0.5
HOLD_FOR_NEWS_S: Final = 2.0
GOSSIP_S: Final = 0.5  # for a changed speed, and then a mark, to reach the leader
FRESH_S: Final = 10.0  # a result of this age still counts for a new survey
TRUSTED_S: Final = 120.0
DOUBTED_S: Final = 5.0  # a weak link gets little data, so nothing else would correct a mistake
FIRST_CREDIT_BYTES: Final = 2 << 20
LEAST_CREDIT_BYTES: Final = 128 << 10  # or the first bytes after a restart would pay for a measurement
MOST_CREDIT_BYTES: Final = 12 << 20
LEAST_BUDGET_BYTES: Final = 3 << 20
GRANT_BYTES: Final = 1 << 20
LEAST_VAGUE_BYTES: Final = 512 << 10  # silent partners take few bytes, but must use up the credit too
DATA_PER_PROBE: Final = 100
QUIET_BYTES: Final = 64 << 10  # of data during a measurement
OUTRUN_S: Final = 1.0  # several windows long, since acknowledgements come in bunches
SLOW_FOR_S: Final = 120.0
COLLAPSE_FACTOR: Final = 8  # transfers that are so much slower overrule the measurement


class OwnLink(JobPart):
    """This peer's link.

    Args:
        on_news: It is told the time when `note` may have changed.
        path: The speed is saved there. With None it stays in memory.
    """

    def __init__(
        self, context: Context, bulk: Bulk, on_news: Callable[[float], None], path: Path | None
    ) -> None:
        self._context = context
        self._bulk = bulk
        self._on_news = on_news
        self._path = path
        self._link = Link() if path is None else read_link(path)
        self._measured = Link()  # the last result, even if it was too vague to replace `_link`
        self._measured_at = -inf
        self._collapsed_until = -inf
        self._collapsed_bytes_per_s = 0
        self._is_outrun = False
        self._counted_at = -inf
        self._counted_bytes = 0  # what transfers had delivered then
        # What the view says.
        self._view_version = -1
        self._survey = self._link.survey
        self._fastest_bytes_per_s = 0
        self._is_weak = False
        self._has_met = False
        # The measurement that is wanted or under way.
        self._meter: LinkMeter | None = None
        self._due_at = inf
        self._fastest_before_bytes_per_s = 0  # when the last one began
        self._moved_before_bytes = 0
        self._is_precise = False  # the longest trains have given a result
        is_new = context.swim.me.incarnation <= 1  # each start raises it
        self._credit_bytes = FIRST_CREDIT_BYTES if is_new else 0
        # Submissions.
        self._checked_at = self._granted_at = -inf
        self._held: list[Callable[[float], None]] = []
        self._held_at = self._held_until = inf

    def sending_bytes_per_s(self, now: float) -> int:
        """Return how fast outputs leave, for workers and leaders; 0 if that is not known."""
        if now < self._collapsed_until:
            return self._collapsed_bytes_per_s
        if self._is_weak and self._link.bytes_per_s and not self._is_outrun:
            return self._link.bytes_per_s
        measured = self._link.known_bytes_per_s if self._link.survey else 0
        if 0 < COLLAPSE_FACTOR * self._bulk.speed.bytes_per_s < measured:
            return self._bulk.speed.bytes_per_s
        return max(measured, self._bulk.speed.bytes_per_s)  # compression can make that one higher

    def note(self, now: float) -> tuple[str, str] | None:
        """Return the entry for this peer's meta, if any."""
        if now < self._collapsed_until:
            return SLOW, Link(self._collapsed_bytes_per_s, self._link.survey).note
        if not self._link.survey:
            return None
        context = self._context
        # The mark moves the targets of running jobs, so it changes only once our final speed is in the view.
        is_in_doubt = self._due_at < inf or link_of(context.swim.me) != self._link
        is_marked = is_slow(context.swim.me) if is_in_doubt else is_dispensable(context.me, context.view)
        return SLOW if is_marked else LINK, self._link.note

    def before_job(self, go_on: Callable[[float], None], now: float) -> None:
        """Call `go_on` with the time: at once, or when the link has been measured."""
        self._watch_transfers(now)
        if self._is_due(now) and not self._bulk.paces():
            if self._is_outrun or now - self._granted_at >= TRUSTED_S:
                self._is_outrun = False
                self._granted_at = now
                self._credit_bytes = max(self._credit_bytes, GRANT_BYTES)
            self._checked_at = self._due_at = now
            self.tick(now)
        if self._meter is None:
            go_on(now)
            return
        if not self._held:
            self._held_at = now
            self._held_until = now + HOLD_S
        self._held.append(go_on)

    def hear(self, answer: Received, now: float) -> None:
        """Take a partner's answer."""
        if self._meter is not None:
            self._meter.hear(answer, now)
            so_far = Link(self._meter.bytes_per_s)
            if self._held and so_far.bytes_per_s and _differ(so_far, Link(self._link.bytes_per_s)):
                self._held_until = self._held_at + HOLD_FOR_NEWS_S
            self._end_if_over(self._meter, now)

    def saturated(self, peak_bytes_per_s: int, now: float) -> None:
        """A peer with this peak could send faster than we receive."""
        traffic = self._bulk.traffic
        if not traffic.is_slow_beside(peak_bytes_per_s, now):
            return
        if now >= self._collapsed_until:
            if traffic.present(now) * TOLERANCE > self._link.known_bytes_per_s > 0:
                return  # the link is as measured, and its share allows for that
            self._collapsed_bytes_per_s = round(traffic.present(now))
        self._collapsed_until = now + SLOW_FOR_S
        self._on_news(now)

    def next_deadline(self) -> float:
        """See `JobPart`."""
        return min(self._held_until, self._due_at if self._meter is None else self._meter.due_at)

    def tick(self, now: float) -> None:
        """See `JobPart`."""
        if self._view_version != self._context.swim.version:
            self._follow_view(now)
        self._watch_transfers(now)
        can_refine = not self._is_precise and self._credit_now_bytes() == MOST_CREDIT_BYTES
        if can_refine and self._due_at == inf and not self._bulk.traffic.present(now) and self._partners():
            self._due_at = self._turn_after(now)
        if self._meter is None and now >= self._due_at:
            self._begin(now)
        if self._meter is not None and now >= self._meter.due_at:
            self._meter.tick(now)
            self._end_if_over(self._meter, now)
        if now >= self._held_until:
            self._release(now)

    def _watch_transfers(self, now: float) -> None:
        """Notice that they have delivered more than the known speed allows."""
        took_s = now - self._counted_at
        delivered_bytes = self._bulk.delivered.wire_bytes
        if self._link.is_limited:
            possible_bytes = TOLERANCE * self._link.bytes_per_s * max(took_s, OUTRUN_S) + BURST_BYTES
            self._is_outrun |= delivered_bytes - self._counted_bytes > possible_bytes
        if took_s >= OUTRUN_S:
            self._counted_at = now
            self._counted_bytes = delivered_bytes

    def _is_due(self, now: float) -> bool:
        """Whether a job is a reason to measure."""
        if self._is_outrun:
            return True
        is_unknown = not self._link.known_bytes_per_s or self._link.survey < self._survey
        is_doubted = is_unknown or self._is_weak or now < self._collapsed_until
        return self._has_met and now - self._checked_at >= (DOUBTED_S if is_doubted else TRUSTED_S)

    def _follow_view(self, now: float) -> None:
        view = self._context.view
        self._view_version = self._context.swim.version
        links = [link_of(member) for member in view.ring_members]
        self._is_weak = self._context.me in shares_of(view)
        if not self._has_met and self._partners():
            self._has_met = True
            self._due_at = self._turn_after(now)
        survey = max((link.survey for link in links), default=0)
        if survey > self._survey:
            self._survey = survey
            if self._meter is None and self._checked_at <= self._measured_at > now - FRESH_S:
                self._keep(self._measured._replace(survey=survey))
            elif self._due_at == inf:
                if self._link.bytes_per_s and not self._link.survey:  # or nobody could compare with us
                    self._credit_bytes = max(self._credit_bytes, GRANT_BYTES)
                self._due_at = now
        self._fastest_bytes_per_s = max((link.bytes_per_s for link in links), default=0)
        seen_bytes_per_s = max(self._link.bytes_per_s, self._fastest_before_bytes_per_s)
        if self._link.is_limited and self._fastest_bytes_per_s > TOLERANCE * seen_bytes_per_s:
            self._due_at = now
        if self._link.survey:
            self._on_news(now)

    def _partners(self) -> list[NodeId]:
        """Return our successors, so that few choose the same. Those with slower links come last."""
        context = self._context
        links = {
            one.id: link_of(one)
            for one in context.view.alive
            if is_on_network(one) and self._bulk.is_far(one.id)
            if not is_left_out(one) and context.swim.detour(one.id) is None
        }
        least = max((link.bytes_per_s for link in links.values()), default=0) / TOLERANCE
        slower = {node for node, link in links.items() if 0 < link.bytes_per_s < least}
        count = min(PARTNERS, max(2, len(links) - len(slower)))  # slower ones take long, and show little
        return sorted(links, key=lambda node: (node in slower, node < context.me, node))[:count]

    def _turn_after(self, now: float) -> float:
        rank = sum(one.id < self._context.me for one in self._context.view.alive)
        return now + rank % TURNS * TURN_S

    def _credit_now_bytes(self) -> int:
        earned_bytes = (self._bulk.traffic.total_bytes - self._moved_before_bytes) // DATA_PER_PROBE
        return min(self._credit_bytes + earned_bytes, MOST_CREDIT_BYTES)

    def _begin(self, now: float) -> None:
        context = self._context
        partners = self._partners()
        credit_bytes = self._credit_now_bytes()
        self._fastest_before_bytes_per_s = self._fastest_bytes_per_s
        if context.swim.stopped or not partners or credit_bytes < LEAST_CREDIT_BYTES:
            self._due_at = inf
            return
        if self._bulk.paces():  # transfers end, and waiting sends nothing
            self._due_at = now + RETRY_S
            return
        self._moved_before_bytes = self._bulk.traffic.total_bytes
        self._credit_bytes = credit_bytes
        known = self._link.bytes_per_s if self._link.is_limited else 0
        budget = max(LEAST_BUDGET_BYTES, credit_bytes)
        self._meter = LinkMeter(
            context.me, partners, known, self._bulk.send_chunk, context.fresh_number, now, budget_bytes=budget
        )

    def _end_if_over(self, meter: LinkMeter, now: float) -> None:
        is_disturbed = self._bulk.traffic.total_bytes - self._moved_before_bytes > QUIET_BYTES
        if not (meter.is_over or is_disturbed):
            return
        self._meter = None
        self._is_precise |= self._credit_bytes == MOST_CREDIT_BYTES and not meter.is_vague
        self._credit_bytes -= max(meter.sent_bytes, LEAST_VAGUE_BYTES if meter.is_vague else 0)
        is_new = self._checked_at == -inf and self._moved_before_bytes <= QUIET_BYTES
        self._due_at = self._turn_after(now + RETRY_S) if meter.is_vague and is_new else inf
        before = self._link
        if meter.bytes_per_s:
            self._take(Link(meter.bytes_per_s, self._survey, meter.is_vague), now)
        self._follow_view(now)
        may_retry = not is_disturbed and self._credit_bytes >= LEAST_BUDGET_BYTES
        if self._held and _differ(before, self._link):
            self._held_until = min(self._held_until, now + GOSSIP_S)
        elif self._held and may_retry and not self._link.known_bytes_per_s:
            self._due_at = now  # all peers have measured at once, and most are done now
        else:
            self._release(now)

    def _take(self, link: Link, now: float) -> None:
        before = self._link
        is_alike = are_alike(link.bytes_per_s, before.bytes_per_s)
        is_lower = link.bytes_per_s < before.bytes_per_s and not is_alike
        adds_nothing = link.is_vague or (not link.is_limited and link.bytes_per_s < before.bytes_per_s)
        if adds_nothing and is_alike and not before.is_vague:
            link = before._replace(survey=link.survey)
        self._measured = link
        self._measured_at = now
        if link.is_vague and is_lower and link.survey == before.survey:
            return  # a busy moment refutes nothing
        if link.is_limited and (is_lower or not before.survey):
            self._survey = max(self._survey, before.survey + 1)
        if _differ(before, link):  # else the link may be slow only inwards, which is not measured
            self._collapsed_until = -inf
        self._keep(link._replace(survey=self._survey))

    def _keep(self, link: Link) -> None:
        if link != self._link and self._path is not None:
            write_link(self._path, link)
        self._link = link

    def _release(self, now: float) -> None:
        held, self._held = self._held, []
        self._held_until = inf
        for go_on in held:
            go_on(now)


def _differ(one: Link, other: Link) -> bool:
    """Whether a change from one to the other may change shares."""
    return (one.is_limited or other.is_limited) and not are_alike(
        one.known_bytes_per_s, other.known_bytes_per_s
    )


def is_on_network(member: Member) -> bool:
    """Whether a member listens elsewhere than on loopback."""
    return not member.address.startswith(("127.", "[::1]"))
