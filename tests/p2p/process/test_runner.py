"""When a peer says that it is ready, and when it stores its incarnation."""

from types import SimpleNamespace

import pytest

from mapreduce.engines.ring.replicas.broken_disks import BROKEN, FAILING
from p2p.process.runner import ReadyLine, _remember


@pytest.mark.parametrize(("is_joining", "now"), [(False, 0.1), (True, 1.0)], ids=["joined", "gave up"])
def test_a_peer_is_ready_once_it_has_joined_or_waited_in_vain(capsys, is_joining, now):
    swim = SimpleNamespace(me=SimpleNamespace(id="a", address="here:1"), is_joining=True)
    ready = ReadyLine(swim, at_latest=1.0)
    assert not ready.is_due(0.0)
    swim.is_joining = is_joining
    assert ready.is_due(now)
    ready.print()
    assert not ready.is_due(now)
    assert capsys.readouterr().out == "ready here:1 a\n"


@pytest.mark.parametrize(("mark", "writes"), [(BROKEN + "it does not answer", 0), ("Input/output error", 1)])
def test_the_news_of_a_broken_disk_does_not_wait_for_that_disk(mark, writes):
    stored = []
    _remember(
        SimpleNamespace(remember=stored.append), "identity", SimpleNamespace(meta=[(FAILING, mark)]), None
    )
    assert len(stored) == writes
