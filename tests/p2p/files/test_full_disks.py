"""A full peer harms nobody: whole peers in memory, of which some refuse copies or names."""

import errno
from unittest import mock

import pytest

from mapreduce.engines.ring.replicas.placement import FULL, KEEPS_RECORDS
from p2p.files.catalogue import INPUTS, STAGING
from p2p.messages import files as f
from p2p.storage.room import StoreFull
from tests.p2p.memory_swarm import Asker
from tests.p2p.ring_puts import BLOCK, content, copies, put

NO_SPACE = OSError(errno.ENOSPC, "No space left on device")


@pytest.fixture
def nodes(ring):
    made = ring.start("a", "b", "c")
    assert ring.run(10, lambda: all(len(files_of(one).confirming.voters.own.nodes) == 3 for one in made))
    return made


def files_of(node):
    return node.engine.parts.ring_files


def refusing_claims(node):
    return mock.patch.object(files_of(node)._writing._claims, "note_all", side_effect=NO_SPACE)


def refusing_entries(node):
    names = files_of(node)._writing._names
    return mock.patch.object(names, "save_all", lambda entries: {one.name: NO_SPACE for one in entries})


@pytest.mark.parametrize(
    ("limit", "mark"), [({"max_held_bytes": 1_000}, KEEPS_RECORDS), ({"low_free_bytes": 1 << 60}, "1")]
)
def test_a_full_peer_says_whether_records_still_fit(ring, limit, mark):
    (node,) = ring.start("a")
    put(ring, "x", content(BLOCK), replicas=1)
    vars(node.engine.parts.store._disk).update(limit)
    assert ring.run(2, lambda: (FULL, mark) in node.peer.swim.me.meta)


@pytest.mark.parametrize(("refusing", "expected"), [(1, 2), (2, 1)])
def test_a_refused_copy_goes_to_each_other_peer_before_the_put_ends(ring, nodes, refusing, expected):
    for node in nodes:
        files_of(node).blocks.repair.tick = lambda _now: None
    first, second = files_of(nodes[0]).blocks.targets("a" * 40, 1, 2)[0]
    (third,) = ring.nodes.keys() - {first, second}
    for name in (second, third)[:refusing]:
        ring.nodes[name].engine.parts.store.receive = mock.Mock(side_effect=StoreFull("nearly full"))
    assert not put(ring, "x", content(BLOCK)).reason
    assert copies(ring, 1) == [expected]


@pytest.mark.parametrize("name", [f"{STAGING}1/parts/0", f"{INPUTS}1/upload"])
def test_a_peer_that_could_not_store_a_hidden_name_does_not_deny_it(ring, nodes, name):
    with refusing_entries(nodes[2]):
        assert not put(ring, name, b"").reason
        answer = Asker(ring).ask(nodes[2], f.AskFile(number=1, name=name, patience_s=0.5))
    assert answer.reason == "quorum"  # so the client asks another peer
    assert "peer c is behind" in answer.text


def test_a_peer_fetches_a_staged_name_that_it_has_missed(ring, nodes):
    with refusing_claims(nodes[2]):
        assert not put(ring, f"{STAGING}1/parts/0", b"").reason
    assert Asker(ring).ask(nodes[2], f.AskFile(number=1, name=f"{STAGING}1/parts/0")).entry


def test_a_check_of_a_hidden_name_needs_no_majority(ring, nodes):
    del ring.nodes["b"], ring.nodes["c"]  # they fall silent
    answer = Asker(ring).ask(nodes[0], f.AskFile(number=1, name=f"{STAGING}1", patience_s=2.0))
    ring.nodes.update(b=nodes[1], c=nodes[2])
    assert (answer.reason, answer.entry) == ("", None)


@pytest.mark.parametrize("refusing", [refusing_claims, refusing_entries])
def test_a_put_that_full_disks_refuse_names_their_peer(ring, nodes, refusing):
    with refusing(nodes[1]), refusing(nodes[2]):
        assert "peer b" in put(ring, "x", b"").text
