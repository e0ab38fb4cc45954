"""Tries one bug on tests that enter the changed function, or on seeds of the simulator."""

from __future__ import annotations

import re
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace

from tools.checks.mutation.bugs import Bug
from tools.checks.mutation.nearness import Test
from tools.checks.mutation.resident import CannotTest
from tools.checks.mutation.trees import Tree

_START_S = 15.0  # of CPU: what Python, pytest and imports may take
_SLOWER = 4  # a test that a bug makes so many times slower hangs
_REGISTERS = re.compile(r"membership/consensus/")
_LOCKS = re.compile(r"mapreduce/\w+/lock")
_SEED = re.compile(r"^seed (\d+)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Budget:
    """How long to look, for one bug.

    Args:
        tests_s: seconds of CPU for the tests of one round.
        seeds: how many seeds of each world of the simulator that runs the changed module.
    """

    tests_s: float = 30.0
    seeds: int = 20


@dataclass(frozen=True, slots=True)
class Verdict:
    """What came out: `by` is the test or the seed that noticed the bug, "" if none did."""

    bug: Bug
    by: str = ""
    hung: bool = False
    tests: int = 0
    seeds: int = 0
    wall_s: float = 0.0


def try_tests(verdict: Verdict, tree: Tree, tests: Sequence[Test]) -> Verdict:
    """Look for a test that fails with the bug and passes without it."""
    began = time.monotonic()
    by, hung = _run_tests(verdict.bug, tree, tests)
    wall_s = verdict.wall_s + time.monotonic() - began
    return replace(verdict, by=by, hung=hung, tests=verdict.tests + len(tests), wall_s=wall_s)


def try_seeds(verdict: Verdict, tree: Tree, seeds: int) -> Verdict:
    """Look for a seed that fails with the bug and passes without it, in the worlds that run the module."""
    began = time.monotonic()
    by, hung, tried = "", False, 0
    for world in _worlds(verdict.bug) if seeds else ():
        if not by:
            tried += seeds
            by, hung = _run_seeds(verdict.bug, tree, world, seeds)
    wall_s = verdict.wall_s + time.monotonic() - began
    return replace(verdict, by=by, hung=hung, seeds=tried, wall_s=wall_s)


def within(cpu_s: float, tests: Sequence[Test]) -> list[Test]:
    """Return the first tests, as many as fit into so many seconds."""
    chosen = []
    for test in tests:
        cpu_s -= test.cpu_s
        if cpu_s < 0:
            break
        chosen.append(test)
    return chosen


def _run_tests(bug: Bug, tree: Tree, tests: Sequence[Test]) -> tuple[str, bool]:
    left = list(tests)
    while left:
        limit_s = _START_S + _SLOWER * sum(test.cpu_s for test in left)
        try:
            outcome = tree.first_failure([test.id for test in left], limit_s, bug)
        except CannotTest:
            return "an error before any test", False
        if not outcome.test or not tree.first_failure([outcome.test], limit_s).test:
            return outcome.test, outcome.hung
        left = [test for test in left if test.id != outcome.test]  # it fails anyway, here at least
    return "", False


def _worlds(bug: Bug) -> list[str]:
    paths = [change.path for change in bug.changes]
    worlds = ["peers"]
    if any(_LOCKS.match(path) for path in paths):
        worlds.insert(0, "locks")
    if any(_REGISTERS.match(path) for path in paths):
        worlds.insert(0, "register")
    return worlds


def _run_seeds(bug: Bug, tree: Tree, world: str, seeds: int) -> tuple[str, bool]:
    limit_s = _START_S + 10.0 * seeds
    command = ["-m", "tools.simulation", world, "--seeds"]
    with tree.bug(bug):
        ended = tree.run([*command, f"0:{seeds}"], limit_s)
    if ended.code == 0:
        return "", False
    if ended.code is None:
        return f"{world}, seeds 0:{seeds}", True
    seed = _SEED.search(ended.output)
    if seed is None:
        return f"{world}: {ended.output.strip().splitlines()[-1]}" if ended.output.strip() else world, False
    if tree.run([*command, f"{seed[1]}:{int(seed[1]) + 1}"], limit_s).code:
        return "", False  # the seed fails without the bug, too
    return f"{world}, seed {seed[1]}", False
