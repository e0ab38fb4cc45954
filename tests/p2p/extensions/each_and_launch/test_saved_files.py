"""What a launched script leaves on the ring: its saved files wait for their reader, and its jobs do not."""

from __future__ import annotations

from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock, Mock

import pytest

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.interfaces.jobs import Job
from mapreduce.plan import LAUNCH_VARIABLE
from p2p.cli.jobs.following import FollowOptions
from p2p.client import swarm
from p2p.client.files import FileClient
from p2p.client.resubmitting.resubmission import Resubmission
from p2p.extensions.each_and_launch.cli import launch, launch_files
from p2p.extensions.each_and_launch.client.snapshots import LaunchSnapshot, Saved
from p2p.files.catalogue import Catalogue
from p2p.files.saved_files import saved_bytes
from p2p.messages.entries import Entry
from p2p.transport.keys import Token, generate
from p2p.transport.zmq_sockets import new_key_pair


@pytest.fixture(autouse=True)
def no_ring(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FileClient, "beside", lambda _client: MagicMock())


def test_only_a_script_s_own_files_without_an_expiry_keep_its_job() -> None:
    entry = Mock(spec=Entry, size_bytes=5, expires_at_s=0.0)
    by_prefix = {".launches/a/": [entry, Mock(spec=Entry, size_bytes=7, expires_at_s=9.0)]}
    catalogue = Mock(spec=Catalogue, entries=lambda prefix: by_prefix.get(prefix, []))
    assert (saved_bytes(catalogue, "a"), saved_bytes(catalogue, "b")) == (5, 0)


@pytest.mark.parametrize(
    ("is_running", "error", "expires"), [(False, None, True), (True, None, False), (False, OSError(), False)]
)
def test_saved_files_expire_only_after_a_whole_fetch_from_a_script_that_has_ended(
    is_running: bool, error: OSError | None, expires: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    snapshot = LaunchSnapshot(files=(Saved(path=b"model", kind="file"),), is_last=True)
    monkeypatch.setattr(launch_files, "latest_snapshot", Mock(return_value=snapshot))
    monkeypatch.setattr(launch_files, "pinned", lambda *_: nullcontext())
    monkeypatch.setattr(launch_files, "replace_files", Mock(side_effect=error))
    monkeypatch.setattr(launch_files, "let_expire", let_expire := Mock())
    options = FollowOptions(where=Mock(), output=str(tmp_path))
    launch_files.deliver_partial(Mock(), options, is_running=is_running)
    assert let_expire.called is expires


def test_removing_a_cancelled_script_waits_for_its_last_save(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = Mock()
    for name in ("_remove_kept", "await_last_save", "remove_saved"):
        monkeypatch.setattr(launch, name, getattr(steps, name))
    launch.remove_leftovers(Mock(view=lambda _job: Mock(state=JobStatus.CANCELLED)), "job")
    assert [call[0] for call in steps.mock_calls][-2:] == ["await_last_save", "remove_saved"]


@pytest.mark.parametrize(
    ("is_launched", "options", "is_inner"),
    [(True, {}, True), (True, {"job_id": "a" * 32}, False), (False, {}, False)],
)
def test_a_job_that_a_launched_script_runs_is_inner(
    is_launched: bool, options: dict[str, Any], is_inner: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Submitted(Exception):
        pass

    def run(resubmission: Resubmission, *_: object) -> None:
        raise Submitted(resubmission.draft.is_inner)

    if is_launched:
        monkeypatch.setenv(LAUNCH_VARIABLE, f"{'f' * 32} 0")
    monkeypatch.setattr(Resubmission, "run", run)
    monkeypatch.setattr(swarm.Swarm, "_client_for_run", lambda _: nullcontext())
    ring = swarm.Swarm("127.0.0.1:1", token=Token(generate("test", new_key_pair)).to_text())
    with pytest.raises(Submitted) as submitted:
        Job(lambda line: [(line, 1)]).run(records=["a"], on=ring, **options)
    assert submitted.value.args == (is_inner,)
