"""When a worker lets a map task's spills be stored as they are, and how many."""

from __future__ import annotations

import msgpack

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.effects import RunTask
from mapreduce.engines.protocol.messages import Grant, GrantItem, most_attempts
from mapreduce.engines.ring.worker.stage_offer import most_spills
from mapreduce.engines.ring.worker.worker import Worker
from membership.view import Member, View
from p2p.transfers.bulk import MAX_SENT_HEADER_BYTES
from tests.mapreduce.engines.ring.worker.test_worker import JOB, LEADER, ME, PLACE, PLAN, offer_of


def test_a_map_task_may_store_its_spills() -> None:
    view = View.of(Member(node, "127.0.0.1:1") for node in (ME, LEADER, PLACE))
    worker = Worker(me=ME, session=1, slots=1, view=view, config=JobsConfig())
    worker.receive(offer_of(3, 2, PLACE), LEADER, 1.0)
    worker.on_plan(JOB, PLAN, 1.0)
    items = (GrantItem(task=0, attempt=7, number=1),)
    effects = worker.receive(
        Grant(job=JOB, ballot=3, stage=0, number=1, items=items, lease_s=10.0), LEADER, 1.0
    )
    assert [one.most_spills > 0 for one in effects if isinstance(one, RunTask)] == [True]


def test_the_runs_of_any_transfer_fit_its_header() -> None:
    row = (2**32 - 1, 2**32 - 1, 2**16 - 1, 2**40, 2**32 - 1, 2**32 - 1, 2**32 - 1, 1, 2**32 - 1, bytes(8))
    batch = max(JobsConfig().push_batch, JobsConfig().copy_batch)
    rows = max(most_attempts(batch, count) * count * (1 + most_spills(count)) for count in range(1, 16_385))
    assert rows * len(msgpack.packb(row)) < MAX_SENT_HEADER_BYTES
