"""A block whose intended holders are dead goes to another peer."""

from __future__ import annotations

import io
from typing import Any

import pytest

from p2p.client.files import FileClient
from p2p.client.local_swarm import LocalSwarm
from p2p.client.storing.lanes import Block
from p2p.errors import NoPeerReached
from tests.p2p.client.test_slow_clients import TEXT, Holder, Linked


@pytest.mark.parametrize("dead", ["", "a", "ab", "abc"])
def test_spare_places_are_asked_for_once_and_only_when_needed(
    monkeypatch: pytest.MonkeyPatch, dead: str
) -> None:
    peers, asked = {name: Holder(1000) for name in "abc"}, []
    for name in dead:
        peers[name].loses = lambda _message: True

    def further_targets(block: int) -> str:
        asked.append(block)
        return "abc"

    sending = Linked(monkeypatch, **peers)._sent(
        iter([Block(0, lambda: (b"header", TEXT))]), [("a",)], 1, 1, further_targets
    )
    if dead == "abc":
        with pytest.raises(NoPeerReached):
            list(sending)
    else:
        assert [(block.size_bytes, copies) for block, copies in sending] == [(len(TEXT), 1)]
    assert asked == ([0] if dead else [])


@pytest.mark.slow
def test_a_file_with_one_copy_is_put_although_its_holder_has_just_died(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    targets = FileClient._targets
    with LocalSwarm(peers=3, slots=1, quiet=True) as swarm:

        def killing(client: FileClient, *arguments: Any) -> Any:
            target_lists = targets(client, *arguments)
            monkeypatch.undo()
            swarm.kill(target_lists[0][0])
            return target_lists

        monkeypatch.setattr(FileClient, "_targets", killing)
        with FileClient(swarm._keys, swarm.peers) as client:
            entry, copies = client.put(io.BytesIO(b"text"), "file", replicas=1)
            assert (client.block(entry, 0), copies) == (b"text", 1)
