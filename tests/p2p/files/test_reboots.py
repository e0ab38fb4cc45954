"""What an absence does to the blocks of whole peers that ask to be awaited."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from p2p.files.absences import REPAIR_AFTER_META
from p2p.files.block_repair import SURPLUS_S
from p2p.messages.file_upkeep import HoldsBlocks
from p2p.messages.files import ForgetAbsent
from p2p.messages.questions import AskMembers
from p2p.storage.store import Store
from tests.p2p.files.test_job_inputs import queue_job
from tests.p2p.memory_swarm import Asker, MemorySwarm
from tests.p2p.peer.test_draining import Operator, ask
from tests.p2p.ring_puts import BLOCK, content, copies, holders, put

pytestmark = pytest.mark.slow

WAIT_S = 30
BLOCKS = 12
FILE = "a" * 40


@pytest.fixture
def swarm(ring: MemorySwarm) -> MemorySwarm:
    ring.meta[REPAIR_AFTER_META] = str(WAIT_S)
    ring.start(*"abcd")
    assert put(ring, "x", content(BLOCKS * BLOCK)).reason == ""
    ring.run(3)
    return ring


def segments(swarm: MemorySwarm) -> set[Path]:
    return set(swarm.directory.glob(f"*/segments/{FILE}/*.seg"))


def is_whole(swarm: MemorySwarm) -> bool:
    return copies(swarm, BLOCKS) == [2] * BLOCKS


def stop(swarm: MemorySwarm, name: str) -> None:
    peer = swarm.nodes[name].peer
    assert swarm.run(10, lambda: peer.leave(swarm.now) or peer.has_left)
    swarm.crash(name)


def start(swarm: MemorySwarm, name: str) -> None:
    swarm.add(name, [node.end.address for node in swarm.nodes.values()])


def test_a_rolling_restart_and_a_power_cut_move_nothing(swarm: MemorySwarm) -> None:
    before = segments(swarm)
    for name in "abcd":
        stop(swarm, name)
        start(swarm, name)
        swarm.run(2)
    for name in "abcd":
        swarm.crash(name)
    for name in "abcd":
        start(swarm, name)
        swarm.run(4)
    assert segments(swarm) == before


def test_copies_are_replaced_after_the_wait_and_dropped_after_a_late_return(swarm: MemorySwarm) -> None:
    before = segments(swarm)
    swarm.crash("d")
    swarm.run(WAIT_S - 1)
    assert segments(swarm) == before
    assert list(Asker(swarm).ask(swarm.nodes["a"], AskMembers(number=1)).awaited) == ["d"]
    assert swarm.run(10, lambda: is_whole(swarm))
    start(swarm, "d")
    assert swarm.run(3 * SURPLUS_S, lambda: is_whole(swarm))


def test_a_drained_peer_leaves_all_copies_behind(swarm: MemorySwarm) -> None:
    Operator(swarm).ask(swarm.nodes["a"], ask("d"))
    assert swarm.run(10, lambda: swarm.nodes["d"].peer.has_left)
    swarm.crash("d")
    assert is_whole(swarm)


def test_all_peers_but_one_may_stop_in_turn(swarm: MemorySwarm) -> None:
    for name in "abc":
        stop(swarm, name)
    assert copies(swarm, BLOCKS) == [1] * BLOCKS


def test_an_operator_ends_the_wait_on_all_peers(swarm: MemorySwarm) -> None:
    stop(swarm, "d")
    swarm.run(1)
    assert Operator(swarm).ask(swarm.nodes["a"], ForgetAbsent(number=1)).nodes == ("d",)
    assert swarm.run(5, lambda: is_whole(swarm))


def test_a_jobs_input_does_not_wait_even_on_peers_that_do_not_know_the_job(swarm: MemorySwarm) -> None:
    stop(swarm, "d")
    swarm.run(1)
    queue_job(swarm.nodes["a"])
    assert swarm.run(10, lambda: is_whole(swarm))


def test_repairs_stop_short_of_a_full_disk_and_go_on_when_there_is_room(
    swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = segments(swarm)
    with monkeypatch.context() as cramped:
        cramped.setattr(Store, "room_bytes", lambda _store: BLOCK + 1)
        swarm.crash("d")
        swarm.run(WAIT_S + 10)
    assert segments(swarm) == before
    assert swarm.run(15, lambda: is_whole(swarm))


def test_a_repair_needs_room_for_the_bytes_around_its_block(
    swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = segments(swarm)
    monkeypatch.setattr("p2p.files.block_replicator.room_for_repairs", lambda *_: BLOCK)
    swarm.crash("d")
    swarm.run(WAIT_S + 10)
    assert segments(swarm) == before


def test_surplus_and_duplicates_go_without_a_scrub(swarm: MemorySwarm) -> None:
    for name in "abcd":
        swarm.crash(name)
    for number, path in enumerate(segments(swarm), 1_000):
        stage, pid, _, rest = path.name.split(".", 3)
        for name in "abcd":
            shutil.copy(path, swarm.directory / name / "segments" / FILE / f"{stage}.{pid}.{number}.{rest}")
    swarm.start(*"abcd")
    swarm.run(3 * SURPLUS_S)
    assert is_whole(swarm)
    assert len(segments(swarm)) == 2 * BLOCKS


def test_a_stored_block_is_not_written_again(swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch) -> None:
    sender, receiver = (swarm.nodes[name] for name in holders(swarm, 0))
    monkeypatch.delattr(Store, "receive")
    blocks = sender.engine.parts.ring_files.blocks
    made = blocks.copies_made
    blocks.copies.send(FILE, 0, receiver.id, swarm.now, is_repair=True)
    assert swarm.run(1, lambda: blocks.copies_made > made)


def test_a_peer_that_has_slept_drops_nothing_on_old_reports(swarm: MemorySwarm) -> None:
    swarm.crash("d")
    assert swarm.run(WAIT_S + 10, lambda: is_whole(swarm))
    start(swarm, "d")
    swarm.run(SURPLUS_S / 2)
    before = segments(swarm)
    for node in swarm.nodes.values():
        node.engine.parts.ring_files.blocks.repair.tick(swarm.now + 3_600)
    assert segments(swarm) == before


def test_a_delayed_report_from_before_a_restart_is_ignored(swarm: MemorySwarm) -> None:
    holder, other = holders(swarm, 0)
    former = swarm.nodes[holder].engine.parts.swim.me
    swarm.crash(holder)
    start(swarm, holder)
    swarm.run(2)
    blocks = swarm.nodes[other].engine.parts.ring_files.blocks
    blocks.on_holds(HoldsBlocks(rows=(), is_all=True, session=former.session), former.id, swarm.now)
    assert former.id in blocks.holders(FILE, 0)
