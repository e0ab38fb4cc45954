"""Peers may race in the cache of a `joblib.Memory`, as processes do on one machine."""

from __future__ import annotations

import pytest

from p2p.messages import shares as q
from tests.p2p.extensions.shares.client.laptop import A, B, deleted, file, task

FIRST, SECOND, THIRD = (letter * 32 for letter in "abc")


def fill(laptop):
    (laptop.out / "func_code.py").write_text("old source")
    for entry in (FIRST, SECOND, THIRD):
        (laptop.out / entry).mkdir()
        (laptop.out / entry / "output.pkl").write_text("old")


def cleared_but_for(kept, source="new source"):
    """What a peer sends that has cleared the cache, and then computed one entry."""
    changes = file("out/func_code.py", source, base="old source", uses_base=True)
    changes += file(f"out/{kept}/output.pkl", "new", base="old")
    for entry in sorted({FIRST, SECOND, THIRD} - {kept}):
        changes += [deleted(f"out/{entry}/output.pkl", "old"), deleted(f"out/{entry}", q.FOLDER)]
    return changes


def test_two_peers_that_clear_the_cache_of_an_edited_function_leave_just_their_new_entries(laptop):
    fill(laptop)
    laptop.harvest(A, task(0), cleared_but_for(FIRST))
    laptop.harvest(B, task(1), cleared_but_for(SECOND))
    assert not laptop.error
    assert {path.name for path in laptop.out.iterdir()} == {"func_code.py", FIRST, SECOND}
    assert [path.read_text() for path in laptop.out.glob("*/*")] == ["new", "new"]


def test_two_sources_of_one_cached_function_are_a_conflict(laptop):
    fill(laptop)
    laptop.harvest(A, task(0), cleared_but_for(FIRST))
    laptop.harvest(B, task(1), cleared_but_for(SECOND, source="another source"))
    assert "func_code.py" in laptop.error


@pytest.mark.parametrize("is_cache", [True, False])
def test_two_peers_may_write_one_entry_differently_only_in_a_cache(laptop, is_cache):
    (laptop.out / FIRST).mkdir()
    if is_cache:
        (laptop.out / "func_code.py").touch()
    laptop.harvest(A, task(0), file(f"out/{FIRST}/metadata.json", "took 1 s"))
    laptop.harvest(B, task(1), file(f"out/{FIRST}/metadata.json", "took 2 s"))
    assert ("metadata.json" in laptop.error) != is_cache
