"""When a keeper of a result publishes the job's ring output."""

from __future__ import annotations

from types import SimpleNamespace as Fake
from typing import Any

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.packing.specs.spec import RingOutput
from membership.view import View
from p2p.files.catalogue import Catalogue
from p2p.jobs.results.result_outputs import ResultOutputs
from tests.p2p.jobs.recovery.test_pair_rules import JOB, member


def test_a_keeper_whose_catalogue_may_be_behind_publishes_only_when_it_is_in_touch_again() -> None:
    clock = Fake(is_new=lambda _now: False, at=lambda now: now)
    context: Any = Fake(view=View.of([member("a")]), clock=clock, fresh_number=lambda: 1)
    table: Any = Fake(plan=lambda _job: Fake(output=RingOutput(name="out", follows=0, known_names=b"names")))
    records: Any = Fake(row=lambda _job: Fake(state=JobStatus.COMMITTED, ended_at_s=0.0))
    files: Any = Fake(catalogue=Catalogue(), confirming=Fake(is_in_touch=lambda now: now >= 20.0))
    outputs = ResultOutputs(context, table, records, files)
    outputs.take(JOB, 0.0, 0.0)
    assert outputs.due(10.0, 1) == []
    assert [(one.output, one.known_names) for one in outputs.due(20.0, 1)] == [("ring:out", b"names")]
