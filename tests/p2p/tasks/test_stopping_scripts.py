"""How long a peer waits for a launched script to save its files."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from mapreduce.system.stop_pipe import Stop, StopPipe
from p2p.tasks.runner import SAVE_LIMIT_S, StoppingScripts


@pytest.fixture
def scripts(tmp_path: Path) -> StoppingScripts:
    scripts = StoppingScripts()
    scripts.add("job", str(tmp_path))
    return scripts


def test_an_ended_job_is_dropped_once_its_life_has_saved(scripts: StoppingScripts, tmp_path: Path) -> None:
    with closing(StopPipe(str(tmp_path))) as pipe:
        assert scripts.delays_drop("job", 0.0)
        assert pipe.wait() is Stop.JOB_ENDED
        assert scripts.due(1.0) == []
    assert scripts.due(2.0) == ["job"]
    assert not scripts.delays_drop("job", 2.0)
    assert scripts.due(3.0) == []


def test_a_life_that_hangs_is_given_up(scripts: StoppingScripts, tmp_path: Path) -> None:
    with closing(StopPipe(str(tmp_path))):
        scripts.delays_drop("job", 0.0)
        assert scripts.due(SAVE_LIMIT_S) == ["job"]
        assert not scripts.delays_drop("job", SAVE_LIMIT_S)


def test_a_leaving_peer_waits_for_a_running_life(scripts: StoppingScripts, tmp_path: Path) -> None:
    with closing(StopPipe(str(tmp_path))) as pipe:
        scripts.announce_leave()
        assert pipe.wait() is Stop.PEER_LEAVES
        assert not scripts.have_saved


def test_no_peer_waits_for_a_life_that_has_not_begun(scripts: StoppingScripts) -> None:
    assert scripts.have_saved
    assert not scripts.delays_drop("job", 0.0)
