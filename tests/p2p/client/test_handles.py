"""The interface from Python: what is no job, no input or no number of peers is named at once."""

from __future__ import annotations

import io
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock, Mock

import pytest

from mapreduce.engines.protocol.record import born
from mapreduce.interfaces.cli.console import told_if_full
from mapreduce.interfaces.jobs import Job
from p2p.client.jobs import JobHandle, JobTimeout, QuorumMissing
from p2p.client.local_swarm import LocalSwarm
from p2p.client.results import SwarmResult
from p2p.client.swarm import Swarm
from p2p.jobs.views import view_of
from p2p.reasons import Condition
from p2p.transport.keys import generate, store
from p2p.transport.zmq_sockets import new_key_pair

JOB = Job(lambda line: [(line, 1)], lambda key, values: [(key, sum(values))])


@pytest.fixture
def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Swarm:
    """Return a swarm whose peers must not be asked."""

    def refuse(_swarm: Swarm) -> Any:
        raise AssertionError("no peer is to be asked")

    monkeypatch.setattr(Swarm, "client", refuse)
    store(generate("default", new_key_pair), tmp_path)
    return Swarm("127.0.0.1:1", keys=tmp_path)


@pytest.mark.parametrize("job", ["count.py", None])
def test_what_is_no_job_is_named(swarm: Swarm, job: Any) -> None:
    with pytest.raises(TypeError, match="job: expected a Job, got"):
        swarm.submit(job, "books")


@pytest.mark.parametrize("inputs", [3, None, b"books", {"books": 1}, ["books", 3]])
def test_what_is_no_input_is_named(swarm: Swarm, inputs: Any) -> None:
    with pytest.raises(TypeError, match="inputs: expected"):
        swarm.submit(JOB, inputs)


@pytest.mark.parametrize(
    ("peers", "error"), [(0, ValueError), (-1, ValueError), ("x", TypeError), (True, TypeError)]
)
def test_what_is_no_number_of_peers_is_named(peers: Any, error: type[Exception]) -> None:
    with pytest.raises(error, match="peers: expected"):
        LocalSwarm(peers=peers)


def test_a_file_is_put_under_a_name(swarm: Swarm) -> None:
    nothing: Any = None
    with pytest.raises(TypeError, match="name: expected a file name, got None"):
        swarm.put("books", nothing)


def test_a_result_may_be_used_in_a_with_block() -> None:
    client, view = MagicMock(), MagicMock(counters={"words": 3})
    result = SwarmResult(client, view)
    with result as entered:
        assert entered is result
        assert entered.counters == {"words": 3}
    client.close.assert_not_called()  # it is the handle's, and may give another result


@pytest.mark.parametrize(
    ("condition", "error"), [(Condition.QUORUM_LOST, QuorumMissing), (Condition.STALLED, JobTimeout)]
)
def test_why_a_job_did_not_end_in_time_follows_from_its_condition(
    condition: Condition, error: type[Exception]
) -> None:
    record = born("0" * 32, "0" * 64, 1.0)
    view = view_of(record, None, members=(), epoch=0, waits=(condition, "a text that is for people"))
    client = Mock(follow=lambda _job: iter([view]))
    with pytest.raises(error):
        JobHandle(client, record.job).wait(0.0)


def test_a_full_temporary_disk_is_not_blamed_on_standard_output() -> None:
    handle = MagicMock()
    handle.client.parts.return_value = [Mock(part=0, size_bytes=2 << 20)]
    handle.client.write_part.side_effect = OSError(28, "No space left on device")
    with pytest.raises(OSError, match="No space left on device; set TMPDIR"), told_if_full():
        SwarmResult(handle, MagicMock(counters={}, out_format="text", task_folder=None)).write_to(
            io.BytesIO()
        )
