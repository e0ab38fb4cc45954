"""When a peer says that it is ready."""

from types import SimpleNamespace

import pytest

from p2p.process.runner import ReadyLine


@pytest.mark.parametrize(("members", "now"), [("ab", 0.1), ("a", 1.0)], ids=["joined", "gave up"])
def test_a_peer_is_ready_once_it_has_joined_or_waited_in_vain(capsys, members, now):
    swim = SimpleNamespace(me=SimpleNamespace(id="a", address="here:1"), view=SimpleNamespace(members="a"))
    ready = ReadyLine(swim, at_latest=1.0)
    ready.print_if_due(0.0)
    assert capsys.readouterr().out == ""
    swim.view.members = members
    ready.print_if_due(now)
    ready.print_if_due(now)
    assert capsys.readouterr().out == "ready here:1 a\n"
