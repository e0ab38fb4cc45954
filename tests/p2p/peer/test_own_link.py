"""Simulated peers measure their links when they join and before jobs, and then come to rest."""

from __future__ import annotations

import pytest

from mapreduce.engines.ring.replicas.closed_ports import is_slow
from mapreduce.engines.ring.replicas.link_shares import link_of, shares_of
from membership.view import View
from p2p.core import own_link
from p2p.core.own_link import DOUBTED_S, FIRST_CREDIT_BYTES, LEAST_BUDGET_BYTES, OwnLink
from p2p.transfers.link_meter import LinkMeter
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.long.users import Users
from tools.simulation.peers.seeds import run_calmly

pytestmark = pytest.mark.slow


class Links:
    """The links of a ring, whose speeds are given in MB a second."""

    def __init__(self, ring: Ring, *speeds: float) -> None:
        self._ring = ring
        self._parts: dict[OwnLink, None] = {}
        self._submitted: set[OwnLink] = set()
        self.ever_slow: set[str] = set()
        tick = OwnLink.tick

        def watched(part: OwnLink, now: float) -> None:
            self._parts[part] = None
            self.ever_slow.update(self.slow)
            if part in self._submitted:
                self._submitted.remove(part)
                part.before_job(lambda _: None, now)
            tick(part, now)

        ring.interception.replace(OwnLink, "tick", watched)
        ring.profile = "lan"
        self.shape(*speeds)

    def shape(self, *speeds: float) -> None:
        by_host = {f"10.0.0.{number}": speed * 1e6 for number, speed in enumerate(speeds, 1)}
        self._ring.world.network.bandwidth.bytes_per_s = by_host

    def submit(self) -> None:
        self._submitted = set(self._parts)
        self._ring.wait(DOUBTED_S + 1)

    def deliver(self, *megabytes: float) -> None:
        """Let each peer's transfers deliver so much within a second."""
        for part, size in zip(self._parts, megabytes, strict=True):
            part._bulk.delivered.wire_bytes += int(size * 1e6)

    @property
    def view(self) -> View:
        return next(iter(self._parts))._context.view

    @property
    def slow(self) -> list[str]:
        return [one.address.partition(":")[0] for one in self.view if is_slow(one)]


def test_a_slow_link_is_known_before_any_job_and_forgotten_when_it_is_mended() -> None:
    def plot(ring: Ring, _users: Users) -> None:
        links = Links(ring, 30, 30, 3)
        ring.found(3)
        assert links.slow == ["10.0.0.3"]
        before = ring.world.network.bandwidth.carried().total()
        ring.wait(20.0)
        assert ring.world.network.bandwidth.carried().total() - before < 100_000
        links.shape(30, 30, 30)
        links.submit()
        assert (links.slow, shares_of(links.view)) == ([], {})

    assert not run_calmly(1, plot).violation


@pytest.mark.parametrize(("before", "after"), [(30, 2), (2, 30), (1000, 5)])
def test_links_that_all_change_stay_equal(before: float, after: float) -> None:
    def plot(ring: Ring, _users: Users) -> None:
        links = Links(ring, *[before] * 5)
        ring.found(5)
        links.shape(*[after] * 5)
        links.submit()
        assert (links.ever_slow, shares_of(links.view)) == (set(), {})

    assert not run_calmly(1, plot).violation


def test_a_peer_that_knew_only_a_slow_one_measures_again_when_a_fast_one_joins() -> None:
    def plot(ring: Ring, _users: Users) -> None:
        links = Links(ring, 30, 3, 30)
        ring.found(2)
        ring.add()
        ring.wait(6.0)
        assert links.ever_slow == {"10.0.0.2"}

    assert not run_calmly(1, plot).violation


def test_a_restarted_peer_remembers_its_speed_and_measures_only_when_a_job_comes() -> None:
    def plot(ring: Ring, _users: Users) -> None:
        links = Links(ring, 30, 30, 3)
        machines = ring.found(3)
        before = ring.world.network.bandwidth.carried().total()
        ring.restart(machines[2:])
        ring.wait(6.0)
        assert ring.world.network.bandwidth.carried().total() - before < 100_000
        assert links.slow == ["10.0.0.3"]
        links.shape(30, 30, 30)
        links.submit()
        assert links.slow == []

    assert not run_calmly(1, plot).violation


def test_peers_that_never_get_a_clear_result_stop_measuring_and_mark_no_link() -> None:
    def plot(ring: Ring, _users: Users) -> None:
        links = Links(ring, 30, 30, 3)
        ring.interception.replace(LinkMeter, "is_vague", property(lambda _: True))
        ring.found(3)
        ring.wait(10.0)
        joining_bytes = ring.world.network.bandwidth.carried().total()
        assert joining_bytes < 3 * (FIRST_CREDIT_BYTES + LEAST_BUDGET_BYTES)
        for _ in range(4):
            links.submit()
        assert ring.world.network.bandwidth.carried().total() - joining_bytes < 3 * LEAST_BUDGET_BYTES
        assert (links.ever_slow, shares_of(links.view)) == (set(), {})

    assert not run_calmly(1, plot).violation


def test_a_job_notices_a_link_that_has_become_slower_than_the_others() -> None:
    def plot(ring: Ring, _users: Users) -> None:
        links = Links(ring, *[1000] * 4)
        ring.found(4)
        links.shape(31, 31, 31, 3)
        links.submit()
        assert links.slow == ["10.0.0.4"]

    assert not run_calmly(1, plot).violation


def test_an_unknown_link_is_measured_again_while_a_job_waits_if_there_is_credit() -> None:
    def plot(ring: Ring, _users: Users) -> None:
        links = Links(ring, 30, 30, 30)
        first: dict[str, LinkMeter] = {}
        is_first = property(lambda meter: first.setdefault(meter._me, meter) is meter)
        ring.interception.replace(LinkMeter, "is_vague", is_first)
        ring.interception.replace(own_link, "FIRST_CREDIT_BYTES", 0)
        ring.interception.replace(own_link, "GRANT_BYTES", 3 * LEAST_BUDGET_BYTES)
        ring.interception.replace(own_link, "HOLD_S", 2.0)
        ring.found(3)
        links.submit()
        assert all(link_of(member).known_bytes_per_s for member in links.view)

    assert not run_calmly(1, plot).violation


def test_a_slow_link_is_marked_when_it_joins_fast_peers_that_have_no_credit() -> None:
    def plot(ring: Ring, _users: Users) -> None:
        links = Links(ring, 1000, 1000, 1000, 1)
        for machine in ring.found(3)[1:]:
            ring.restart([machine])
        ring.wait(12.0)
        ring.add()
        ring.wait(6.0)
        assert links.slow == ["10.0.0.4"]

    assert not run_calmly(1, plot).violation


@pytest.mark.parametrize(("megabytes", "slow"), [(30, ["10.0.0.4"]), (4, [])])
def test_links_that_outran_their_speed_in_a_job_are_measured_before_the_next(
    megabytes: float, slow: list[str]
) -> None:
    def plot(ring: Ring, _users: Users) -> None:
        links = Links(ring, *[3.75] * 4)
        ring.found(4)
        links.submit()
        links.shape(125, 125, 125, 5)
        links.deliver(*[megabytes] * 3, 5)
        links.submit()
        assert links.slow == slow

    assert not run_calmly(1, plot).violation
