"""A peer doubts only those misses that the submitter may not share."""

from __future__ import annotations

from pathlib import Path

import pytest

from mapreduce.tasks.noticing import notices as kinds
from mapreduce.tasks.noticing import possible_lacks as module
from mapreduce.tasks.noticing.listings import ALL, listing_mark
from mapreduce.tasks.noticing.notices import Notice
from mapreduce.tasks.noticing.possible_lacks import known_names, possible_lacks


def test_only_a_miss_of_what_the_submitter_may_have_is_a_possible_lack(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MODEL", "large")
    monkeypatch.setenv("RINGREDUCE_EXCLUDE", "scratch")
    for name in ("data", "scratch", ".git"):
        Path(name).mkdir()
    paths = ("./data/stop.txt", f"{Path.cwd()}/data", "../input")
    lacks = [Notice(kinds.VARIABLE, "MODEL"), Notice(kinds.PROGRAM, "sort")]
    lacks += [Notice(kinds.READ, path, "@1") for path in paths]
    lacks += [Notice(kinds.GLOBBED, ".", f"{listing_mark('data', ALL)}@a")]
    others = [Notice(kinds.VARIABLE, "SET_NOWHERE"), Notice(kinds.VARIABLE, "MODEL", "1f")]
    others += [Notice(kinds.READ, "data", "2:3@1"), Notice(kinds.PROGRAM, "pigz", kinds.SOUGHT)]
    others += [Notice(kinds.READ, path, "@1") for path in ("options.ini", "/opt/a", "scratch/a", ".git")]
    others += [Notice(kinds.GLOBBED, ".", f"{listing_mark('.', ALL)}@a")]
    lines = [notice.line() for notice in (*lacks, *others)]
    assert possible_lacks(lines, known_names()) == [notice.subject for notice in lacks]
    monkeypatch.setattr(module, "MAX_ENTRIES", 2)
    assert {*paths, "options.ini"} <= set(possible_lacks(lines, known_names()))
