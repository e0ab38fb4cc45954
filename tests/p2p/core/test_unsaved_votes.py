"""A register whose vote has not fitted on the disk shows nothing until its latest vote is there."""

from membership.consensus.effects import Save
from p2p.core.unsaved_votes import RETRY_S, UnsavedVotes


def test_the_latest_vote_is_the_one_that_is_saved() -> None:
    votes = UnsavedVotes()
    votes.suspend(Save("key", b"promised"), 0.0)
    assert votes.intercepts(Save("key", b"accepted"))
    assert not votes.intercepts(Save("other", b"promised"))
    assert votes.due(RETRY_S) == [Save("key", b"accepted")]
