"""The registers of one peer: what is on disk before what, what others hear, and whose news it is."""

from __future__ import annotations

import itertools
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.protocol.record import born
from membership.bounds import NodeId
from membership.consensus import effects as reg
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.config import LOCAL_REGISTER
from membership.consensus.locks import first_table
from membership.consensus.messages import Birth, Hearing, Prepare
from membership.consensus.register import Ballot, Group, GroupPlace, Record
from membership.consensus.roll_call import PATIENCE_S
from membership.consensus.vote_format import Vote, encode_vote
from membership.view import Member
from p2p.core.queue import EffectQueue
from p2p.core.registers import JobRegisters
from p2p.core.table import JobTable
from p2p.errors import DataDirectoryUnusable
from p2p.messages.keys import DISK_META, JOB_KEY, LOCK_KEY
from p2p.messages.leader_worker import pack_record
from p2p.storage.votes import VoteStore

JOB = "0" * 32
B = AcceptorId(NodeId("b"), "00" * 8)
PAYLOAD = pack_record(born(JOB, "ab", 0.0))


class House:
    """Peer a with its votes on disk; `told` is what its registers did, in order."""

    def __init__(self, directory: Path, *, meta: tuple[tuple[str, str], ...] = ()) -> None:
        self.told: list[Any] = []
        self.errors: list[Exception] = []
        self.votes = VoteStore(str(directory))
        save = self.votes.save
        self.votes.save = lambda key, state: (self.told.append("saves"), save(key, state))[1]  # type: ignore[method-assign]
        me = Member(NodeId("a"), "a:1", session=1, meta=meta)
        context: Any = SimpleNamespace(
            swim=SimpleNamespace(me=me),
            send=lambda to, message: self.told.append((to, type(message).__name__)),
            set_own_meta=lambda meta, _now: self.told.append(dict(meta)),
            fresh_number=itertools.count(1).__next__,
            warn=self.told.append,
            router=SimpleNamespace(
                on_vote_saved=lambda key, _now: self.told.append(("saved", key)),
                on_register=lambda event, _now: self.told.append(type(event).__name__),
            ),
            flush=lambda _now: self.told.append("sends"),
        )
        self.context = context
        store: Any = SimpleNamespace(find=lambda *_: None)
        self.table = JobTable(store)
        self.queue = EffectQueue(
            perform=lambda _effect, _now: None, caught=lambda error, _subject, _now: self.errors.append(error)
        )
        self.registers = JobRegisters(
            context,
            self.table,
            self.queue,
            self.votes,
            LOCAL_REGISTER,
            0.0,
        )

    def found(self, key: str, *others: AcceptorId) -> list[Any]:
        """Found a register here, and perhaps elsewhere."""
        record = Record(generation=0, epoch=0, members=(self.registers.me, *others), payload=PAYLOAD)
        self.registers.found(key, record, 0.0)
        assert self.told == []  # it waits for its turn
        return self.run()

    def run(self) -> list[Any]:
        self.queue.run(0.0)
        told, self.told = self.told, []
        return told


def test_a_vote_is_on_disk_before_anybody_hears_of_it_and_others_write_theirs_meanwhile(
    tmp_path: Path,
) -> None:
    key = LOCK_KEY + JOB
    assert House(tmp_path).found(key) == ["sends", "saves", ("saved", key), "Founded"]


def test_only_jobs_have_leaders_from_their_turn_on(tmp_path: Path) -> None:
    house = House(tmp_path)
    for key in (LOCK_KEY + JOB, JOB_KEY + JOB):
        assert "Leads" not in house.found(key)
        house.registers.begin(key, 0.0)
    assert house.run().count("Leads") == 1
    assert house.registers.leader(JOB_KEY + JOB) == "a"


def test_behind_a_vote_that_cannot_be_written_nothing_happens(tmp_path: Path) -> None:
    house = House(tmp_path)

    def fail(_key: str, _state: bytes | None) -> None:
        raise OSError(28, "No space left on device")

    house.votes.save = fail  # type: ignore[method-assign]
    effect = reg.Save(JOB_KEY + JOB, b"state")
    with pytest.raises(DataDirectoryUnusable, match="No space left on device; this peer stops"):
        house.registers.perform(effect, 0.0)
    assert house.told == ["sends"]


def test_a_job_that_nobody_has_told_of_cannot_be_changed(tmp_path: Path) -> None:
    house = House(tmp_path)
    assert house.registers.propose(JOB, lambda record: record.payload, 0.0) is None
    house.found(JOB_KEY + JOB)
    number = house.registers.propose(JOB, lambda record: record.payload, 0.0)
    assert number is not None


def test_others_hear_which_disk_votes_here_if_they_were_told_of_another_one(tmp_path: Path) -> None:
    disk = VoteStore(str(tmp_path)).disk
    for said, news in ((disk, []), ("11" * 8, [{DISK_META: disk, "zone": "z"}])):
        house = House(tmp_path, meta=((DISK_META, said), ("zone", "z")))
        house.registers.start(0.0)
        assert house.told == news
    house = House(tmp_path)  # nothing was said of a disk, as by a client of this class alone
    house.registers.start(0.0)
    assert house.told == []


def test_damaged_votes_make_this_peer_another_acceptor_without_any(tmp_path: Path) -> None:
    house = House(tmp_path)
    house.found(JOB_KEY + JOB)
    before = house.registers.me
    (path,) = tmp_path.glob("*.vote")
    path.write_bytes(path.read_bytes()[:-1])
    house = House(tmp_path)
    assert "with a new acceptor id" in house.told[0]
    assert house.registers.me != before
    assert house.registers.job_group(JOB) is None


def test_votes_outlive_a_process_and_a_job_that_was_forgotten_stays_so(tmp_path: Path) -> None:
    house = House(tmp_path)
    ballot = Ballot(1, NodeId("b"), 1)
    group = (house.registers.me, B)
    for key, status in ((JOB_KEY, JobStatus.COMMITTED), (LOCK_KEY, JobStatus.RUNNING)):
        vote = Vote(
            promised=ballot,
            accepted=ballot,
            record=Record(
                generation=0,
                epoch=0,
                members=group,
                terminal=status.is_final,
                payload=first_table(1) if key == LOCK_KEY else PAYLOAD,
            ),
        )
        house.votes.save(key + JOB, encode_vote(vote))
    house = House(tmp_path)
    house.registers.receive(
        Prepare(
            key=JOB_KEY + JOB, place=GroupPlace(0, 0), ballot=Ballot(2, NodeId("b"), 1), to=house.registers.me
        ),
        B.node,
        0.0,
    )
    assert house.run() == ["sends", "saves", ("saved", JOB_KEY + JOB), ("b", "Promise")]
    assert house.registers.group(LOCK_KEY + JOB) == Group(
        key=LOCK_KEY + JOB, place=GroupPlace(0, 0), members=group
    )
    house.registers.forget(JOB_KEY + JOB)
    assert house.run() == ["sends", "saves", ("saved", JOB_KEY + JOB)]
    assert house.registers.job_group(JOB) is None
    house = House(tmp_path)
    house.registers.start(0.0)
    assert house.table.is_gone(JOB)


@pytest.mark.parametrize(
    "call",
    ["found", "learn", "begin", "resign", "forget", "receive", "observe", "tick", "propose_to"],
)
def test_whatever_the_machine_wants_is_done_in_its_turn(tmp_path: Path, call: str) -> None:
    house = House(tmp_path)
    effect = reg.Report(reg.QuorumRegained(key=JOB_KEY + JOB))
    answer: Any = (1, [effect]) if call == "propose_to" else [effect]
    name = "propose" if call == "propose_to" else call
    house.registers.machine = SimpleNamespace(**{name: lambda *_: answer})  # type: ignore[assignment]
    count = {"resign": 2, "begin": 2, "learn": 2, "forget": 1, "tick": 1, "observe": 4}.get(call, 3)
    first: Any = {"tick": 0.0, "receive": SimpleNamespace(key="x")}.get(call, "x")
    getattr(house.registers, call)(first, *["x"] * (count - 1))
    assert house.told == []
    assert house.run() == ["QuorumRegained"]


class Sealing(House):
    """Peer a wants to hand a register from {a, b, c} to {a, c, d}."""

    def __init__(self, directory):
        super().__init__(directory)
        me, c, d = self.registers.me, AcceptorId("c", B.disk), AcceptorId("d", B.disk)
        self.key, self.members = LOCK_KEY + JOB, (me, c, d)
        record = Record(generation=0, epoch=0, members=(me, B, c), payload=PAYLOAD)
        self.registers.receive(Birth(key=self.key, record=record, to=me), B.node, 0.0)
        self.run()
        assert self.ask() == [(node, "AskHearing") for node in "bcd"]

    def ask(self, now=0.0):
        self.registers.seal(self.key, self.members, now)
        return self.run()

    def seals_after(self, nodes, now=0.0, number=1):
        for node in nodes:
            self.registers.receive(Hearing(key=self.key, number=number, leader=None, fence=None), node, now)
        return ("b", "Prepare") in self.run()


@pytest.mark.parametrize(("answering", "seals"), [("bb", False), ("d", False), ("bd", True), ("c", True)])
def test_a_group_is_replaced_only_when_majorities_of_both_groups_answer(tmp_path, answering, seals):
    assert Sealing(tmp_path).seals_after(answering) is seals


def test_answers_that_waited_through_a_pause_do_not_replace_a_group(tmp_path):
    house = Sealing(tmp_path)
    assert not house.seals_after("bcd", PATIENCE_S)
    house.ask(PATIENCE_S)
    assert not house.seals_after("bcd", PATIENCE_S)
    assert house.seals_after("bcd", PATIENCE_S, number=2)


def test_a_repeated_roll_call_keeps_the_answers_so_far(tmp_path):
    house = Sealing(tmp_path)
    assert not house.seals_after("b")
    assert house.ask(1.0) == [(node, "AskHearing") for node in "cd"]
    assert house.seals_after("d", 1.0)


def test_a_peer_that_has_resigned_replaces_no_group(tmp_path):
    house = Sealing(tmp_path)
    house.registers.resign(house.key, 0.0)
    assert not house.seals_after("bcd")


def test_forgotten_locks_do_not_crowd_out_expired_jobs_after_a_restart(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("p2p.core.table.MAX_GONE", 1)
    votes = VoteStore(str(tmp_path))
    for key in (JOB_KEY + JOB, LOCK_KEY + JOB):
        votes.save(key, b"vote")
        votes.save(key, None)
    house = House(tmp_path)
    house.registers.start(0.0)
    assert house.table.is_gone(JOB)


def test_a_sole_keeper_writes_its_promise_and_its_vote_in_one_go(tmp_path: Path) -> None:
    house, key = House(tmp_path), JOB_KEY + JOB
    house.found(key)
    house.registers.begin(key, 0.0)
    told = house.run()
    assert told.count("saves") == 1
    assert told.index("saves") < told.index("Leads")
    assert House(tmp_path).registers.acceptor.get(key) == house.registers.acceptor.get(key)


@pytest.mark.parametrize(
    "following",
    [
        [reg.Save("other", b"2")],
        [reg.Save("key", None)],
        [reg.SendTo(NodeId("b"), None), reg.Save("key", b"2")],
    ],
)
def test_no_vote_is_skipped_on_which_something_depends(tmp_path: Path, following) -> None:
    house = House(tmp_path)
    house.registers._do([reg.Save("key", b"1"), *following])
    assert house.run().count("saves") == 2
