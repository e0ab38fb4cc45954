"""What a task needs and its peer lacks fails the action at every entrance, and the named options mend it."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from threading import Timer
from unittest import mock

import pytest
import ringreduce as rr
from msgspec import msgpack
from msgspec.structs import replace

from p2p.client.local_peers import LocalPeers
from p2p.client.receiving.delivery_process import deliver
from p2p.client.resubmitting.draft import Draft
from p2p.messages.deliveries import Deliver
from p2p.transport.keys import Token
from tests.p2p.conftest import Run

pytestmark = pytest.mark.slow

PASSWORD = "an-example-password"
JOB = """
import os

def mapper(line):
    yield os.environ.get("MODEL", "small"), os.path.exists("stop.txt")
"""


@pytest.fixture(scope="module")
def peer(keys_directory: Path) -> Iterator[str]:
    options = ["--keys", str(keys_directory), "--slots", "1", "--working-folder", "empty"]
    with LocalPeers(options=options, quiet=True) as peers:
        with mock.patch.dict(os.environ, FLAVOUR="small", DB_PASSWORD=PASSWORD):
            peers.start(1)
        yield peers.peers[0].address


@pytest.fixture(autouse=True)
def _in_a_project(peer: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MODEL", "large")
    for name, text in {"job.py": JOB, "in.txt": "row\n", "stop.txt": ""}.items():
        Path(name).write_text(text)


def test_a_submitted_job_writes_no_output_until_it_has_what_it_needs(ringreduce: Run, peer: str) -> None:
    command = "submit", "job.py", "in.txt", "-q", "-o", "out", "--peer", peer
    done = ringreduce(*command)
    assert (done.returncode, Path("out/_SUCCESS").exists()) == (1, False)
    assert "add --share stop.txt --env MODEL" in done.stderr
    done = ringreduce(*command, "--share", "stop.txt", "--env", "MODEL")
    assert done.returncode == 0, done.stderr
    assert Path("out/part-00000").read_text() == "large\ttrue\n"


@pytest.mark.pinned
@pytest.mark.parametrize(
    ("needs", "cures"),
    [
        ("os.getenv('MODEL')", ["MODEL", "peers:MODEL"]),
        ("os.environ['MODEL']", ["MODEL"]),
        ("os.environ['DB_PASSWORD']", ["DB_PASSWORD", "peers:DB_PASSWORD"]),
        ("os.path.exists('stop.txt')", ["peers:./stop.txt"]),
    ],
)
def test_a_job_that_publishes_without_a_client_fails_before_its_commit_and_names_the_option(
    needs: str, cures: list[str], peer: str, keys_directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DB_PASSWORD", PASSWORD)
    ring = rr.Swarm(peer, keys=keys_directory)
    job = rr.Job(mapper=eval(f"lambda _: [({needs}, 1)]", {"os": os}))

    def ended(*env: str):
        with ring.submit(job, "in.txt", output="ring:nightly", overwrite=True, env=env) as handle:
            handle.compares_machines = False
            return handle.wait()

    failed = ended()
    assert failed.state == "FAILED"
    for cure in cures:
        assert f"--env {cure}" in failed.failure.message
        assert ended(cure).state == "COMMITTED"


def test_peers_publish_a_detached_job_that_has_missed_only_what_its_submitter_lacks_too(
    ringreduce: Run, peer: str
) -> None:
    Path("data").mkdir()
    Path("job.py").write_text("import os\ndef mapper(line):\n    yield line, os.path.exists('data/none')")
    job = ringreduce("submit", "job.py", "in.txt", "--detach", "-o", "ring:held", "--peer", peer).stdout[:12]
    assert ringreduce("status", job, "--watch", "--peer", peer).returncode == 0
    assert any("held/_SUCCESS" in ringreduce("ls", "--peer", peer).stdout for _ in range(60))
    Path("data/none").touch()
    job = ringreduce("submit", "job.py", "in.txt", "--detach", "-o", "ring:new", "--peer", peer).stdout[:12]
    done = ringreduce("status", job, "--watch", "--peer", peer)
    assert (done.returncode, "--share data/none" in done.stdout) == (1, True)


def test_nobody_publishes_what_a_peers_own_value_has_changed_after_the_client_has_gone(
    ringreduce: Run, peer: str, keys_directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FLAVOUR", "large")
    monkeypatch.setattr(Draft, "is_followed", property(lambda _: True, lambda *_: None))
    ring = rr.Swarm(peer, keys=keys_directory)
    job = rr.Job(mapper=eval("lambda _: [(os.getenv('FLAVOUR'), 1)]", {"os": os}))
    with ring.submit(job, "in.txt", output="ring:lacking") as handle:
        # This is the request that peers make by themselves when no client follows the job.
        request = Deliver(number=0, delivery="", job=handle.id, output="ring:lacking", is_detached=True)
        request = replace(request, promised=handle.promised, known_names=handle.promised.known_names)
        token = Token(handle.client.keys, (peer,))
        state = deliver(msgpack.encode((token.to_text(), request)), Timer(1.0, int))
        assert ("tasks read FLAVOUR" in state.error, state.is_final) == (True, True)
        handle._warn_unwritten.detach()
    done = ringreduce("result", handle.id, "-o", "ring:lacking", "--peer", peer)
    assert (done.returncode, "FLAVOUR, which has another value" in done.stderr) == (1, True)
    assert not ring.ls("lacking/")


def test_a_dataset_gives_no_rows_and_a_pool_loses_no_file_silently(peer: str, keys_directory: Path) -> None:
    ring = rr.Swarm(peer, keys=keys_directory)
    with rr.session(ring), pytest.raises(rr.ShareFailed, match="--env MODEL"):
        rr.items(["MODEL"]).map(eval("lambda name: os.getenv(name)", {"os": os})).collect()
    with (
        pytest.raises(rr.ShareFailed, match=r"wrote 'out1'.*RINGREDUCE_EXCLUDE"),
        rr.Pool(1, on=ring) as pool,
    ):
        pool.apply(eval("lambda: open('out1', 'w').close()", {}))


@pytest.mark.pinned
def test_a_file_in_the_home_is_missed_unless_each_peer_is_said_to_have_its_own(
    peer: str, keys_directory: Path, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(home := tmp_path_factory.mktemp("home")))
    (home / "opted-out.txt").touch()
    function = eval("lambda _: os.path.exists(os.path.expanduser('~/opted-out.txt'))", {"os": os})
    ring = rr.Swarm(peer, keys=keys_directory)
    with rr.session(ring), pytest.raises(rr.ShareFailed, match=r"--env 'peers:~/opted-out\.txt'.* --share"):
        rr.items([0]).map(function).collect()
    for spelling in ("~", home):
        with rr.session(ring, env=[f"peers:{spelling}/opted-out.txt"]):
            assert rr.items([0]).map(function).collect() == [False]


@pytest.mark.pinned
@pytest.mark.parametrize("option", ["side_files", "share"])
def test_a_database_travels_with_its_last_commits_or_not_at_all(
    option: str, peer: str, keys_directory: Path
) -> None:
    path = "rr.task.side_file('shop.db')" if option == "side_files" else "'shop.db'"
    query = (
        f"lambda _: sqlite3.connect('file:' + {path} + '?immutable=1', uri=True).execute(QUERY).fetchone()"
    )
    price = eval(query, {"sqlite3": sqlite3, "rr": rr, "QUERY": "select price from prices"})

    def before_and_after(update: str) -> None:
        with rr.session(rr.Swarm(peer, keys=keys_directory), **{option: ["shop.db"]}):
            seen.extend(rr.items([0]).map(price).collect())
            database.execute(update)
            seen.extend(rr.items([0]).map(price).collect())

    seen: list[object] = []
    with closing(sqlite3.connect("shop.db", isolation_level=None)) as database:
        database.executescript("create table prices as select 1 as price; pragma journal_mode = wal")
        database.execute("update prices set price = 2")
        for _ in range(2):
            with pytest.raises((rr.InputError, rr.ShareFailed), match="wal_checkpoint"):
                before_and_after("update prices set price = 3")
            database.execute("pragma wal_checkpoint(truncate)")
    assert seen == [(2,)]


def test_a_task_that_raises_names_all_that_it_has_lacked(ringreduce: Run, peer: str) -> None:
    """The error's own text names neither."""
    Path("job.py").write_text(f"{JOB}    assert os.path.exists('stop.txt'), 'no words'\n")
    done = ringreduce("submit", "job.py", "in.txt", "-q", "-o", "out", "--peer", peer)
    assert done.returncode == 1
    assert "no words" in done.stderr
    assert "add --share stop.txt --env MODEL" in done.stderr


def test_the_advice_after_one_lack_covers_what_the_code_would_lack_next(
    peer: str, keys_directory: Path
) -> None:
    function = eval("lambda path: open(path).read() + os.environ['MODEL']", {"os": os})
    with rr.session(rr.Swarm(peer, keys=keys_directory)), pytest.raises(rr.TaskFailed) as raised:
        rr.items(["stop.txt"]).map(function).collect()
    assert "add share=['stop.txt'], env=['MODEL'] to your session" in "".join(raised.value.__notes__)


def test_a_repeated_job_id_from_another_shell_does_not_cancel_the_job(
    peer: str, keys_directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ring = rr.Swarm(peer, keys=keys_directory)
    job = rr.Job(mapper=eval("lambda _: [(os.getenv('MODEL'), 1)]", {"os": os}))
    monkeypatch.delenv("MODEL")
    with ring.submit(job, "in.txt", output="ring:repeated", job_id="ab" * 16) as first:
        monkeypatch.setenv("MODEL", "large")
        with ring.submit(job, "in.txt", output="ring:repeated", job_id="ab" * 16) as again:
            monkeypatch.setattr(again, "cancel", lambda: pytest.fail("the job is the first submitter's"))
            with pytest.raises(rr.ShareFailed, match="MODEL"):
                again.wait()
        monkeypatch.delenv("MODEL")
        first.wait()
    assert ring.ls("repeated/")
