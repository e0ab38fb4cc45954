"""An acceptor's votes on disk: what a peer finds that has died in between, or whose disk has rotted."""

from __future__ import annotations

import os
from hashlib import blake2b
from pathlib import Path
from typing import Any

import msgpack
import pytest

from membership.bounds import NodeId
from membership.consensus.acceptor import Acceptor
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.config import LOCAL_REGISTER
from membership.consensus.register import Ballot, Record
from membership.consensus.vote_format import Vote, encode_vote
from membership.errors import DamagedVote
from p2p.errors import DataDirectoryUnusable
from p2p.jobs.groups import acceptor_of
from p2p.storage.votes import VoteStore
from tests.p2p.memory_swarm import MemorySwarm

BALLOT = Ballot(1, NodeId("a"), 1)
MEMBERS = (AcceptorId(NodeId("a"), "00" * 8),)
VOTE = encode_vote(
    Vote(promised=BALLOT, accepted=BALLOT, record=Record(generation=0, epoch=0, members=MEMBERS))
)
VOTES = {f"job/{number}": b"a promise" for number in range(3)}


class Killed(BaseException):
    """The process dies here."""


def dying(monkeypatch: pytest.MonkeyPatch, name: str, calls: int) -> None:
    """Let so many calls of a function of `os` succeed; the next one is the process's last."""
    real = getattr(os, name)
    left = calls

    def once_more(*args: Any, **options: Any) -> Any:
        nonlocal left
        if left == 0:
            raise Killed
        left -= 1
        return real(*args, **options)

    monkeypatch.setattr(os, name, once_more)


@pytest.mark.parametrize("call", ["unlink", "fsync", "rename"])
@pytest.mark.parametrize("calls", range(len(VOTES) + 1))
def test_who_dies_while_it_begins_anew_never_comes_back_as_the_same_acceptor_with_fewer_votes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, call: str, calls: int
) -> None:
    store = VoteStore(str(tmp_path))
    for key, vote in VOTES.items():
        store.save(key, vote)
    before = store.disk
    dying(monkeypatch, call, calls)
    try:
        store.begin_anew()
    except Killed:
        pass
    monkeypatch.undo()
    found = VoteStore(str(tmp_path))
    if found.disk == before:
        assert found.load() == VOTES
    else:
        assert found.load() == {}


@pytest.mark.parametrize("place", range(len("job/1\n")))
def test_a_vote_whose_key_is_damaged_is_a_damaged_vote_and_not_another_keys(
    tmp_path: Path, place: int
) -> None:
    store = VoteStore(str(tmp_path))
    store.save("job/1", VOTE)
    (path,) = tmp_path.glob("*.vote")
    content = bytearray(path.read_bytes())
    content[place] ^= 1
    path.write_bytes(content)
    with pytest.raises(DamagedVote):
        Acceptor(AcceptorId(NodeId("a"), store.disk), LOCAL_REGISTER, VoteStore(str(tmp_path)).load())


def test_votes_begun_anew_are_another_acceptors_and_none(tmp_path: Path) -> None:
    store = VoteStore(str(tmp_path))
    store.save("job/1", b"a promise")
    before = store.disk
    store.begin_anew()
    assert store.disk != before
    assert store.load() == {}
    assert VoteStore(str(tmp_path)).disk == store.disk


def test_a_peer_whose_votes_are_damaged_is_known_to_all_as_the_acceptor_that_it_is_now(
    tmp_path: Path,
) -> None:
    swarm = MemorySwarm(tmp_path)
    first, *_ = swarm.start("a", "b")
    swarm.crash("b")
    VoteStore(str(tmp_path / "b" / "votes")).save("job/1", b"what no acceptor has written")
    again = swarm.add("b", join=[first.peer.swim.me.address])
    assert swarm.run(10, swarm.agreed)
    swarm.run(1)
    known = first.peer.swim.get(NodeId("b"))
    assert known is not None
    assert acceptor_of(known) == again.engine.parts.registers.me
    swarm.close()


def test_votes_that_are_found_get_new_names_on_disk_before_anybody_hears_of_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = VoteStore(str(tmp_path))
    store.save("job/0", b"a promise")
    with monkeypatch.context() as patched:
        dying(patched, "fsync", 1)  # behind the rename: the directory is not known to be on disk
        with pytest.raises(Killed):
            store.save("job/1", b"a promise")
    for life in (1, 2):
        written: set[str] = set()
        synced: set[str] = set()

        def rename(old: str, new: str, written: set[str] = written) -> None:
            assert not os.path.exists(new) or new.endswith("disk")
            os.replace(old, new)
            written.add(os.path.basename(new))

        def fsync(descriptor: int, written: set[str] = written, synced: set[str] = synced) -> None:
            if os.path.samestat(os.fstat(descriptor), tmp_path.stat()):
                synced |= written

        with monkeypatch.context() as watched:
            watched.setattr(os, "rename", rename)
            watched.setattr(os, "fsync", fsync)
            assert VoteStore(str(tmp_path)).load() == {"job/0": b"a promise", "job/1": b"a promise"}
        assert synced == set(os.listdir(tmp_path))
        assert len(list(tmp_path.glob(f"*.{life}.vote"))) == 2


def test_a_vote_of_an_earlier_life_that_a_power_cut_brings_back_does_not_count(tmp_path: Path) -> None:
    store = VoteStore(str(tmp_path))
    store.save("job/1", b"an old promise")
    (path,) = tmp_path.glob("*.vote")
    old = path.read_bytes()
    store = VoteStore(str(tmp_path))
    store.load()
    store.save("job/1", b"a promise")
    path.write_bytes(old)
    assert VoteStore(str(tmp_path)).load() == VoteStore(str(tmp_path)).load() == {"job/1": b"a promise"}
    assert len(list(tmp_path.glob("*.vote"))) == 1


def test_a_vote_takes_two_syncs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store = VoteStore(str(tmp_path))
    synced: list[int] = []
    monkeypatch.setattr(os, "fsync", synced.append)
    store.save("job/1", VOTE)
    assert len(synced) == 2


@pytest.mark.parametrize(
    ("body", "why"),
    [
        ([99, "whatever it is"], "the vote has format 99, and this release reads formats 1 to 3"),
        ([2, "no vote"], "the vote has a form that this release does not know"),
        ([1, "no vote"], "the vote has a form that this release does not know"),
    ],
)
def test_a_vote_of_a_later_release_is_named_and_nothing_is_changed(
    tmp_path: Path, body: list[Any], why: str
) -> None:
    packed = msgpack.packb(body)
    store = VoteStore(str(tmp_path))
    store.save("job/1", VOTE)
    store.save("job/2", packed + blake2b(packed, digest_size=8).digest())
    (tmp_path / "half.tmp").touch()
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    with pytest.raises(DataDirectoryUnusable, match=rf"\.vote: {why}.*; start the release that wrote it"):
        VoteStore(str(tmp_path)).load()
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


@pytest.mark.parametrize("key", ["job/1", "locks/1"])
def test_a_peer_does_not_start_on_a_vote_about_what_it_does_not_understand(tmp_path: Path, key: str) -> None:
    record = Record(generation=0, epoch=0, members=MEMBERS, payload=bytes([0xC1, 99]) + b"whatever it holds")
    store = VoteStore(str(tmp_path / "a" / "votes"))
    store.save(key, encode_vote(Vote(promised=BALLOT, accepted=BALLOT, record=record)))
    with pytest.raises(DataDirectoryUnusable, match=r"\.vote: .*; start the release that wrote it"):
        MemorySwarm(tmp_path).add("a")
    assert list(store.load()) == [key]


def test_a_directory_of_votes_of_a_later_release_is_refused_and_not_begun_anew(tmp_path: Path) -> None:
    VoteStore(str(tmp_path)).save("job/1", VOTE)
    (tmp_path / "disk").write_text("format 2 and whatever\n")
    with pytest.raises(
        DataDirectoryUnusable, match="disk has format 2, and this release reads formats up to 1"
    ):
        VoteStore(str(tmp_path))
    assert len(list(tmp_path.glob("*.vote"))) == 1


def test_what_was_forgotten_is_remembered_as_such_and_a_line_that_was_torn_is_not(tmp_path: Path) -> None:
    store = VoteStore(str(tmp_path))
    for key in ("job/1", "job/2"):
        store.save(key, b"state")
        store.save(key, None)
    store.save("job/3", None)  # there was none
    with open(tmp_path / "forgotten", "ab") as file:
        file.write(b"job/")  # its writer died
    assert VoteStore(str(tmp_path)).forgotten() == ["job/1", "job/2"]
    store.save("job/4", b"state")
    store.save("job/4", None)
    again = VoteStore(str(tmp_path))
    assert again.forgotten() == ["job/1", "job/2", "job/4"]
    assert again.load() == {}


def test_of_too_many_that_were_forgotten_the_oldest_go(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("p2p.storage.votes.MAX_FORGOTTEN", 2)
    store = VoteStore(str(tmp_path))
    for number in range(4):
        store.save(f"job/{number}", b"state")
        store.save(f"job/{number}", None)
    assert store.forgotten() == ["job/2", "job/3"]
    assert (tmp_path / "forgotten").read_text() == "job/2\njob/3\n"


def test_what_was_forgotten_does_not_grow_without_bound_in_one_life(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("p2p.storage.votes.MAX_FORGOTTEN", 3)
    store = VoteStore(str(tmp_path))
    most = 0
    for number in range(20):
        store.save(f"job/{number}", b"state")
        store.save(f"job/{number}", None)
        most = max(most, len((tmp_path / "forgotten").read_text().splitlines()))
    assert most < 2 * 3
    assert store.forgotten() == ["job/17", "job/18", "job/19"]


def test_what_was_forgotten_on_purpose_stays_so_when_votes_are_begun_anew(tmp_path: Path) -> None:
    store = VoteStore(str(tmp_path))
    store.save("job/1", b"state")
    store.save("job/1", None)
    store.begin_anew()
    assert store.forgotten() == VoteStore(str(tmp_path)).forgotten() == ["job/1"]


def test_that_a_vote_is_forgotten_is_remembered_before_it_goes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = VoteStore(str(tmp_path))
    store.save("job/1", VOTE)

    def die(_path: str) -> None:
        raise OSError("the power is gone")

    with monkeypatch.context() as patched:
        patched.setattr(os, "unlink", die)
        with pytest.raises(OSError, match="the power"):
            store.save("job/1", None)
    assert VoteStore(str(tmp_path)).forgotten() == ["job/1"]


def test_that_a_vote_is_forgotten_is_on_disk_before_it_goes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = VoteStore(str(tmp_path))
    store.save("job/1", VOTE)
    synced: list[int] = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append(os.fstat(descriptor).st_size))
    store.save("job/1", None)
    assert synced[0] == len("job/1\n")


def test_each_life_gives_votes_other_names_and_leaves_nothing_behind(tmp_path: Path) -> None:
    VoteStore(str(tmp_path)).save("job/1", VOTE)
    (tmp_path / "half.tmp").touch()
    names = set()
    for _ in range(3):
        assert VoteStore(str(tmp_path)).load() == {"job/1": VOTE}
        (name,) = {path.name for path in tmp_path.iterdir()} - {"disk"}
        names.add(name)
    assert len(names) == 3
