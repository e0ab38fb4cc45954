"""A peer that leads a job, and what becomes of its leadership."""

from __future__ import annotations

from pathlib import Path

import pytest

from mapreduce.engines.protocol.messages import Dissolve
from mapreduce.engines.protocol.outcome import JobStatus
from p2p.messages import inquiries as iq
from p2p.messages import jobs as q
from p2p.messages.keys import JOB_KEY
from tests.p2p.peer.test_peer_engine import JOB, Leading


@pytest.mark.slow
def test_a_leader_whose_change_its_register_does_not_take_leads_no_more(tmp_path: Path) -> None:
    """Else its heartbeats would keep all others from leading a job that nobody leads."""
    peer = Leading(tmp_path)
    try:
        peer.come_to_lead()
        peer.silent = True
        while peer.engine.parts.registers.propose(JOB, lambda record: record.payload, peer.now) is not None:
            pass
        peer.hear(iq.EndJob(number=1, job=JOB, by="a client"), "b")
        assert not peer.leads()
        assert not peer.engine.parts.registers.machine.proposers[JOB_KEY + JOB].leads
    finally:
        peer.engine.close()


def test_a_leader_steps_down_when_a_later_one_announces_the_end(tmp_path: Path) -> None:
    """Else it would tell its clients for ever that the job runs."""
    peer = Leading(tmp_path)
    try:
        peer.come_to_lead()
        ballot = peer.engine.parts.leading.get(JOB).record.ballot
        end = Dissolve(job=JOB, ballot=ballot + 1, status=JobStatus.COMMITTED, keep_stage=0, keep_s=60.0)
        peer.hear(end, "b")
        assert not peer.leads()
    finally:
        peer.engine.close()


def test_who_led_a_job_to_its_end_tells_of_it_when_the_others_who_keep_its_record_are_gone(
    tmp_path: Path,
) -> None:
    peer = Leading(tmp_path)
    try:
        peer.come_to_lead()
        peer.hear(iq.EndJob(number=1, job=JOB, by="a client"), "b")
        peer.advance(1.0)
        peer.silent = True
        peer.engine.parts.leading.step_down(JOB, peer.now)
        assert not peer.leads()
        peer.hear(q.Follow(number=8, job=JOB), "client")
        assert [(one.view.state, one.view.is_fresh) for one in peer.answers] == [(JobStatus.CANCELLED, True)]
    finally:
        peer.engine.close()
