"""Calls that run as the tasks of jobs."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mapreduce.extensions.calls import job_sites
from mapreduce.extensions.calls.call_writer import Pickled
from mapreduce.extensions.calls.direct.sites import Aborted, Ended
from mapreduce.extensions.calls.large_values import LargeValues
from mapreduce.interfaces.jobs import Job
from mapreduce.planned import PlannedStep


def test_an_answered_calls_file_lasts_as_long_as_its_job_may_be_resubmitted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_there: dict[str, bool] = {}

    @contextmanager
    def run(job: Job, on_part: Callable[[int, object], None], **_: object) -> Iterator[object]:
        for number in range(2):
            on_part(number, None)
        large.sweep()
        is_there.update((path, os.path.exists(path)) for path in job.side_files.values())
        yield SimpleNamespace(report=dict)

    monkeypatch.setattr(job_sites, "blocks_of", lambda _: [()])
    monkeypatch.setattr(job_sites, "pairs_of_block", lambda: [(None, [0] * len(job_sites.Outcome._fields))])
    session: Any = SimpleNamespace(engine=SimpleNamespace(is_local=False), side_files={}, run=run)
    program: Any = SimpleNamespace(
        step=PlannedStep(mapper=str.split), initializer=Pickled(()), whole_code=bytes
    )
    with closing(LargeValues(str(tmp_path))) as large:
        sites = job_sites.JobSites(session, large, slots=2, keep=None)
        for batch, name in enumerate("ab"):
            sites.send(0, batch, program, [Pickled(name, (large.add(memoryview(b"call"), name),))], 0.0)
        events = sites.wait(0)
        sites.close(kills=False)
        events += sites.wait(0)
        assert [event for event in events if isinstance(event, Ended | Aborted)] == [Ended(0), Ended(1)]
        assert list(is_there.values()) == [True, True]
        large.sweep()
        assert not any(map(os.path.exists, is_there))
