"""What the staying peers are found to hold, on real peers."""

from __future__ import annotations

import time
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from mapreduce.engines.protocol.outcome import JobStatus
from membership.bounds import NodeId
from membership.view import Member
from p2p.client.local_peers import LocalPeers
from p2p.errors import PeerError
from p2p.extensions.hosts import retiring
from p2p.extensions.hosts.retiring import Retirement
from p2p.jobs.knowledge import MAX_ROWS
from p2p.transport.key_source import KeySource
from tests.p2p.conftest import Run
from tests.p2p.extensions.hosts.world import World

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("has_room", [True, False])
def test_files_and_results_are_lost_unless_a_staying_peer_has_taken_them(
    has_room: bool, keys_directory: Path, ringreduce: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(retiring, "SETTLE_LIMIT_S", 8.0 if has_room else 0.0)
    (tmp_path / "in.txt").write_text("a b a\n")
    options = ["--keys", str(keys_directory), "--slots=1"]
    with LocalPeers(options=options, quiet=True) as first:
        first.start(1)
        leaving = first.peers[0].address
        assert ringreduce("put", str(tmp_path / "in.txt"), "a", "--peer", leaving).returncode == 0
        job = "5" * 32
        assert ringreduce("submit", "wordcount", "ring:a", "--job-id", job, "--peer", leaving).returncode == 0
        options = [*options, "--join", leaving, "--weight", str(int(has_room))]
        with LocalPeers(options=options, quiet=True) as second:
            second.start(1)
            keys = KeySource(directory=keys_directory).load().keys
            retirement = Retirement(keys, {leaving: "m1"}, [], lambda _line: None)
            assert retirement.staying() == [second.peers[0].address]
            retirement.drain([leaving])
            assert first.peers[0].process.wait(30.0) == 0
            assert retirement.lost() == ([] if has_room else ["a", f"job {job[:12]}"])


def test_a_hidden_file_that_the_staying_peers_do_not_know_is_lost_unless_it_is_a_jobs(monkeypatch) -> None:
    knows_nothing = SimpleNamespace(inventory=lambda checks_parts: {})
    monkeypatch.setattr(retiring, "_Inspector", lambda *_: nullcontext(knows_nothing))
    monkeypatch.setattr(retiring, "SETTLE_LIMIT_S", 0.0)
    retirement = Retirement(None, {"m1:7700": "m1"}, [], lambda _line: None)
    retirement._staying = ["m2:7700"]
    retirement._had = {".conflicts/3353/data.csv", ".env", ".inputs/3353/in.txt"}
    assert retirement.lost() == [".conflicts/3353/data.csv", ".env"]


def test_a_pool_may_end_while_hosts_retire() -> None:
    rows = [
        SimpleNamespace(job=job, state=JobStatus.RUNNING, is_carrier=job == "pool")
        for job in ("pool", "sort")
    ]
    ring = SimpleNamespace(files=list, jobs=lambda _prefix: SimpleNamespace(jobs=rows))
    assert retiring._Inspector.inventory(ring, checks_parts=False) == {"job sort": True}


def test_results_are_checked_although_one_answer_cannot_list_them_all() -> None:
    rows = [
        SimpleNamespace(job=f"{age:032x}"[::-1], born_at_s=-age, state=JobStatus.COMMITTED, is_carrier=False)
        for age in range(MAX_ROWS + 1)
    ]
    ring = SimpleNamespace(files=list, jobs=World(jobs=rows).listed_jobs)
    assert len(retiring._Inspector.inventory(ring, checks_parts=False)) == len(rows)


@pytest.mark.parametrize("views", [{"m1": "m1", "m2": "m2"}, {"m1": "m1 m2", "m2": "m2"}])
def test_a_peer_that_is_cut_off_from_the_staying_ones_is_not_retired(
    views: dict[str, str], monkeypatch
) -> None:
    def inspector(_keys: None, addresses: list[str]) -> nullcontext:
        members = [Member(NodeId(name), name) for name in views[addresses[0]].split()]
        same_names = SimpleNamespace(
            inventory=lambda checks_parts: {"data": True},
            ask_members=lambda: SimpleNamespace(members=members),
        )
        return nullcontext(same_names)

    monkeypatch.setattr(retiring, "_Inspector", inspector)
    monkeypatch.setattr(retiring, "SETTLE_LIMIT_S", 0.0)
    with pytest.raises(PeerError, match="m2 cannot reach them"):
        Retirement(None, {"m2": "m2"}, ["m1"], lambda _line: None).drain(["m2"])


def test_reused_parts_that_were_removed_on_purpose_are_no_loss(
    keys_directory: Path, ringreduce: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(retiring, "SETTLE_LIMIT_S", 0.0)
    (tmp_path / "in.txt").write_text("a b a\n")
    with LocalPeers(options=["--keys", str(keys_directory), "--slots=1"], quiet=True) as peers:
        (peer,) = peers.start(1)
        submit = ("submit", "wordcount", str(tmp_path / "in.txt"), "--keep", "k")
        for words in (submit, submit, ("kept", "--remove", "k")):
            assert ringreduce(*words, "--peer", peer.address).returncode == 0
        deadline = time.monotonic() + 30
        while ringreduce("jobs", "--peer", peer.address).stdout.count("COMMITTED") > 1:
            assert time.monotonic() < deadline
        retirement = Retirement(KeySource(directory=keys_directory).load().keys, {}, [], lambda _line: None)
        retirement._staying = [peer.address]
        assert retirement.lost() == []
