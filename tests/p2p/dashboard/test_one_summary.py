"""However a run ends, the terminal, `jobs`, `status`, `history`, the dashboard and the report agree."""

from __future__ import annotations

import json
import re
import signal
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from p2p.cli.dashboard import report
from p2p.cli.jobs.manage import jobs, status
from p2p.cli.jobs.traces import history
from p2p.client.local_swarm import LocalSwarm
from p2p.dashboard.observer import Observer
from p2p.dashboard.topics import Topic
from tests.p2p.dashboard.runs import COMMANDS, JOBS, LIMIT_S, SCRIPTS, Run, Site


class Expected(NamedTuple):
    state: str
    exit_code: int = 0
    error: str = ""  # in the summary and on the terminal
    counts: str = ""  # a pattern


DIVISION = "ZeroDivisionError: integer division or modulo by zero"
FALLEN = r"map\(bad\) at .* gave 1 row to its fallback; cache '\w+': reused 0 rows, computed \d"
ENDINGS = {
    "works": Expected("COMMITTED"),
    "pool_works": Expected("COMMITTED"),
    "catches": Expected("COMMITTED"),
    "function_raises": Expected("FAILED", 1, DIVISION),
    "script_raises": Expected("SCRIPT_FAILED", 1, "KeyError: 'price'"),
    "finally": Expected("SCRIPT_FAILED", 1, DIVISION),
    "call_raises": Expected("SCRIPT_FAILED", 1, DIVISION),
    "interrupted": Expected("CANCELLED", -signal.SIGINT),
    "exits": Expected("SCRIPT_FAILED", 3),
    "falls_back": Expected("COMMITTED", counts=FALLEN),
    "skips": Expected("COMMITTED", counts="skipped 1 bad record"),
    "command_fails": Expected("COMMANDS_FAILED", 1, "failed: b.txt: exit code 3", "2 done and 1 failed"),
}
POOLS = {"pool_works", "call_raises"}
ENTRANCES = {
    "run": JOBS.keys(),
    "submit": JOBS.keys(),
    "each here": COMMANDS.keys(),
    "each": COMMANDS.keys(),
    "plain python": SCRIPTS.keys() - POOLS,
    "python": SCRIPTS.keys(),
    # No peer gets Ctrl-C.
    "detach": SCRIPTS.keys() - {"interrupted"},
    "launch": SCRIPTS.keys() - {"interrupted", *POOLS},
}
CASES = [(entrance, ending) for entrance, endings in ENTRANCES.items() for ending in sorted(endings)]


@pytest.fixture
def site(shared_ring: LocalSwarm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    site = Site(shared_ring, tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", site.variables["XDG_STATE_HOME"])
    return site


def topic(site: Site, name: str) -> Any:
    with site.ring.client() as client:
        observer = Observer(client.keys, client.addresses, 30.0)
    with closing(Topic(observer, name)) as reader:
        return json.loads(reader.read()[0])


def history_line(site: Site, run: Run) -> str:
    """A pool's job ends just after its script, so this asks until the run is listed."""
    deadline = time.monotonic() + LIMIT_S
    while time.monotonic() < deadline:
        for line in site.ask(history).splitlines():
            if run.title in line and line.startswith(run.job[:12]):
                return line
    raise AssertionError(f"the history lacks {run}")


def summaries(site: Site, job: str) -> Iterator[tuple[str, str, str]]:
    """Yield each place with its state and text. Lists of the ring lack ended pools."""
    told = site.json(status, job)
    yield "status", told["shown_state"], told["summary"]
    site.ask(report, job, "-o", str(site.folder / "report.html"))
    page = re.findall(r'id="data">(.*?)</script>', (site.folder / "report.html").read_text())[0]
    rows = {"report": [json.loads(page)["summary"]], "page": [topic(site, f"trace/{job}")["summary"]]}
    rows |= {name: topic(site, name) for name in ("history", "jobs", "failures")}
    for place, found in rows.items():
        yield from (
            (place, row["shown_state"], row["text"]) for row in found if row["job_id"].startswith(job)
        )
    header, *lines = site.ask(jobs).splitlines()
    for line in lines:
        if line.startswith(job):
            yield "ringreduce jobs", line[header.index("state") :].split()[0], line[header.index("summary") :]


@pytest.mark.slow
@pytest.mark.parametrize(("entrance", "ending"), CASES)
def test_all_places_show_the_same_summary(entrance: str, ending: str, site: Site) -> None:
    expected = ENDINGS[ending]
    run = site.run(entrance, ending)
    state = "SCRIPT_FAILED" if run.job and expected.exit_code else expected.state
    assert run.exit_code == expected.exit_code, run.stderr
    line = history_line(site, run)
    job = line.split()[0]

    found = list(summaries(site, job))
    places = {place for place, _, _ in found}
    assert places >= {"status", "report", "page", "history"}
    assert ("failures" in places) == ("FAILED" in state)
    assert entrance not in ("submit", "detach", "launch") or places >= {"jobs", "ringreduce jobs"}
    text = found[0][2]
    assert found == [(place, state, text) for place, _, _ in found]
    assert state in line.split()
    assert line.endswith(text)
    assert expected.error in text
    assert expected.error in run.stderr
    assert re.search(expected.counts, text)

    shown = site.ask(status, job)
    assert f"state    {state}" in shown
    assert "ringreduce: " not in shown
    assert ("Traceback" in shown) == ("Error" in expected.error)
    for words in re.findall(r"^summary  (.*)", shown, re.MULTILINE):
        assert words in text
        assert words in run.stderr or words == "1 call failed"  # a pool hands its errors to the script
