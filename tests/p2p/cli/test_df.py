"""A user can see what fills a ring, and free it."""

from __future__ import annotations

import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.ring.replicas.environment_rules import MACHINE_META
from membership.bounds import NodeId
from membership.view import Member, Status
from p2p.cli.df import _print_peers
from p2p.client.local_peers import LocalPeers
from p2p.client.space import PeerSpace, largest_jobs, space_of
from p2p.files.absences import REPAIR_AFTER_META
from tests.p2p.conftest import Run

JOB = "import os, ringreduce\njob = ringreduce.Job(lambda line: [(line, os.urandom(int(line) // 2).hex())])\n"


def test_a_stopped_peer_is_listed_and_a_drained_one_is_not() -> None:
    stopped = Member(NodeId("a"), "m1:7700", status=Status.LEFT, meta=((REPAIR_AFTER_META, "300"),))
    drained = Member(NodeId("b"), "m2:7700", status=Status.LEFT)
    client = Mock(gather=lambda *_: [])
    assert [peer.member for peer in space_of(client, [stopped, drained])] == [stopped]


def test_an_old_result_is_among_the_largest_but_a_refused_submission_is_not() -> None:
    old = Mock(state=JobStatus.COMMITTED)
    found = {"": [], "old": [old], "refused": [Mock(state=JobStatus.RUNNING)]}
    client = Mock(jobs=lambda prefix="": Mock(jobs=found[prefix]))
    client.gather.return_value = [Mock(jobs=[("old", 5), ("refused", 1)]), None, Mock(jobs=[("old", 5)])]
    assert largest_jobs(client, []) == [(old, 10)]


@pytest.mark.slow
def test_fetched_results_yield_and_others_can_be_found_and_removed(
    ringreduce: Run, keys_directory: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("grow.py").write_text(JOB)
    options = ["--keys", str(keys_directory), "--slots", "1", "--max-disk", "4M"]
    with LocalPeers(options=options, quiet=True) as peers:
        peers.start(1)

        def run(*words: str) -> str:
            done = ringreduce(*words, RINGREDUCE_PEER=peers.peers[0].address)
            assert done.returncode == 0, done.stderr
            return done.stdout

        def submit(size_bytes: int, *words: str) -> None:
            Path("size").write_text(str(size_bytes))
            run("submit", "grow.py", "size", "-q", "-o", "out", "--overwrite", *words)

        def megabytes() -> tuple[int, ...]:
            (row,) = json.loads(run("df", "--format", "json"))
            return tuple(round(row[f"{kind}_bytes"] / 1e6) for kind in ("results", "spare"))

        submit(2_000_000)
        assert megabytes() == (0, 2)
        submit(3_800_000, "--ttl", "3600")
        assert megabytes() == (4, 0)
        submit(100)  # a small job runs on a full ring
        assert any("no peer has room" in run("health", "--format", "json") for _ in range(20))
        largest = run("df").split("\n\n")[1].splitlines()[1].split()[0]
        run("rm", largest)
        assert megabytes() == (0, 0)


def test_the_table_names_hosts_and_has_no_total_of_unknown_sizes(capsys: pytest.CaptureFixture[str]) -> None:
    member = Member(NodeId("a"), "10.0.0.1:7700", meta=((MACHINE_META, "machine m1"),))
    _print_peers([PeerSpace(member, {}, has_answered=True)])
    _, peer, total = capsys.readouterr().out.splitlines()
    assert peer.split()[:3] == ["a", "10.0.0.1:7700", "m1"]
    assert total.split() == ["total", "-", "-", "-", "-"]
