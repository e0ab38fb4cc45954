"""A member that says nonsense about jobs in well-formed messages: the engine must not fall over."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from mapreduce.engines.protocol.config import JobsConfig
from membership.bounds import NodeId
from membership.consensus.config import LOCAL_REGISTER
from membership.swim.config import LOCAL
from membership.swim.swim import Swim
from membership.view import Member
from p2p.core.ring_clock import RingClock
from p2p.core.service import Origin
from p2p.errors import MalformedFrame, OversizedFrame
from p2p.messages.file_upkeep import FILE_KINDS
from p2p.messages.inquiries import INQUIRY_KINDS
from p2p.messages.jobs import QUESTION_KINDS
from p2p.messages.leader_worker import JOB_KINDS
from p2p.messages.results import RESULT_KINDS
from p2p.messages.roles import Role
from p2p.messages.wire import Envelope
from p2p.peer import message_table as table
from p2p.peer.engine import PeerEngine
from p2p.peer.message_table import wire_format
from p2p.peer.parts import EngineParts, OwnLimits
from p2p.storage.job_files import JobFiles
from p2p.storage.store import Store
from p2p.storage.votes import VoteStore
from p2p.transport.interface import Connection
from tests.p2p.nonsense import messages

WIRE = wire_format()
MESSAGES = messages(
    (
        *(kind for kind in table.KINDS if 40 <= kind.tag <= 57 or kind.tag in (156, 157)),
        *JOB_KINDS,
        *QUESTION_KINDS,
        *INQUIRY_KINDS,
        *FILE_KINDS,
        *RESULT_KINDS,
    )
)


class Somewhere(Connection):
    """Where answers go: nowhere."""


@pytest.mark.slow
@settings(
    max_examples=150,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.function_scoped_fixture],
    deadline=None,
)
@given(st.lists(st.tuples(MESSAGES, st.sampled_from([0.0, 0.1, 3.0])), max_size=25))
def test_whatever_is_said_about_jobs_the_engine_goes_on(
    tmp_path_factory: pytest.TempPathFactory, said: list[tuple[Any, float]]
) -> None:
    directory: Path = tmp_path_factory.mktemp("peer")
    now = 100.0
    swim = Swim(me=Member(NodeId("a"), "memory:1"), config=LOCAL, rng=random.Random(1), seeds=[])
    swim.start(now)
    engine = PeerEngine(
        EngineParts(
            swim=swim,
            store=Store(str(directory / "segments"), low_free_bytes=0),
            votes=VoteStore(str(directory / "votes")),
            files=JobFiles(str(directory / "jobs")),
            limits=OwnLimits(slots=1, memory_bytes=256 << 20),
            jobs=JobsConfig(),
            registers=LOCAL_REGISTER,
            send_chunk=lambda _to, _parts: True,
            log=lambda _text: None,
            now=now,
            clock=RingClock(1e9, 0.0, is_sure=True),
        )
    )
    engine.warmth_is_wanted = False
    try:
        engine.start(now)
        for message, pause_s in said:
            try:
                frame = WIRE.encode(
                    Envelope(
                        cluster="home",
                        ring_digest=b"",
                        sender=NodeId("b"),
                        incarnation=1,
                        message=message,
                    )
                )
                heard = WIRE.decode(frame).message
            except (MalformedFrame, OversizedFrame):
                continue
            now += pause_s
            engine.receive(heard, Origin(NodeId("b"), 1, Role.PEER, Somewhere()), now)
            engine.pump((), now)
            engine.tick(now)
            assert engine.next_deadline() > 0
    finally:
        engine.close()
