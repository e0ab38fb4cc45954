"""A real dashboard process with an observe token, asked over HTTP; the commands' errors."""

from __future__ import annotations

import asyncio
import contextlib
import json
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from prometheus_client.parser import text_string_to_metric_families

from p2p.cli import cli
from p2p.client.local_swarm import LocalSwarm
from p2p.dashboard.feeds import Reading
from p2p.dashboard.server import CHUNK_BYTES, _events
from p2p.metrics.families import HELP, PREFIX
from tools.checks.dashboard.scene import (
    SKEWED_KEY,
    Dashboard,
    dashboard_of,
    http_get,
    run_on,
    submit_visits,
    write_visits,
)

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def swarm() -> Iterator[LocalSwarm]:
    with LocalSwarm(1, slots=1) as started:
        yield started


@pytest.fixture(scope="module")
def job(swarm: LocalSwarm, tmp_path_factory: pytest.TempPathFactory) -> str:
    with submit_visits(swarm, write_visits(tmp_path_factory.mktemp("in") / "visits", 5_000), 2) as handle:
        return handle.wait(60).job


@pytest.fixture(scope="module")
def dashboard(swarm: LocalSwarm, job: str) -> Iterator[Dashboard]:
    token = run_on(swarm, "token", "--role", "observe").strip()
    with dashboard_of(swarm.peers[0], "--token", token, "--timeout", "30") as started:
        yield started


@pytest.mark.parametrize("path", ["/", "/metrics", "/api/ring", "/events", "/report/abcd", "/jobs/", "/none"])
def test_no_path_answers_without_the_token(dashboard: Dashboard, path: str) -> None:
    for query in ("", "?token=", "?token=%C3%A4", f"?token={dashboard.token[:-1]}"):
        assert http_get(dashboard.port, path + query)[0] == 401
    assert http_get(dashboard.port, path, Authorization="Bearer wrong")[0] == 401
    assert http_get(dashboard.port, path, Cookie=f"ringreduce-{dashboard.port}=wrong")[0] == 401


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 200),
        ({"Host": "localhost:9", "Origin": "http://localhost:9"}, 200),  # through a tunnel
        ({"Host": "other.invalid"}, 403),
        ({"Host": "localhost.other.invalid"}, 403),
        ({"Origin": "http://other.invalid"}, 403),
        ({"Origin": "http://127.0.0.1:9"}, 403),
        ({"Origin": "null"}, 403),
    ],
)
def test_host_and_origin_are_checked_despite_the_token(
    dashboard: Dashboard, headers: dict[str, str], status: int
) -> None:
    assert http_get(dashboard.port, f"/?token={dashboard.token}", **headers)[0] == status


@pytest.mark.parametrize("path", ["/api/none", "/api/trace/..", "/report/%22", "/api/trace/" + "0" * 32])
def test_what_does_not_exist_is_not_found(dashboard: Dashboard, path: str) -> None:
    assert dashboard.get(path)[0] == 404


def test_a_single_peer_owns_the_whole_ring(dashboard: Dashboard) -> None:
    (member,) = json.loads(dashboard.get("/api/ring")[1])["members"]
    assert (member["share"], member["arcs"]) == (1.0, [[0.0, 1.0]])


def test_the_metrics_cover_ring_peers_jobs_and_files(dashboard: Dashboard, job: str) -> None:
    text = dashboard.get("/metrics")[1]
    names = {sample.name for family in text_string_to_metric_families(text) for sample in family.samples}
    absent = {name for name in HELP if PREFIX + name not in names}
    assert absent <= {"absent_peer", "peer_last_turn_timestamp_seconds", "peer_refusals_total"}
    assert f'job_committed_tasks{{job_id="{job}",name="visitors",stage="reduce visitors"}} 12.0' in text


def test_a_report_can_be_downloaded(dashboard: Dashboard, job: str) -> None:
    assert SKEWED_KEY in dashboard.get(f"/report/{job[:8]}")[1]


@pytest.mark.parametrize(("number", "code"), [(signal.SIGTERM, 0), (signal.SIGINT, 130)])
def test_stalled_browsers_block_neither_others_nor_the_exit(
    swarm: LocalSwarm, job: str, capfd: pytest.CaptureFixture[str], number: int, code: int
) -> None:
    with contextlib.ExitStack() as stack:
        dashboard = stack.enter_context(dashboard_of(swarm.peers[0], "--keys", str(swarm.keys_directory)))
        for _ in range(50):
            stack.enter_context(dashboard.stalled_browser(job))
        assert dashboard.get(f"/api/trace/{job}")[0] == 200
        dashboard.process.send_signal(number)
        assert dashboard.process.wait(60) == code
    assert capfd.readouterr().err == ""


def test_a_port_in_use_is_one_line(dashboard: Dashboard) -> None:
    result = CliRunner().invoke(cli, ["dashboard", "--port", str(dashboard.port)])
    assert result.exit_code == 2
    assert "Address already in use; --port 0" in result.stderr


def test_a_missing_extra_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "uvicorn", None)
    result = CliRunner().invoke(cli, ["dashboard"])
    assert result.exit_code == 2
    assert "pip install starlette uvicorn" in result.stderr


def test_attach_writes_a_page_or_json_by_the_name(swarm: LocalSwarm, job: str, tmp_path: Path) -> None:
    for name in ("r.HTML", "r.json"):
        run_on(swarm, "attach", job, "--report", tmp_path / name)
    assert (tmp_path / "r.HTML").read_text().startswith("<!doctype html>")
    assert json.loads((tmp_path / "r.json").read_text())["job_id"] == job


@pytest.mark.parametrize("size_bytes", [1, 10 * CHUNK_BYTES])
def test_a_stream_lets_the_loop_notice_a_closed_connection(size_bytes: int) -> None:
    async def follow(topics):
        for topic in topics:
            yield topic, Reading(bytes(size_bytes))

    async def written_until_noticed():
        closed = asyncio.Event()
        asyncio.get_running_loop().call_soon(closed.set)
        return [
            chunk
            async for chunk in _events(SimpleNamespace(follow=follow), ["ring"] * 8)
            if not closed.is_set()
        ]

    assert len(asyncio.run(written_until_noticed())) <= 2
