"""The blocks of a put that has failed are freed at once."""

from __future__ import annotations

from p2p.messages import files as f
from p2p.storage.segments import FILE_STAGE
from tests.p2p.memory_swarm import Asker, MemorySwarm
from tests.p2p.ring_puts import content, copies, put

NAMED, FAILED = "a" * 40, "b" * 40


def test_an_abandoned_put_loses_even_its_late_blocks_but_a_named_file_stays(ring: MemorySwarm) -> None:
    a, b = ring.start("a", "b")
    assert put(ring, "x", content(100), file=NAMED).reason == ""
    store = b.engine.parts.store
    store.put(FAILED, FILE_STAGE, 0, 1, b"early")
    for file in (NAMED, FAILED):
        Asker(ring).ask(a, f.AbandonPut(number=1, file=file))
    assert ring.run(0.5, lambda: store.is_empty(FAILED))
    store.put(FAILED, FILE_STAGE, 1, 2, b"late")
    assert ring.run(6, lambda: store.is_empty(FAILED))
    assert copies(ring, 1, NAMED) == [2]
