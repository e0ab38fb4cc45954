"""Claims on names survive the process that granted them, in a file that stays small."""

from __future__ import annotations

from pathlib import Path

import pytest

from p2p.files import name_writing
from p2p.files.name_writing import ClaimFile


def test_a_claim_is_there_after_a_crash_and_a_torn_one_is_not(tmp_path: Path) -> None:
    path = tmp_path / "claims"
    ClaimFile(str(path)).note("a b/ü.txt", "p1", 3)
    with path.open("ab") as file:
        file.write(b"p2 4 to")
    assert ClaimFile(str(path)).load() == [("a b/ü.txt", "p1", 3)]
    later = ClaimFile(str(path))
    later.note("c", "p3", 1)
    assert later.load()[-1] == ("c", "p3", 1)


def test_many_claims_that_are_held_are_not_written_anew_with_each_further_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(name_writing, "LARGE_BYTES", 100)
    monkeypatch.setattr("os.fsync", lambda _: None)
    held, rewritten = [], 0
    claims = ClaimFile(str(tmp_path / "claims"))
    for number in range(200):
        if claims.is_large:
            claims.rewrite(held)
            rewritten += 1
        held.append((f"name-{number}", "put", 1))
        claims.note(*held[-1])
    assert 3 <= rewritten <= 8
    assert claims.load() == held
    claims.close()
