"""Workers on peers exit in order, and what they write then comes home."""

from __future__ import annotations

import atexit
import gzip
import os
import threading
from multiprocessing.util import Finalize
from pathlib import Path

import pytest
import ringreduce as rr

from tests.mapreduce.extensions.calls.exiting import WHOLE, rows_left_by

pytestmark = pytest.mark.slow


def leave_finalizer() -> None:
    Finalize(None, Path("out/finalized").write_text, ["whole"], exitpriority=0)


@pytest.fixture
def out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "out").mkdir()
    return tmp_path / "out"


@pytest.mark.parametrize("calls", [None, 2])
def test_the_last_files_come_home_after_the_workers_have_exited(calls: int | None, tmp_path: Path) -> None:
    pool = f"with_pool(ringreduce.Pool, on=ring, share=['out'], maxtasksperchild={calls})"
    assert rows_left_by(f"with ringreduce.LocalSwarm(peers=2, slots=1) as ring: {pool}", tmp_path) == WHOLE


@pytest.mark.parametrize(
    "option",
    ["keep='rows'", "on_trace=id", "max_runtime_s=600, resubmit=False"],
)
def test_no_option_cuts_the_exit_of_workers_short(option: str, tmp_path: Path) -> None:
    pool = f"with_pool(ringreduce.Pool, on=ring, share=['out'], {option})"
    assert rows_left_by(f"with ringreduce.LocalSwarm(peers=2, slots=1) as ring: {pool}", tmp_path) == WHOLE


def leave_open(path: Path) -> int:
    file = (gzip.open if path.suffix == ".gz" else open)(path, "wt")
    print("whole", file=file)
    vars(os).setdefault("left_open", []).append(file)
    return os.getpid()


def test_a_worker_of_jobs_stays_if_a_flush_completes_its_files(tmp_path: Path) -> None:
    options = {"on_trace": id, "exit_timeout_s": 0.2}
    with rr.LocalSwarm(peers=1, slots=1) as ring:
        executor = rr.Executor(on=ring, **options)
        pids = [executor.submit(leave_open, tmp_path / name).result() for name in ("a", "b.gz", "c")]
        assert (
            (tmp_path / "c").read_bytes() == gzip.decompress((tmp_path / "b.gz").read_bytes()) == b"whole\n"
        )
        assert pids[0] == pids[1] != pids[2]
        with pytest.raises(rr.ShareFailed, match="raise exit_timeout_s"), executor:
            executor.submit(lambda: threading.Thread(target=threading.Event().wait).start()).result()


def test_terminate_kills_and_the_limit_fails(shared_ring: rr.Swarm, tmp_path: Path) -> None:
    late = tmp_path / "late"
    with rr.Pool(on=shared_ring) as pool:
        pid = pool.apply(lambda: atexit.register(late.touch) and os.getpid())
    with (
        pytest.raises(rr.ShareFailed, match="raise exit_timeout_s"),
        rr.Executor(on=shared_ring, exit_timeout_s=0.01) as executor,
    ):
        executor.submit(lambda: threading.Thread(target=threading.Event().wait).start())
    assert not late.exists()
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


def test_a_draining_peer_lets_its_workers_exit_and_sends_their_files(out: Path) -> None:
    with rr.LocalSwarm(peers=1, slots=1) as ring, rr.Pool(on=ring, share=["out"]) as pool:
        pool.apply(leave_finalizer)
        (first,) = ring.local.peers
        ring.add()
        first.process.terminate()
        first.process.wait()
        assert (out / "finalized").read_text() == "whole"


@pytest.mark.usefixtures("out")
def test_finalizers_that_are_lost_with_the_last_peer_fail_the_pool(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("p2p.extensions.calls.client.ring_sites.ENDING_TICKS", 1)
    monkeypatch.setattr("p2p.extensions.shares.client.exchange.OUTAGE_S", 1.0)
    with rr.LocalSwarm(peers=1, slots=1) as ring:
        executor = rr.Executor(on=ring, share=["out"])
        executor.submit(leave_finalizer).result()
        ring.local.peers[0].process.kill()
        with pytest.raises(rr.ShareFailed, match="threads and finalizers"), executor:
            pass
