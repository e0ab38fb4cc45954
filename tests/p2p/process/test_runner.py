"""When a peer says that it is ready."""

from types import SimpleNamespace

import pytest

from p2p.process.runner import ReadyLine


@pytest.mark.parametrize(("is_joining", "now"), [(False, 0.1), (True, 1.0)], ids=["joined", "gave up"])
def test_a_peer_is_ready_once_it_has_joined_or_waited_in_vain(capsys, is_joining, now):
    swim = SimpleNamespace(me=SimpleNamespace(id="a", address="here:1"), is_joining=True)
    ready = ReadyLine(swim, at_latest=1.0)
    ready.print_if_due(0.0)
    assert capsys.readouterr().out == ""
    swim.is_joining = is_joining
    ready.print_if_due(now)
    ready.print_if_due(now)
    assert capsys.readouterr().out == "ready here:1 a\n"
