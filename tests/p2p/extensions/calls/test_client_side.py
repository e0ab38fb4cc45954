"""A client blames only a peer that is silent beside others, and brings each supply to the ring once."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import Future
from pathlib import Path
from types import SimpleNamespace
from typing import Any, TypeVar

import pytest

from mapreduce.errors import JobDefinitionError
from mapreduce.extensions.calls.call_writer import Pickled
from mapreduce.extensions.calls.direct.sites import (
    Aborted,
    Died,
    Ended,
    Event,
    Notice,
    Refused,
    SiteLost,
    SiteReady,
)
from mapreduce.extensions.calls.large_values import LargeValue
from mapreduce.interfaces.sessions.session import session
from membership.bounds import NodeId
from membership.view import Member, Status
from p2p.extensions.calls.client.batches import MAX_LOSSES_IN_A_ROW, Batches
from p2p.extensions.calls.client.links import QUIET_S, SILENT_S, SUSPECT_S, Links
from p2p.extensions.calls.client.originals import CarriedOriginals
from p2p.extensions.calls.client.supplies import CarrierJob, Supplies
from p2p.extensions.calls.peer.channel import peer_end
from p2p.messages import calls as q

T = TypeVar("T")
A, B = 1, 2  # the first sites of the peers "a" and "b"
PROGRAM: Any = SimpleNamespace(large=())


class Value:
    digest = "d"
    uses = 2


class FakeErrands:
    """Uploads end at once, and submissions when a test says so."""

    def __init__(self) -> None:
        self.submissions: list[Future[CarrierJob]] = []
        self.uploads = 0
        self.removed: list[str] = []

    def submit(self, program: object) -> Future[CarrierJob]:
        self.submissions.append(Future())
        return self.submissions[-1]

    def accept(self) -> str:
        job = f"{len(self.submissions):032x}"
        self.submissions[-1].set_result(CarrierJob(job))
        return job

    def upload(self, values: Sequence[LargeValue]) -> Future[dict[str, str]]:
        self.uploads += 1
        name = f"upload-{self.uploads}"
        future: Future[dict[str, str]] = Future()
        future.set_result({value.digest: name for value in values})
        return future

    def remove(self, files: Sequence[str], job: str = "") -> None:
        self.removed += filter(None, (*files, job))


class Ring:
    """A client, and the channel ends of two peers. The addresses are their names."""

    def __init__(self, reachable: str = "ab", large: Any = None) -> None:
        self.now = 0.0
        self.events: list[Event] = []
        self.links = Links(A, self.events, self.now)
        self.errands = FakeErrands()
        self.supplies = Supplies(self.errands, self.links.broadcast)
        self.batches = Batches(self.links, self.supplies, large, self.events)
        self.status = dict.fromkeys("ab", Status.ALIVE)
        self.ends = {name: peer_end(ord(name), self.now) for name in "ab"}
        self.received: list[object] = []
        for end in self.ends.values():
            end.send(q.Slots(2))
        self.run(2, reachable)

    def run(self, seconds: float, reachable: str = "ab") -> None:
        for _ in range(int(seconds)):
            self.now += 1
            self.supplies.tidy()
            self.batches.send_supplied()
            for name, frame in self.links.frames(self.now):
                if name in reachable and isinstance(frame, q.Packet):
                    self.received += self.ends[name].receive(frame, self.now)
                elif name in reachable:
                    self.received.append(frame)
            members = [Member(NodeId(name), name, status=status) for name, status in self.status.items()]
            for name in reachable:
                self.links.see_members(members, name, name, self.now)
                for packet in self.ends[name].packets(self.now) if self.ends[name].other_id else ():
                    self.links.receive(packet, name, self.now)

    def add(self, site: int, batch: int, *values: Any) -> None:
        self.batches.add(site, batch, PROGRAM, [Pickled((b"call",), values)], 1.0)

    def seen(self, kind: type[T]) -> list[T]:
        return [item for item in (*self.events, *self.received) if isinstance(item, kind)]


def test_a_clients_own_outage_loses_no_site_even_if_one_peer_is_back_first() -> None:
    ring = Ring()
    ring.run(120, reachable="")
    ring.run(2, reachable="a")
    ring.run(5)
    assert ring.events == [SiteReady(A, 2), SiteReady(B, 2)]


def test_a_quiet_peer_gets_no_batches_until_it_speaks_again() -> None:
    ring = Ring()
    ring.run(QUIET_S, reachable="a")
    ring.run(1)
    assert ring.events[2:] == [SiteReady(B, 0), SiteReady(B, 2)]


@pytest.mark.parametrize(
    ("status", "limit_s"), [(Status.ALIVE, SILENT_S), (Status.SUSPECT, SUSPECT_S), (Status.DEAD, QUIET_S)]
)
def test_a_silent_peer_is_lost_sooner_the_less_its_ring_trusts_it(status: Status, limit_s: float) -> None:
    ring = Ring()
    ring.status["b"] = status
    ring.run(limit_s - 1, reachable="a")
    assert not ring.seen(SiteLost)
    ring.run(1, reachable="a")
    assert [loss.site for loss in ring.seen(SiteLost)] == [B]


def test_a_peer_that_answers_stays_although_the_others_take_it_for_dead() -> None:
    ring = Ring()
    ring.status["b"] = Status.DEAD
    ring.run(2 * SILENT_S)
    assert not ring.seen(SiteLost)


def test_a_peer_that_has_missed_its_closing_is_told_again() -> None:
    ring = Ring()
    ring.run(SILENT_S + 2, reachable="a")
    ring.run(2)
    assert ring.ends["b"].is_addressed_by(ring.seen(q.ChannelClosed)[0])


def test_an_unreachable_member_is_named_once() -> None:
    ring = Ring(reachable="a")
    ring.run(3 * SILENT_S, reachable="a")
    (notice,) = ring.seen(Notice)
    assert "cannot reach peer b" in notice.text


def test_batches_share_one_carrier_and_one_upload_which_goes_with_its_value() -> None:
    ring = Ring()
    value = Value()
    ring.add(A, 1, value)
    ring.add(B, 2, value)
    ring.run(1)
    assert not ring.seen(q.RunBatch)
    job = ring.errands.accept()
    ring.run(1)
    assert [(order.job, order.values[0].path) for order in ring.seen(q.RunBatch)] == [(job, "upload-1")] * 2
    ring.batches.receive(q.BatchEnded(1))
    ring.batches.lose(SiteLost(B, "gone"))
    ring.run(1)
    assert not ring.seen(q.DropValues)
    del value
    ring.run(1)
    assert len(ring.seen(q.DropValues)) == 2


def test_lost_supplies_get_one_successor_and_stay_while_another_peer_uses_them() -> None:
    ring = Ring()
    value = Value()
    ring.add(A, 1, value)
    ring.add(B, 2, value)
    first = ring.errands.accept()
    ring.run(1)
    ring.batches.receive(q.BatchDeclined(1, q.Obstacle.VALUE_LOST, "lost"))
    ring.add(A, 3, value)
    second = ring.errands.accept()
    ring.run(1)
    assert tuple(ring.seen(q.HoldCarriers)[-1].jobs) == (first, second)
    assert not ring.errands.removed
    ring.batches.receive(q.BatchDeclined(2, q.Obstacle.VALUE_LOST, "lost"))
    ring.add(B, 4, value)
    ring.run(1)
    assert {(order.job, order.values[0].path) for order in ring.seen(q.RunBatch)[2:]} == {
        (second, "upload-2")
    }
    assert q.FinishCarrier(first) in ring.received


def test_a_peer_that_never_finds_a_carrier_is_left_out() -> None:
    ring = Ring()
    for batch in range(MAX_LOSSES_IN_A_ROW):
        ring.add(A, batch)
        ring.errands.accept()
        ring.run(1)
        ring.batches.receive(q.BatchDeclined(batch, q.Obstacle.NO_CARRIER, "no leader"))
    assert ring.seen(Refused) == [Refused(A, MAX_LOSSES_IN_A_ROW - 1, "peer a: no leader")]


def test_a_refused_program_fails_its_batch_and_a_later_batch_asks_again() -> None:
    ring = Ring()
    error = JobDefinitionError("no module")
    ring.add(A, 1)
    ring.errands.submissions[0].set_exception(error)
    ring.run(1)
    ring.add(A, 2)
    assert ring.seen(Aborted) == [Aborted(1, error)]
    assert len(ring.errands.submissions) == 2


def test_a_batch_that_is_recalled_before_its_supplies_is_never_sent() -> None:
    ring = Ring()
    ring.add(A, 1)
    ring.batches.recall(A, 1)
    ring.errands.accept()
    ring.run(1)
    assert ring.seen(Ended) == [Ended(1)]
    assert not ring.seen(q.RunBatch)


def test_a_carrier_that_is_accepted_after_the_end_is_removed() -> None:
    ring = Ring()
    ring.add(A, 1)
    ring.supplies.remove_all()
    assert [ring.errands.accept()] == ring.errands.removed


def test_a_changed_side_file_or_variable_is_noticed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MODE", "a")
    (tmp_path / "words").write_text("a")
    originals = CarriedOriginals(session("local", side_files={"data": tmp_path}, env=["MODE"]))
    originals.have_changed(is_busy=False)
    assert not originals.have_changed(is_busy=False)
    (tmp_path / "words").write_text("longer")
    assert originals.have_changed(is_busy=False)
    monkeypatch.setenv("MODE", "b")
    assert originals.have_changed(is_busy=False)


@pytest.mark.parametrize(("pieces", "files", "limit"), [(2_048, 0, "240 MiB"), (1, 16_385, "16,384")])
def test_a_batch_beyond_a_limit_fails_before_anything_is_sent(pieces: int, files: int, limit: str) -> None:
    ring = Ring()
    values: list[Any] = [Value() for _ in range(files)]
    for number, value in enumerate(values):
        value.digest = str(number)
    ring.batches.add(A, 1, PROGRAM, [Pickled((bytes(128 << 10),) * pieces, tuple(values))], 1.0)
    (death,) = ring.seen(Died)
    assert f"at most {limit}" in death.reason
    assert not ring.errands.submissions


def test_a_loss_is_told_once_with_all_that_follows_until_the_work_runs_again() -> None:
    ring = Ring()
    ring.add(A, 1)
    ring.add(B, 2)
    ring.errands.accept()
    ring.batches.lose(SiteLost(A, "peer a is gone"), SiteLost(B, "peer b is gone"))
    ring.add(A, 3)
    ring.batches.receive(q.BatchDeclined(3, q.Obstacle.NO_CARRIER, "no leader"))
    assert ring.seen(Notice) == [Notice("warning: 2 peers are lost; their unfinished calls run again")]
    ring.add(A, 4)
    ring.batches.receive(q.BatchBegan(4))
    ring.batches.lose(SiteLost(A, "peer a is gone"))
    assert ring.seen(Notice)[1:] == [Notice("warning: peer a is gone; its unfinished calls run again")]
