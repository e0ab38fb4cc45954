"""The report of a constructed trace, opened offline in a browser."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from playwright.sync_api import Browser, Page, expect

from mapreduce.reports.report.job_report import write_report
from mapreduce.reports.report.model import page_data
from mapreduce.reports.traces import trace as t
from mapreduce.reports.traces.analysis import profile_of
from mapreduce.reports.traces.joining import joined_traces
from mapreduce.reports.traces.stack_times import StackTimes
from tools.checks.dashboard.browser import checked_page, overflows

pytestmark = pytest.mark.slow

START = 1_800_000_000.0  # 08:00:00 UTC
MARKUP = "</script></title><!--<script><b id=injected>\"'&amp;"

Open = Callable[..., AbstractContextManager[Page]]


def profile_with(text: str) -> t.Profile:
    times = StackTimes()
    times.add(("user", ((text, 3, "mapper", True), (text, 9, text, True))), 6.0, 2.0)
    times.add(("shuffle", ()), 2.0, 0.0)
    return profile_of({0: times})


def trace_of(text: str = "words", tasks: int = 30) -> t.JobTrace:
    """A job with two branches, a takeover and a skewed key; `text` is everywhere that users can write."""

    def stage(index: int, kind: str, seconds: float, *after: int, **more: Any) -> t.StageTrace:
        times = {"started_at_s": START, "ended_at_s": START + seconds}
        return t.StageTrace(index=index, step=text, kind=kind, after=after, tasks=tasks, **times, **more)

    key = t.HeavyKey(key=text, pairs=600, share=0.6, partition=1)
    shuffled = {
        "heavy_keys": (key,),
        "skew": t.Skew(partition=1, key=key, text=f"skewed by {text}"),
        "shuffle": t.ShuffleMatrix(peers=("n0", "n1"), size_bytes=((10, 900), (0, 100))),
        "quantiles": {"bytes_in": t.Quantiles(min=1, p25=2, median=3, p75=4, p95=5, max=4096)},
    }
    attempts = tuple(
        t.AttemptRecord(
            task=f"map-{index:05}",
            attempt=1,
            peer=f"n{index % 2}",
            step=text,
            kind="map",
            stage=0,
            index=index,
            state="committed" if index else "failed",
            failure=None if index else text,
            input=text,
            leader="n1",
            home=f"n{index % 3}",
            copied_to=("n0", "n1"),
            holders=("n1", "n2") if index % 2 else (),
            started_at_s=START + 10 * index / tasks,
            duration_s=(18 if index == 7 else 10) / tasks,
        )
        for index in range(tasks)
    )
    return t.JobTrace(
        summary=t.JobSummary(
            job_id="ab" * 16,
            name=text,
            state="FAILED",
            engine="swarm",
            started_at_s=START,
            wall_s=10,
            failure=text,
        ),
        stages=(
            stage(0, "map", 2, **shuffled),
            stage(1, "reduce", 1, 0),
            stage(2, "map", 5),
            stage(3, "map", 0, 1, 2),
        ),
        attempts=attempts,
        leaders=(
            t.Leadership(peer="n0", ballot=1, began_at_s=START, last_seen_at_s=START + 3),
            t.Leadership(peer="n1", ballot=2, began_at_s=START + 4.25, last_seen_at_s=START + 10),
        ),
        events=(t.TraceEvent(at_s=START + 4, kind="lost", peer="n0", text=text),),
        counters={text: 2**63 - 1},
        versions={"python": "3.11.0"},
        profile=profile_with(text),
    )


@pytest.fixture
def opened(browser: Browser, tmp_path: Path) -> Open:
    def open_report(trace: t.JobTrace, **options: Any) -> AbstractContextManager[Page]:
        write_report(str(tmp_path / "report.html"), trace)
        return checked_page(browser, (tmp_path / "report.html").as_uri(), **options)

    return open_report


def test_the_critical_path_takes_the_slower_branch_and_reaches_the_last_stage() -> None:
    assert page_data(trace_of())["critical_path"] == [2, 3]


def test_each_part_of_the_trace_is_shown(opened: Open) -> None:
    with opened(trace_of(), timezone_id="Asia/Kolkata") as page:
        page.locator("#stages .tools").get_by_text("Bytes in").click()
        for part, text in [
            ("findings", "words has 60% of all pairs"),
            ("findings", "n1 took over from n0 at 13:30:04.250, 4.25 s into the job. Maps run again: 0."),
            ("task-stream", "takeover at 4.25 s"),
            ("task-stream", "declared dead"),
            ("stages", "4.0 KiB"),
            ("heavy-keys", "600"),
            ("shuffle-matrix", "partition 1 with 1000 B of 1010 B"),
            ("job-graph", "2 stages, 5.00 s"),
            ("counters", "9,223,372,036,854,775,807"),
            ("versions", "3.11.0"),
        ]:
            expect(page.locator(f"#{part}")).to_contain_text(text)


def test_leaders_claims_holders_and_copying_are_shown(opened: Open) -> None:
    trace = trace_of(tasks=4)
    copying = replace(trace.attempts[3], state="running", is_copying=True)
    summary = replace(trace.summary, state="RUNNING")
    with opened(replace(trace, summary=summary, attempts=(*trace.attempts[:3], copying))) as page:
        expect(page.locator("#led-before")).to_have_text("n0")
        expect(page.locator("#claims-and-copies")).to_contain_text("1 of 2 committed tasks ran on the home")
        rows = page.locator("#claims-and-copies tbody tr")
        assert [row.locator("td").all_inner_texts()[2:] for row in rows.all()] == [
            ["committed", "n1", "n1", "its home", "n1, n2"],
            ["committed", "n1", "n0", "another; home is n2", "was n0, n1"],
            ["copying", "n1", "n1", "another; home is n0", "n1, n2"],
        ]
        expect(page.locator("#running-tasks")).to_contain_text("copying")


def test_the_next_job_of_a_session_begins_without_a_takeover(opened: Open) -> None:
    with opened(joined_traces("words", [trace_of(), trace_of()])) as page:
        expect(page.locator("#led-before")).to_have_text("n0, n1, n0")
        expect(page.locator("#findings")).to_contain_text("n1 took over from n0")
        expect(page.locator("#findings")).not_to_contain_text("n0 took over")


def test_user_text_stays_text_and_fits_a_small_screen(opened: Open) -> None:
    with opened(trace_of(MARKUP + "\udcff" + "x" * 300), viewport={"width": 320, "height": 640}) as page:
        for part in ("h1", "#findings", "#heavy-keys", "#counters", "#events", "#attempts"):
            expect(page.locator(part)).to_contain_text(MARKUP)
        assert page.title().startswith(MARKUP)
        assert page.locator("#injected").count() == 0
        assert not overflows(page)


def test_the_findings_can_be_read_without_scripts(opened: Open) -> None:
    with opened(trace_of(MARKUP), java_script_enabled=False) as page:
        expect(page.locator("main")).to_contain_text(f"skewed by {MARKUP}")


def test_stream_and_tables_work_by_keyboard(opened: Open) -> None:
    with opened(trace_of()) as page:
        for key in ("End", "ArrowLeft", "+"):
            page.locator(".stream").press(key)
        expect(page.locator("#task-stream .details")).to_contain_text("map-00028")
        expect(page.locator(".stream")).not_to_contain_text("takeover")
        page.keyboard.press("0")
        expect(page.locator(".stream")).to_contain_text("takeover")

        rows = page.locator("#attempts tbody tr")
        expect(rows.first).to_contain_text("map-00007")  # the slowest
        page.locator("#attempts").get_by_role("button", name="Task", exact=True).press("Enter")
        page.locator("#attempts").get_by_role("button", name="Next").press("Enter")
        expect(rows.first).to_contain_text("map-00010")
        page.get_by_label("Filter attempts").press_sequentially("failed")
        expect(rows).to_have_count(1)
        expect(page.get_by_label("Filter attempts")).to_be_focused()


def test_dragging_zooms_the_stream(opened: Open) -> None:
    with opened(trace_of()) as page:
        stream = page.locator(".stream")
        stream.drag_to(stream, source_position={"x": 100, "y": 80}, target_position={"x": 300, "y": 80})
        expect(stream).not_to_contain_text("takeover")


def test_the_theme_follows_the_system_until_it_is_switched(opened: Open) -> None:
    with opened(trace_of(), color_scheme="dark") as page:
        expect(page.locator(".top")).to_have_css("background-color", "rgb(23, 27, 34)")
        page.get_by_label("Switch between light and dark").click()
        expect(page.locator(".top")).to_have_css("background-color", "rgb(255, 255, 255)")


def test_a_job_that_never_began_has_a_report(opened: Open) -> None:
    with opened(t.JobTrace(summary=trace_of().summary)) as page:
        expect(page.locator("#task-stream")).to_contain_text("No task has started")


def test_the_document_does_not_grow_with_the_tasks(opened: Open) -> None:
    with opened(trace_of(tasks=10_000)) as page:
        expect(page.locator("#attempts")).to_contain_text("of 10,000")
        assert page.locator("*").count() < 1_000


def test_peers_whose_long_names_begin_alike_can_be_told_apart(opened: Open) -> None:
    trace = trace_of(tasks=2)
    for attempt in trace.attempts:
        attempt.peer = f"ringreduce-{attempt.index}"
    with opened(trace) as page:
        expect(page.locator("#attempts td:nth-child(5) code")).to_have_text(["ring…uce-0", "ring…uce-1"])


def test_peers_are_shown_by_their_hosts(opened: Open, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mapreduce.system.peer_names._names", {"n0": "gpu-box", "n1": "<b>old</b>"})
    with opened(trace_of()) as page:
        for name in ("gpu-box", "<b>old</b>"):
            expect(page.locator("svg text").filter(has_text=name).first).to_be_visible()
        expect(page.locator("#leader")).to_have_text("<b>old</b>")


def test_the_flame_graph_zooms_and_its_names_stay_text(opened: Open) -> None:
    with opened(trace_of(MARKUP)) as page:
        expect(page.locator("#hot-lines")).to_contain_text("user code 60%")
        expect(page.locator("#hot-lines tbody")).to_contain_text(MARKUP)
        page.locator(".flame .user").last.click()
        expect(page.locator("#flame-graph .details")).to_contain_text(f"{MARKUP}:9 {MARKUP} 8.00 s, 80%")
        expect(page.locator(".flame .shuffle")).to_have_count(0)
        page.locator(".flame button").first.click()
        expect(page.locator(".flame .shuffle")).to_have_count(1)
        expect(page.locator("#injected")).to_have_count(0)


def test_a_running_job_shows_its_tasks_and_the_time_left(opened: Open) -> None:
    trace = trace_of()
    figures = {"share_done": 0.25, "memory_bytes": 2**20, "memory_limit_bytes": 2**30, "cpu_share": 0.5}
    attempt = replace(trace.attempts[1], state="running", status=MARKUP, records_in=1_234, **figures)
    summary = replace(trace.summary, state="RUNNING", failure=None)
    with opened(replace(trace, summary=summary, attempts=(attempt,), share_done=0.1, left_s=130.0)) as page:
        for text in ("words", "25%", "1,234", "1.0 MiB of 1.0 GiB", "50%", MARKUP):
            expect(page.locator("#running-tasks")).to_contain_text(text)
        expect(page.locator(".tiles")).to_contain_text("≈ 2 min")
