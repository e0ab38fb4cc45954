"""An acceptor that gets its first record from another proposer loses nothing that was committed."""

from __future__ import annotations

from typing import TypeVar

from membership.consensus.effects import Committed
from membership.consensus.messages import Accept, Accepted, Birth, Prepare, Promise, RegisterMessage, Unborn
from membership.consensus.register import NO_BALLOT
from tests.membership.bench import KEY, Bench, append

Message = TypeVar("Message", bound=RegisterMessage)

A, B, C = 0, 1, 2
LEADER, HELPER, RIVAL = 3, 4, 5


class Table(Bench):
    """A bench whose messages are delivered one by one."""

    def hand(self, kind: type[Message], source: int, to: int) -> Message:
        """Deliver the first message of this type between two nodes."""
        for letter in self.letters:
            message = letter.message
            if isinstance(message, kind) and (letter.source, letter.to) == (f"n{source}", f"n{to}"):
                self.letters.remove(letter)
                self.deliver(letter)
                return message
        raise AssertionError(f"no {kind.__name__} is on its way from n{source} to n{to}")

    def skip_ballots(self, number: int, count: int) -> None:
        """Have a node's proposers of other keys take ballots."""
        for _ in range(count):
            self[number]._ballots.above(NO_BALLOT)


def test_a_committed_change_survives_a_helper_that_dies_between_two_ballots_of_the_leader() -> None:
    table = Table(6)
    table.lost = lambda letter: isinstance(letter.message, Birth) and letter.to == "n2"
    table.found(A, B, C)  # C has no record yet
    table.lost = lambda _letter: False
    for number in (LEADER, HELPER, RIVAL):
        table.introduce(number, A, B, C)

    # The leader's accept asks for the promise of a ballot that is far above its own.
    table.propose(LEADER, append("first"))
    table.hand(Prepare, LEADER, A)
    table.hand(Prepare, LEADER, B)
    table.skip_ballots(LEADER, 5)
    table.hand(Promise, A, LEADER)
    table.hand(Promise, B, LEADER)
    table.hand(Accept, LEADER, A)

    # The helper learns of that accept from A, passes it to C, and dies.
    table.skip_ballots(HELPER, 20)
    table.propose(HELPER, append("never"))
    table.hand(Prepare, HELPER, A)
    table.hand(Prepare, HELPER, C)
    table.hand(Unborn, C, HELPER)
    table.hand(Promise, A, HELPER)
    table.hand(Accept, HELPER, C)
    table.kill(HELPER)

    # The leader's own accept reaches C, too: with A that is a majority.
    table.hand(Accept, LEADER, C)
    table.hand(Accepted, C, LEADER)
    table.hand(Accepted, A, LEADER)
    table.letters.clear()

    # A is cut off. The rival's ballots start between the leader's two.
    table.lost = lambda letter: "n0" in (letter.to, letter.source)
    table.propose(RIVAL, append("second"))
    table.advance(5.0)
    table.propose(LEADER, append("third"))
    table.advance(5.0)

    committed = [
        event.record.payload for number in (LEADER, RIVAL) for event in table.hosts[number].told(Committed)
    ]
    assert len(committed) == 3
    assert table.log(RIVAL) == "first second third"


def test_a_helped_acceptor_knows_at_which_ballot_its_record_was_accepted() -> None:
    """So its record does not pass for that of a birth, which is known to be chosen."""
    table = Table(5)
    table.lost = lambda letter: letter.to == "n2"
    table.found(A, B, C)
    for number in (LEADER, HELPER):
        table.introduce(number, A, B, C)
    table.propose(LEADER, append("first"))
    table.settle()
    table.skip_ballots(HELPER, 20)
    table.propose(HELPER, append("second"))
    table.hand(Prepare, HELPER, C)
    table.hand(Prepare, HELPER, A)
    table.hand(Unborn, C, HELPER)
    table.hand(Promise, A, HELPER)
    table.hand(Accept, HELPER, C)
    helped, helper = table[C].acceptor.get(KEY), table[A].acceptor.get(KEY)
    assert helped is not None
    assert helper is not None
    assert (helped.accepted, helped.record) == (helper.accepted, helper.record)
    assert helped.accepted > NO_BALLOT
