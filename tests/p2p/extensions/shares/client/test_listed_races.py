"""Small races end as on one machine, or fail. The release check runs all of `tools.checks.shares.races`."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tools.checks.shares.directing import verdicts_of
from tools.checks.shares.planted import RARE_PLANTS
from tools.checks.shares.races import (
    BOTH_DELETE,
    BUILT_UPON,
    FOLDER_STAYS,
    SAME_MOMENT,
    Race,
    listed_races,
    named_in_manual,
)

RACES = {str(race): race for race in listed_races()}
FINDERS = {  # as for `--only`
    "links-miss-writes": "^hardlink out/file to out/new . a call: write out/file.* step rival update result",
    "undo-takes-folder": "^write out/new/x '<1>' . the script: write out/new/y.* step rival update death",
    "kept-out-forgotten": "^write out/new '<1>'; delete.* write out/new/x.* step rival update step result",
    "chmod-hides-deletion": "^delete out/link . the script: chmod out/twin.* step rival update result",
    "echo-is-applied": "^write out/new/x '<1>'; delete out/new .* inside",
}


@pytest.fixture(autouse=True)
def own_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))


def goes_wrong(race: Race) -> bool:
    return any(verdict.is_wrong and not named_in_manual(race, verdict) for verdict in verdicts_of(race))


@pytest.mark.slow
@pytest.mark.parametrize("text", [text for text in RACES if "inside" not in text][::251])
def test_a_race_ends_as_on_one_machine_or_fails(text):
    assert not goes_wrong(RACES[text]), f"python -m tools.checks.shares races --only {re.escape(text)!r}"


@pytest.mark.slow
@pytest.mark.parametrize("plant", RARE_PLANTS)
def test_the_list_finds_a_planted_mistake(plant):
    (race,) = (race for text, race in RACES.items() if re.search(FINDERS[plant], text))
    assert not goes_wrong(race)
    with RARE_PLANTS[plant]():
        assert goes_wrong(race)


@pytest.mark.parametrize("words", [BOTH_DELETE, BUILT_UPON, FOLDER_STAYS, SAME_MOMENT])
def test_the_manual_names_the_races_that_the_list_excuses(words):
    page = (
        "reference/share-rules.md" if words == BUILT_UPON else "pools/pool-limits.md"
    )  # only that race fails aloud
    assert words in (Path(__file__).parents[5] / "docs" / page).read_text()
