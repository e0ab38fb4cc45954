"""Metric names, a peer's endpoint, token files, and the monitoring files in docs/."""

from __future__ import annotations

import contextlib
import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest
from prometheus_client.parser import text_string_to_metric_families

from mapreduce.engines.protocol.outcome import JobStatus
from membership.bounds import NodeId
from membership.view import Member
from p2p.errors import BadAddress, BadConfig
from p2p.messages.questions import MembersAre
from p2p.metrics.endpoint import MAX_CONNECTIONS, MetricsEndpoint
from p2p.metrics.families import HELP, Samples, _counted_as
from p2p.metrics.tokens import token_in
from p2p.transport.addresses import HostPort
from tools.checks.dashboard.scene import http_get

DOCS = Path(__file__).parents[3] / "docs"


def state_at(now: float) -> MembersAre:
    me = Member(NodeId("n1"), "127.0.0.1:1")
    return MembersAre(
        number=0,
        cluster="c",
        me=me.id,
        health=0,
        ring_digest=b"",
        members=(me,),
        refused={},
        counters={"frames_sent": int(now)},
    )


@pytest.fixture
def endpoint() -> Iterator[MetricsEndpoint]:
    with contextlib.closing(MetricsEndpoint(HostPort("127.0.0.1", 0), None, state_at)) as started:
        started.start(7.0)
        yield started


def port_of(url: str) -> int:
    return urlsplit(url).port or 0


def test_a_label_with_user_text_is_read_back_unchanged() -> None:
    samples, name = Samples(), 'a"} 1\nb\\'
    samples.add("job_attempts_total", 3, name=name)
    (family,) = text_string_to_metric_families(samples.text().decode())
    assert (family.type, [sample.labels for sample in family.samples]) == ("counter", [{"name": name}])


def test_a_scrape_shows_the_last_snapshot_of_the_loop(endpoint: MetricsEndpoint) -> None:
    assert 'sent_frames_total{peer="n1"} 7.0' in http_get(port_of(endpoint.url), "/metrics")[1]
    endpoint.tick(endpoint.next_deadline())
    assert 'sent_frames_total{peer="n1"} 8.0' in http_get(port_of(endpoint.url), "/metrics")[1]
    assert http_get(port_of(endpoint.url), "/")[0] == 404


def test_silent_connections_do_not_lock_out_a_scraper(endpoint: MetricsEndpoint) -> None:
    with contextlib.ExitStack() as stack:
        for _ in range(2 * MAX_CONNECTIONS):
            stack.enter_context(socket.create_connection(("127.0.0.1", port_of(endpoint.url))))
        assert http_get(port_of(endpoint.url), "/metrics")[0] == 200


def test_a_port_in_use_is_named(endpoint: MetricsEndpoint) -> None:
    with pytest.raises(BadAddress, match=r"--metrics 127.0.0.1:\d+: Address already in use"):
        MetricsEndpoint(HostPort("127.0.0.1", port_of(endpoint.url)), None, state_at)


@pytest.mark.slow
def test_a_peer_serves_metrics_to_the_holder_of_its_token(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "p2p.cli", "peer", "--listen", ":0", "--keys", str(tmp_path / "keys")]
    command += ["--metrics", ":0", "--metrics-token-file", str(tmp_path / "token")]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as peer:
        try:
            assert peer.stderr is not None
            port = port_of(next(line for line in peer.stderr if "metrics at" in line).split()[-1])
            assert http_get(port, "/metrics", Authorization="Bearer wröng")[0] == 401
            _, text = http_get(port, "/metrics", Authorization=f"Bearer {token_in(tmp_path / 'token')}")
            assert 'ringreduce_members{status="alive"} 1.0' in text
        finally:
            peer.terminate()
        assert peer.wait(60) == 0


def test_a_token_file_is_created_once_and_is_private(tmp_path: Path) -> None:
    assert token_in(tmp_path / "token") == token_in(tmp_path / "token")
    assert [path.stat().st_mode & 0o777 for path in tmp_path.iterdir()] == [0o600]


@pytest.mark.parametrize("content", ["", "short", "long enough; but unsafe in a cookie"])
def test_a_file_without_a_usable_token_is_refused(tmp_path: Path, content: str) -> None:
    (tmp_path / "token").write_text(content)
    with pytest.raises(BadConfig, match="expected 16 to 256"):
        token_in(tmp_path / "token")


@pytest.mark.parametrize("name", ["alerts.yml", "grafana.json"])
def test_the_monitoring_files_use_metrics_that_exist(name: str) -> None:
    used = set(re.findall(r"ringreduce_(\w+)", (DOCS / "monitoring" / name).read_text()))
    assert set() < used <= set(HELP)


@pytest.mark.parametrize(
    ("state", "shown", "counted"),
    [
        ("COMMITTED", "SCRIPT_FAILED", "FAILED"),
        ("FAILED", "FAILED", "FAILED"),
        ("FAILED", "REPLACED", "CANCELLED"),
    ],
)
def test_only_what_needs_attention_counts_as_failed(state: str, shown: str, counted: str) -> None:
    assert _counted_as(SimpleNamespace(state=JobStatus[state], shown_state=shown)) is JobStatus[counted]
