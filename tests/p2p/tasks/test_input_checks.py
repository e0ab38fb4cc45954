"""Children check that they read the submitter's files."""

from __future__ import annotations

import zipfile
from collections.abc import Iterator

import pytest

from mapreduce.engines.protocol.outcome import StageKind
from tests.p2p.tasks.real_runner import PLAIN, RealRunner, real_runner

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealRunner]:
    with real_runner(tmp_path_factory.mktemp("peer")) as peer:
        yield peer


@pytest.fixture
def peer(shared: RealRunner) -> RealRunner:
    shared.input.write_text("line\n")
    return shared


def test_another_file_of_the_same_size_is_refused_at_submission_and_by_tasks(peer: RealRunner) -> None:
    job = peer.open(PLAIN)
    peer.input.write_text("mine\n")
    error = peer.vet(job).error
    assert error is not None
    assert error.kind == "InputNotHere"
    for kind in (StageKind.MAP, StageKind.SAMPLE):
        assert peer.run(job, kind) == f"InputNotHere: {peer.input} is not the file that was submitted"
    peer.input.unlink()
    assert peer.run(job) == f"InputNotHere: {peer.input} is missing"
    peer.input.write_text("line\n")
    assert peer.run(job) == "1"


def test_output_from_a_file_that_changed_during_the_task_is_discarded(peer: RealRunner) -> None:
    job = peer.open("def look(): return open(task.input_path, 'w').write('other')")
    assert peer.run(job).startswith("InputNotHere")


def test_a_log_may_grow_on_a_peer_that_has_vetted_the_job(peer: RealRunner) -> None:
    job = peer.open("def look(): return open(task.input_path, 'a').write('more')")
    assert peer.vet(job).error is None
    assert peer.run(job) == "4"


def test_each_file_of_a_shared_task_is_checked(peer: RealRunner) -> None:
    last = peer.input.with_name("last.txt")
    last.write_text("line\n")
    job = peer.open(PLAIN, [str(peer.input), str(last)] * 200)
    last.write_text("mine\n")
    assert peer.run(job) == f"InputNotHere: {last} is not the file that was submitted"


def test_a_member_is_checked_by_its_archive(peer: RealRunner) -> None:
    path = peer.input.with_name("all.zip")

    def write(text: str) -> None:
        with zipfile.ZipFile(path, "w") as archive:
            archive.writestr("a.txt", text)

    write("line\n")
    job = peer.open(PLAIN, [f"zip://a.txt::{path}"])
    assert peer.run(job) == "1"
    write("mine\n")
    assert peer.run(job).startswith("InputNotHere")
