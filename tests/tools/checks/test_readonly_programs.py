"""Generated programs read on a ring what they read on one machine; see `tools.checks.readonly`."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from p2p.extensions.shares.peer.readonly.attaching import DEVICE
from tools.checks.readonly.generating import generate, groups_of
from tools.checks.readonly.judging import EQUAL, Verdict, judge
from tools.checks.readonly.programs import Change, Program, Setting, Submit
from tools.checks.readonly.ring import Ring
from tools.checks.readonly.scripts import OneMachine

needs_fuse = pytest.mark.skipif(not os.access(DEVICE, os.R_OK | os.W_OK), reason=f"this user has no {DEVICE}")


def test_a_seed_has_the_same_steps_in_any_range() -> None:
    assert groups_of(range(18, 41)) == [range(18, 20), range(20, 40), range(40, 41)]
    first, second = generate(range(18, 19)), generate(range(19, 20))
    assert generate(range(18, 20)) == Program(first.setting, first.steps + second.steps)


@pytest.mark.parametrize(("is_racing", "right"), [(False, {"True"}), (True, {"True", "False"})])
def test_a_call_may_see_only_the_changes_that_do_not_wait_for_it(
    tmp_path: Path, is_racing: bool, right: set[str]
) -> None:
    steps = Submit("call", (("exists", "0.bin"),)), Change("remove", "0.bin", is_racing=is_racing)
    script = OneMachine(Program(Setting("alone"), steps), tmp_path)
    script.run(tmp_path)
    assert script.outcomes == {"call": [right]}


@pytest.fixture(scope="module")
def ring(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ring]:
    with closing(Ring(tmp_path_factory.mktemp("ring"))) as ring:
        yield ring


def on_mounts(verdict: Verdict) -> Verdict:
    if verdict.kind == EQUAL and not verdict.events["calls on mounts"]:
        pytest.skip("this host cannot mount")
    return verdict


@needs_fuse
@pytest.mark.slow
@pytest.mark.parametrize(
    ("seeds", "event"),
    [(range(6, 8), "killed peers"), (range(41, 43), "refused writes"), (range(112, 114), "killed servers")],
)
def test_calls_see_what_they_see_on_one_machine(ring: Ring, seeds: range, event: str) -> None:
    verdict = on_mounts(judge(generate(seeds), ring))
    assert (verdict.kind, verdict.details) == (EQUAL, [])
    assert verdict.events[event]


@needs_fuse
@pytest.mark.slow
def test_a_planted_mistake_is_found(tmp_path: Path) -> None:
    with closing(Ring(tmp_path, "no-stale")) as ring:
        assert on_mounts(judge(generate(range(3)), ring)).kind != EQUAL
