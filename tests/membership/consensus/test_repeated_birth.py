"""A `Birth` that arrives again changes nothing that the acceptor has promised or accepted since."""

from __future__ import annotations

import pytest

from membership.consensus.acceptor import Acceptor
from membership.consensus.config import LOCAL_REGISTER
from membership.consensus.effects import SendTo
from membership.consensus.messages import Born, Nack, Request
from tests.membership.consensus.test_acceptor import ASKER, FIRST, ME, accept, ballot, birth, prepare


@pytest.mark.parametrize("request_", [prepare(5), accept(5)], ids=["promised", "accepted"])
def test_a_repeated_birth_does_not_erase_a_promise(request_: Request) -> None:
    acceptor = Acceptor(ME, LOCAL_REGISTER)
    acceptor.receive(birth(), ASKER, 0.0)
    acceptor.receive(request_, ASKER, 0.0)
    vote = acceptor.get("k")
    born = Born(key="k", place=FIRST.place, acceptor=ME)
    assert acceptor.receive(birth(), ASKER, 0.0) == [SendTo(ASKER, born)]
    assert acceptor.get("k") == vote
    nack = Nack(key="k", place=FIRST.place, ballot=ballot(4), acceptor=ME, promised=ballot(5))
    assert acceptor.receive(accept(4), ASKER, 0.0) == [SendTo(ASKER, nack)]
