"""The pages tell how runs have ended."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from mapreduce import Job
from p2p.cli.jobs.logs import logs
from p2p.cli.jobs.manage import jobs
from p2p.client.local_swarm import LocalSwarm
from tests.p2p.dashboard.runs import RINGREDUCE, SCRIPTS, Site
from tools.checks.dashboard.browser import checked_page, overflows
from tools.checks.dashboard.scene import dashboard_of

pytestmark = pytest.mark.slow

PHONE = {"width": 390, "height": 800}
NOTE_TILES = """() => {
  window.tiles = [];
  const note = () => window.tiles.push(document.querySelector(".tiles")?.textContent ?? "");
  new MutationObserver(note).observe(document.body, { subtree: true, characterData: true, childList: true });
  note();
}"""


@contextmanager
def first_page(site: Site, browser: Browser) -> Iterator[Page]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", site.variables["XDG_STATE_HOME"])
        with (
            dashboard_of(",".join(site.ring.peers), "--keys", str(site.ring.keys_directory)) as dashboard,
            checked_page(browser, dashboard.url, viewport=PHONE) as page,
        ):
            yield page


@pytest.fixture(scope="module")
def site(shared_ring: LocalSwarm, tmp_path_factory: pytest.TempPathFactory) -> Site:
    return Site(shared_ring, tmp_path_factory.mktemp("site"))


@pytest.fixture(scope="module")
def page(site: Site, browser: Browser) -> Iterator[Page]:
    with first_page(site, browser) as opened:
        yield opened


def go(page: Page, section: str) -> None:
    page.locator("nav").get_by_role("link", name=section).click()


def open_run(page: Page, section: str, title: str) -> Locator:
    """Follow a run's link, and return the notices of its page, which has the link's text as its title."""
    go(page, section)
    link = page.locator("#needs-attention" if section == "Ring" else "main").get_by_role("link", name=title)
    clicked = link.first.inner_text()
    link.first.click()
    expect(page.locator("h1")).to_have_text(clicked)
    expect(page).to_have_title(f"{clicked} · ringreduce")
    return page.locator("#findings")


def expect_no_attention(site: Site, page: Page, title: str) -> None:
    """A later failure shows that the list is up to date."""
    later = site.run("run", "function_raises")
    go(page, "Ring")
    expect(page.locator("#needs-attention")).to_contain_text(later.title)
    assert title not in page.locator("#needs-attention").inner_text()


def test_the_top_of_a_page_has_the_terminals_words_on_fallbacks_and_equal_rows(
    site: Site, page: Page
) -> None:
    run = site.run("python", "falls_back")
    findings = open_run(page, "History", run.title)
    expect(findings.locator(".warn").first).to_contain_text("gave 1 row to its fallback")
    expect(findings).to_contain_text(re.findall(r"cache '\w+': reused 0 rows, .* equal rows?", run.stderr)[0])
    expect(findings.locator(".warn").first).to_be_in_viewport()
    expect(page.locator("main")).not_to_contain_text("ringreduce: ")


@pytest.mark.parametrize(
    ("entrance", "ending", "state", "words"),
    [
        ("python", "call_raises", "script failed", ["ZeroDivisionError", "Traceback", "1 call failed"]),
        ("python", "finally", "script failed", ["ZeroDivisionError", "Traceback"]),
        ("plain python", "exits", "script failed", ["exit code 3"]),
        ("each", "command_fails", "commands failed", ["b.txt: exit code 3", "2 done and 1 failed"]),
        ("run", "function_raises", "failed", ["ZeroDivisionError", "Traceback"]),
    ],
)
def test_a_failed_run_needs_attention_and_says_why(
    entrance: str, ending: str, state: str, words: list[str], site: Site, page: Page
) -> None:
    run = site.run(entrance, ending)
    go(page, "Ring")
    entry = page.locator("#needs-attention li", has_text=run.title)
    expect(entry.locator(".badge")).to_have_text(state)
    expect(entry).to_contain_text(words[0])
    expect(entry).to_be_in_viewport(ratio=1)
    assert not overflows(page)
    findings = open_run(page, "Ring", run.title)
    expect(page.locator(".head .badge")).to_have_text(state)
    for text in words:
        expect(findings).to_contain_text(text)


@pytest.mark.parametrize("command", ["run", "submit"])
def test_a_job_that_was_run_again_for_its_state_needs_no_attention(
    command: str, site: Site, page: Page
) -> None:
    title = site.script("seen = []\ndef mapper(line):\n    seen.append(line)\n    yield line, len(seen)")
    (site.folder / "lines.txt").write_text("a\nb\n" * 1_000)
    done = site.call(*RINGREDUCE, command, f"{title}.py", "lines.txt", "--split-size", "1K")
    assert (done.returncode, "gets all rows in order" in done.stderr) == (0, True), done.stderr
    go(page, "History")
    expect(page.locator("tr", has_text=title).locator(".badge")).to_have_text(["committed", "replaced"])
    expect_no_attention(site, page, title)


def test_a_script_that_goes_on_after_a_failed_job_needs_no_attention(site: Site, page: Page) -> None:
    wait = "rows.map(lambda n: time.sleep(60), divisible=True).collect()"
    title = site.script(f"{SCRIPTS['catches']}\n{wait}")
    command = (*RINGREDUCE, "python", f"{title}.py")
    with subprocess.Popen(command, cwd=site.folder, env=os.environ | site.variables) as script:
        try:
            go(page, "Ring")
            expect(page.locator("#running-jobs")).to_contain_text(f"{title} (2 jobs)")
            expect_no_attention(site, page, title)
        finally:
            script.terminate()


def test_a_script_of_two_jobs_opens_whole_from_both_lists_with_its_logs(site: Site, page: Page) -> None:
    title = site.script("rows.map(good).collect()\nrows.map(lambda n: print('again', n)).collect()")
    assert site.call(*RINGREDUCE, "python", f"{title}.py").returncode == 0
    for section in ("History", "Jobs"):
        open_run(page, section, title)
        for text in ("saw 3", "again 3"):
            expect(page.locator("#logs pre")).to_contain_text(text)
    session = page.url.rpartition("/")[2]
    lines = [re.split(" {2,}", line)[:3] for line in site.ask(jobs).splitlines() if title in line]
    assert lines[0] == [session, f"{title} (2 jobs)", "COMMITTED"]
    assert all(f"[{session}]" in name for _, name, _ in lines[1:])
    assert "name one of its jobs" in site.call(*RINGREDUCE, "cancel", session).stderr
    printed = site.ask(logs, session)
    assert "saw 3" in printed
    assert "again 3" in printed


def test_after_ctrl_c_the_page_says_what_is_safe_in_a_cache(site: Site, page: Page) -> None:
    title = site.script(
        "def interrupt(n, pid=os.getpid()):\n    os.kill(pid, signal.SIGINT)\n    time.sleep(60)\n"
        "paid = rows.map(good, cache='safe')\npaid.collect()\npaid.map(interrupt).repartition(1).collect()"
    )
    done = site.call(sys.executable, f"{title}.py")
    findings = open_run(page, "History", title)
    expect(page.locator(".head .badge")).to_have_text("cancelled")
    expect(findings).to_contain_text(re.findall(r"\d+ results safe in cache 'safe'", done.stderr)[0])
    expect(page.locator("main")).not_to_contain_text("no counters")


def test_a_state_filters_the_history_by_its_badges(site: Site, page: Page) -> None:
    site.run("python", "script_raises")
    for _ in range(10):  # a short table has no filter
        with site.ring.submit(Job(lambda n: [], name="never failed"), records=[1]) as handle:
            handle.wait()
    go(page, "History")
    for word in ("committed", "script failed", "failed"):
        page.get_by_role("searchbox").fill(word)
        expect(page.locator("tbody .badge", has_not_text=word)).to_have_count(0)
        expect(page.locator("tbody .badge").first).to_contain_text(word)


def test_a_slow_reducer_is_not_nearly_done_and_its_percentage_never_falls(site: Site, page: Page) -> None:
    job = Job(
        lambda n: [(n % 8, __import__("time").sleep(0.05))],
        lambda key, _: [(key, __import__("time").sleep(0.8))],
        divisible=True,
    )
    with site.ring.submit(job, records=list(range(200))) as handle:
        page.evaluate("id => (location.hash = `#/jobs/${id}`)", handle.id)
        expect(page.locator(".head")).to_contain_text(handle.id)
        page.evaluate(NOTE_TILES)
        expect(page.locator(".head .badge")).to_have_text("committed")
        wall_s = handle.trace().summary.wall_s
    tiles = "\n".join(page.evaluate("window.tiles"))
    shown = re.findall(r"at stage (\d)/2(\d+)%(Time left[a-z ]*)?", tiles)
    percents = [int(percent) for _, percent, _ in shown]
    assert percents == sorted(percents)
    assert {stage for stage, _, _ in shown} == {"1", "2"}
    for stage, percent, left in shown:
        assert stage == "2" or (int(percent) <= 50 and left in ("", "Time left in this stage"))
    # The reduce task is divided, and the times of its parts overlap.
    times_s = re.findall(r"([\d.]+) s\b", page.locator("#stages").inner_text())
    assert max(map(float, times_s)) <= wall_s + 0.01


def test_the_choice_of_dark_outlasts_a_reload(page: Page) -> None:
    page.get_by_role("button", name="Switch between light and dark").click()
    page.reload()
    expect(page.locator("html")).to_have_css("color-scheme", "dark")


def test_a_traceback_outlives_its_peer_and_a_lost_quorum_needs_attention(
    browser: Browser, tmp_path: Path, checkout_stays_here: None
) -> None:
    with LocalSwarm(3, slots=1) as ring, first_page(site := Site(ring, tmp_path), browser) as page:
        wait = f"while not os.path.exists({str(tmp_path / 'gate')!r}): time.sleep(0.05)"
        title = site.script(
            f"rows.map(good).collect()\nprint('last words')\n{wait}\n{SCRIPTS['call_raises']}"
        )
        job = site.call(*RINGREDUCE, "launch", "--detach", f"{title}.py").stdout.strip()
        expect(page.locator("#running-jobs")).to_contain_text(title)
        expect(page.locator("#running-jobs")).to_be_in_viewport()
        page.locator("#running-jobs").get_by_role("link", name=f"launch {title}").click()
        expect(page.locator("#its-jobs")).to_contain_text("committed")
        expect(page.locator(".tiles")).not_to_contain_text("%")
        (tmp_path / "gate").touch()
        with ring.job(job) as handle:
            handle.wait()
            ran_on = handle.trace().attempts[-1].peer

        endless = Job(lambda n: [__import__("time").sleep(0.2)][:0], name="endless", divisible=True)
        with ring.submit(endless, records=list(range(5_000))) as handle:
            go(page, "Ring")
            expect(page.locator("#running-jobs")).to_contain_text("≈")
            first, second, _ = sorted(ring.local.peers, key=lambda peer: peer.id != ran_on)
            ring.kill(first.id)
            findings = open_run(page, "Ring", f"launch {title}")
            expect(findings).to_contain_text("exit code 1: ZeroDivisionError")
            expect(findings).to_contain_text("Traceback")
            expect(page.locator("#last-output")).to_contain_text("last words")
            assert "last words" in site.ask(logs, job)

            ring.kill(second.id)
            go(page, "Ring")
            entry = page.locator("#needs-attention li", has_text="endless")
            expect(entry.locator(".badge")).to_have_text("quorum lost")
            open_run(page, "Ring", "endless")
            expect(page.locator(".head .badge")).to_have_text("quorum lost")
            expect(page.locator(".tiles")).not_to_contain_text("Time left")
