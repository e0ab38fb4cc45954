"""A file that an unfinished job reads keeps its copies without a name."""

from __future__ import annotations

import pytest

from mapreduce.packing.specs.spec import InputFile, InputSplit, JobPlan, StepPlan
from p2p.blocks import RingPath
from p2p.messages import files as f
from p2p.messages.entries import Entry
from p2p.messages.keys import SPEC_ATTEMPT
from p2p.storage.segments import SPEC_STAGE
from tests.p2p.memory_swarm import Asker, MemorySwarm, Node
from tests.p2p.ring_puts import BLOCK, content, copies, holders, put

pytestmark = pytest.mark.slow

JOB = "1" * 32
FILES = {"x": "a" * 40, "y": "b" * 40}


def queue_job(node: Node) -> None:
    """Give one peer the spec of a job whose only split has both files."""
    paths = [
        RingPath(file=file, block_bytes=BLOCK, size_bytes=100, name=name) for name, file in FILES.items()
    ]
    files = tuple(InputFile(path=str(path), name=path.name, size_bytes=100) for path in paths)
    split = InputSplit(path=files[0].path, start=0, end=100, name="x", key="x", files=files)
    plan = JobPlan(
        name="long", steps=(StepPlan(name="only", splits=(split,)),), split_bytes=100, python="3.11"
    )
    node.engine.parts.store.put(JOB, SPEC_STAGE, 0, SPEC_ATTEMPT, b"spec")
    node.engine.parts.table.take_plan(JOB, plan)


def test_all_files_of_a_split_are_kept_repaired_and_handed_over_by_peers_that_do_not_know_the_job(
    ring: MemorySwarm,
) -> None:
    ring.start("a", "b")
    for name, file in FILES.items():
        assert put(ring, name, content(100), file=file).reason == ""
    keeper = ring.add("k", [ring.nodes["a"].end.address])
    ring.add("c", [keeper.end.address])
    ring.add("d", [keeper.end.address])
    queue_job(keeper)
    for name, digit in zip(FILES, "cd", strict=True):
        removal = Entry(name=name, version=0, file=digit * 40, is_removal=True)
        assert Asker(ring).ask(keeper, f.NameFile(number=1, entry=removal, replaces=True)).reason == ""
    ring.run(70)
    assert [copies(ring, 1, file) for file in FILES.values()] == [[2], [2]]
    ring.crash(min(holders(ring, 0, FILES["y"]) - {"k"}), wipe=True)
    assert ring.run(20, lambda: [copies(ring, 1, file) for file in FILES.values()] == [[2], [2]])
    ring.leave(min(holders(ring, 0, FILES["y"]) - {"k"}))
    assert copies(ring, 1, FILES["y"]) == [2]
    keeper.engine.parts.store.drop_job(JOB)
    assert ring.run(120, lambda: [copies(ring, 1, file) for file in FILES.values()] == [[0], [0]])


def test_copies_on_other_leaving_peers_do_not_count_as_handed_over(
    ring: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b, _ = ring.start("a", "b", "c")
    assert put(ring, "x", content(100), replicas=3).reason == ""
    monkeypatch.setattr("p2p.files.copies.BlockCopies.send", lambda *_, **__: None)
    ring.add("d", [a.end.address])
    ring.add("e", [a.end.address])
    assert ring.run(5, ring.agreed)
    blocks = a.engine.parts.ring_files.blocks
    b.engine.parts.ring_files.drain(ring.now)
    ring.run(1)
    blocks.holdings.add(ring.nodes["d"].id, "a" * 40, 0)
    assert blocks.to_hand_over() == 1  # b, c and d hold it, but b is leaving
    blocks.holdings.add(ring.nodes["e"].id, "a" * 40, 0)
    assert blocks.to_hand_over() == 0
