"""Real peers, a real dashboard and a real browser."""

from __future__ import annotations

from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from mapreduce import Job
from mapreduce.reports.traces.trace import JobTrace
from p2p.client.local_swarm import LocalSwarm
from tools.checks.dashboard.browser import checked_page, overflows
from tools.checks.dashboard.scene import (
    SKEWED_KEY,
    dashboard_of,
    leader_after,
    run_on,
    submit_visits,
    write_visits,
)


def expect_takeover_and_key(page: Page, trace: JobTrace) -> None:
    former, successor = trace.leaders[-2:]
    findings = page.locator("#findings")
    expect(findings).to_contain_text(f"{successor.peer} took over from {former.peer}")
    shown_ms = findings.locator("time").last.evaluate("time => Date.parse(time.dateTime)")
    assert abs(shown_ms - 1000 * successor.began_at_s) < 2
    expect(findings).to_contain_text("Maps run again: 0")
    expect(page.locator(".stream")).to_contain_text("declared dead")
    expect(findings.get_by_text(SKEWED_KEY)).to_be_in_viewport()


@pytest.mark.slow
def test_page_and_report_show_a_killed_leader_its_successor_and_the_skewed_key(
    browser: Browser, tmp_path: Path
) -> None:
    gate, report = tmp_path / "gate", tmp_path / "report.html"
    visits = write_visits(tmp_path / "visits", 20_000, gate)
    with LocalSwarm(4, slots=1) as swarm, submit_visits(swarm, visits, 16) as handle:
        leader = leader_after(handle, 4)
        address = next(peer.address for peer in swarm.local.peers if peer.id == leader)
        with (
            dashboard_of(address, "--keys", str(swarm.keys_directory)) as dashboard,
            checked_page(browser, dashboard.url) as page,
        ):
            expect(page.locator("#peers tr", has_text=leader)).to_contain_text("leader")
            page.get_by_role("link", name="visitors").click()
            expect(page.locator("#leader")).to_have_text(leader)
            page.get_by_role("link", name="Download report").focus()
            expect(page.locator("#logs pre")).to_contain_text("anonymous visit")
            printed = page.locator("#logs pre").inner_text()

            swarm.kill(leader)  # the only peer that the dashboard was told of
            expect(page.locator("#findings")).to_contain_text(f"took over from {leader}")
            expect(page.locator("#events")).to_contain_text("lost")
            expect(page.locator("#connection")).not_to_contain_text(address)
            gate.touch()
            expect(page.locator(".head")).to_contain_text("committed")
            trace = handle.trace()
            expect_takeover_and_key(page, trace)
            expect(page.get_by_role("link", name="Download report")).to_be_focused()
            assert page.locator("#logs pre").inner_text().startswith(printed)  # the dead peer's lines too

            page.get_by_role("link", name="Ring").click()
            expect(page.locator("#peers tr", has_text=leader)).to_contain_text("dead")
        run_on(swarm, "report", handle.id[:8], "-o", report)
    with checked_page(browser, report.as_uri()) as page:
        expect_takeover_and_key(page, trace)


@pytest.mark.slow
def test_all_pages_work_by_keyboard_on_a_small_screen_and_an_outage_is_shown(
    browser: Browser, tmp_path: Path
) -> None:
    visits, name = write_visits(tmp_path / "visits", 1_000), "<b id=injected>&amp;"
    with (
        LocalSwarm(1, slots=1) as swarm,
        dashboard_of(swarm.peers[0], "--keys", str(swarm.keys_directory)) as dashboard,
        checked_page(browser, dashboard.url, viewport={"width": 360, "height": 700}) as page,
        submit_visits(swarm, visits, 2) as handle,
    ):
        run_on(swarm, "put", visits, name, "--replicas", "1")
        assert "token" not in page.url
        page.reload()  # by the cookie
        job = handle.id[:12]
        for link, text in [
            ("Files", name),
            ("Ring", "100%"),
            ("Jobs", job),
            ("History", job),
            (job, "anonymous visit of"),
        ]:
            page.get_by_role("link", name=link).press("Enter")
            expect(page.locator("h1")).to_have_text("visitors" if link == job else link)
            expect(page.locator("main")).to_contain_text(text)
            assert not overflows(page)

        swarm.kill(swarm.peers[0])
        expect(page.get_by_role("alert")).to_contain_text("no peer reached")
        expect(page.locator("h1")).to_have_text("visitors")
        assert "ringreduce_up 0.0" in dashboard.get("/metrics")[1]


@pytest.mark.slow
def test_the_first_page_begins_with_an_absent_peer_and_a_failed_job(
    browser: Browser, tmp_path, monkeypatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))  # other tests leave failed jobs in the local history
    with (
        LocalSwarm(3, slots=1) as swarm,
        dashboard_of(",".join(swarm.peers), "--keys", str(swarm.keys_directory)) as dashboard,
        checked_page(browser, dashboard.url, viewport={"width": 360, "height": 700}) as page,
    ):
        attention = page.locator("#needs-attention")
        expect(page.locator("#peers")).to_contain_text("alive")
        expect(attention).to_have_count(0)
        with swarm.submit(Job(lambda row: [({}[row], 1)], name="nightly"), records=["price"]) as handle:
            handle.wait()
        swarm.kill(swarm.peers[2])
        expect(attention).to_contain_text("1 absent peer")
        expect(attention).to_contain_text("KeyError: 'price'")
        expect(attention).to_be_in_viewport()
        assert not overflows(page)
        attention.get_by_role("link", name="nightly").click()
        expect(page.locator("#findings")).to_contain_text("Traceback")
