"""Generated programs leave on a ring what they leave on one machine, or fail; see `tools.checks.shares`."""

from __future__ import annotations

import pytest

from tests.seeds import seeds
from tools.checks.shares.footprints import Unfit
from tools.checks.shares.generating import VICTIMS, generate
from tools.checks.shares.judging import Verdict, judge, shrink
from tools.checks.shares.layouts import layout_of
from tools.checks.shares.one_machine import Expected, expected
from tools.checks.shares.operations import Operation
from tools.checks.shares.planted import PLANTS
from tools.checks.shares.played_ring import played_ring
from tools.checks.shares.programs import Do, EndRun, Inspect, Program, Submit, Wait
from tools.checks.shares.real_ring import RealRing

WRITE = Operation("write", "in/a", text="<1>")


@pytest.fixture(autouse=True)
def own_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))


def played(program: Program, right: Expected, seed: int = 0) -> Verdict:
    with played_ring(seed) as ring:
        return judge(program, right, ring)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(65, found_bugs=[129, 70163, 70253, 80422, 81264]))
def test_a_ring_leaves_what_one_machine_leaves_or_fails(seed):
    verdict = played(*generate(seed, without=["together", "kept"]), seed)
    options = f"--without outside --without together --without kept --seeds {seed}:{seed + 1}"
    assert not verdict.is_wrong, f"python -m tools.checks.shares {options}"


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(35, fixed=200, found_bugs=[233]))
def test_that_holds_outside_the_project_with_locks_and_appends_and_in_damaged_kept_folders_too(seed):
    program, right = generate(seed)
    with played_ring(seed) as ring:
        verdict = judge(program, right, ring, layout_of(seed, program))
    assert not verdict.is_wrong, f"python -m tools.checks.shares --seeds {seed}:{seed + 1}"


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(9))
def test_a_real_pool_runs_programs_without_a_race_as_one_machine_does(shared_ring, seed):
    program, right = generate(seed, without=(*VICTIMS, "racing", "together", "kept"))
    assert judge(program, right, RealRing(shared_ring, seed), layout_of(seed, program)) == Verdict("equal")


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(3))
def test_a_real_pool_shares_a_file_by_appends_and_locks(shared_ring, seed):
    program, right = generate(seed, without=(*VICTIMS, "racing", "native", "header", "read", "kept"))
    assert judge(program, right, RealRing(shared_ring, seed)) == Verdict("equal")


@pytest.mark.slow
@pytest.mark.parametrize("plant", PLANTS)
def test_a_planted_mistake_is_found(plant):
    with PLANTS[plant]():
        assert any(played(*generate(seed), seed).is_wrong for seed in range(1000))


@pytest.mark.slow
def test_a_wrong_program_shrinks_to_its_cause():
    cause = [Do("script 1", WRITE), Submit("call 3", (Operation("delete", "in/a"),)), EndRun()]
    program = [cause[0], Submit("call 2", (Operation("mkdir", "out"),)), Wait("call 2"), *cause[1:]]
    with PLANTS["no-trash"]():
        verdict = played(program, expected(program))
        assert shrink(program, verdict, played) == (cause, Verdict("lost bytes", ("no file has <1>",)))


def test_one_machine_has_two_endings_only_if_a_race_allows_them():
    racing = [Submit("call", (WRITE,)), Do("script", WRITE._replace(text="<2>")), EndRun()]
    in_turn = [racing[0], Wait("call"), *racing[1:]]
    assert [one.files["in/a"][-5:] for one in expected(racing).endings] == ["'<2>'", "'<1>'"]
    assert [one.files["in/a"][-5:] for one in expected(in_turn).endings] == ["'<2>'"]


def test_appends_must_merge_unless_an_inspection_has_read_their_file():
    appends = [
        Submit(f"call {number}", (Operation("log", "in/a", text=f"<{number}>\n"),)) for number in (1, 2)
    ]
    assert expected([*appends, EndRun()]).must_succeed
    assert not expected([Inspect(), *appends, EndRun()]).must_succeed


def test_no_program_follows_a_link_out_of_its_project():
    with pytest.raises(Unfit):
        expected([Do("script", Operation("symlink", "in/a", "../../elsewhere"))])
