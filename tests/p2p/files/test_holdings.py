"""How many copies of a file there are: as many as of its rarest block."""

from __future__ import annotations

from membership.bounds import NodeId
from p2p.files.holdings import Holdings, state_of
from p2p.packs import new_pack, packed_id
from tests.p2p.ring_puts import BLOCK, content, entry_of

A, B, C = map(NodeId, "abc")


def test_a_file_has_as_many_copies_as_its_rarest_block() -> None:
    entry = entry_of("x", content(2 * BLOCK), "a" * 40, replicas=2)
    holdings = Holdings()
    for node, blocks in ((A, (0, 1)), (B, (0,)), (C, (0,))):
        for block in blocks:
            holdings.add(node, entry.file, block)
    assert holdings.copies(entry, {A, B, C}) == 1
    assert holdings.copies(entry, {B, C}) == 0
    holdings.add(B, entry.file, 1)
    assert holdings.copies(entry, {A, B, C}) == 2


def test_a_report_touches_only_what_has_changed() -> None:
    holdings = Holdings()
    holdings.set(A, [("x", 1), ("y", 1)], is_all=True)
    held = holdings.of_peer(A)
    state = holdings.state(A)
    assert not holdings.set(A, [("x", 1), ("y", 1)], is_all=True)
    assert holdings.state(A) is state
    assert holdings.set(A, [("x", 1), ("z", 3)], is_all=True) == ["y", "z"]
    assert holdings.of_peer(A) is held
    assert holdings.state(A) == state_of({"x": 1, "z": 3})


def test_a_packed_file_counts_where_a_pack_has_it_or_it_is_loose() -> None:
    pack = new_pack("1" * 24)
    holdings = Holdings()
    holdings.set(A, [(pack, 0b111)], is_all=True)
    holdings.set(B, [(pack, 0b101)], is_all=True)
    holdings.set(C, [(pack, 1), (packed_id(pack, 1), 1)], is_all=True)
    assert holdings.of(packed_id(pack, 1), 0, {A, B, C}) == [A, C]
    assert holdings.of(pack, 0, {A, B, C}) == [A, B]
