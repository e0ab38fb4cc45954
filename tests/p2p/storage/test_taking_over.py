"""A data directory passes from release 0.1.0 to this one, whenever the peer dies meanwhile, and not back."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from membership.consensus.vote_format import Vote, encode_vote
from p2p.errors import DataDirectoryUnusable
from p2p.storage.directory import NODE_FILE, DataDirectory, Identity
from p2p.storage.votes import VoteStore
from tests.p2p.dying import each_death
from tests.p2p.storage.test_votes import BALLOT, MEMBERS, Record

VOTES = {
    f"job/{number}": encode_vote(Vote(BALLOT, BALLOT, Record(generation=0, epoch=number, members=MEMBERS)))
    for number in range(3)
}


@pytest.fixture
def former(tmp_path: Path) -> Path:
    """What a peer of release 0.1.0 leaves behind."""
    path = tmp_path / "former"
    store = VoteStore(str(path / "votes"))
    for key, state in VOTES.items():
        store.save(key, state)
    store.save("job/gone", VOTES["job/0"])
    store.save("job/gone", None)
    (path / NODE_FILE).write_text('{"id": "me", "incarnation": 7, "session": 70}\n')
    return path


def start(path: Path) -> tuple[Identity, VoteStore, dict[str, bytes]]:
    with DataDirectory(path) as directory:
        identity = directory.begin_life(1)
        votes = VoteStore(str(directory.votes))
        return identity, votes, votes.load()


def copies(former: Path) -> Iterator[Path]:
    for number in range(1_000):
        path = former.with_name(f"copy-{number}")
        shutil.copytree(former, path)
        yield path


def contents(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in directory.iterdir()}


def test_votes_and_identity_are_taken_over(former: Path) -> None:
    disk = (former / "votes" / "disk").read_text().strip()
    identity, votes, found = start(former)
    assert (identity.id, identity.incarnation, votes.disk, found) == ("me", 8, disk, VOTES)
    assert votes.forgotten() == ["job/gone"]


def test_a_peer_that_dies_while_it_takes_over_finds_everything_the_next_time(former: Path) -> None:
    disk = (former / "votes" / "disk").read_text().strip()
    before = contents(former / "votes")
    some = copies(former)
    deaths = 0
    for path in each_death(lambda: next(some), start):
        deaths += 1
        # Release 0.1.0 finds all votes, or none and becomes another acceptor, or cannot start.
        old_place = path / "votes"
        assert not old_place.is_dir() or contents(old_place) == before
        identity, votes, found = start(path)
        assert (identity.id, votes.disk, found) == ("me", disk, VOTES)
        assert votes.forgotten() == ["job/gone"]
    assert deaths > 2 * len(VOTES)


def test_release_0_1_0_finds_a_file_where_it_makes_its_directory_of_votes(tmp_path: Path) -> None:
    start(tmp_path)
    with pytest.raises(FileExistsError):  # which ends that release before it reads anything else
        VoteStore(str(tmp_path / "votes"))
    assert "0.1.0" in (tmp_path / "votes").read_text()


def test_votes_of_both_releases_are_not_mixed(former: Path, tmp_path: Path) -> None:
    start(former)
    (former / "votes").unlink()
    VoteStore(str(former / "votes")).save("job/0", VOTES["job/0"])
    with pytest.raises(DataDirectoryUnusable, match=r"votes was written by release 0\.1\.0 after .* move"):
        start(former)


def test_a_newer_identity_is_refused_and_left_as_it_is(tmp_path: Path) -> None:
    newer = b'{"format": 3, "name": "me"}'
    (tmp_path / NODE_FILE).write_bytes(newer)
    with pytest.raises(DataDirectoryUnusable, match=r"node\.json has format 3, and this release reads .* 2:"):
        start(tmp_path)
    assert (tmp_path / NODE_FILE).read_bytes() == newer


def test_what_a_later_release_notes_of_a_peer_outlives_this_one(tmp_path: Path) -> None:
    (tmp_path / NODE_FILE).write_text(
        '{"format": 1, "id": "me", "incarnation": 7, "session": 9, "rack": "b"}'
    )
    start(tmp_path)
    found = json.loads((tmp_path / NODE_FILE).read_text())
    assert found == {"format": 1, "id": "me", "incarnation": 8, "session": 10, "rack": "b"}
