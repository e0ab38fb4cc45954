"""Random programs that join and loop, with all rules of the planner and with each switched off.

    python -m tools.checks.datasets.rules [--first SEED] [--count N] [--on inline|embedded|peers]

A program of `rule_programs` runs with all rules, without each one that has applied, and without all that
optimize. Each run must give the rows of plain Python. The runs must also agree in order and columns, unless
the inputs count as large and other optimizing rules have applied.

A long run also fails if a rule has hardly ever applied.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections import Counter, defaultdict
from contextlib import ExitStack
from typing import Any
from unittest import mock

import ringreduce as rr

from mapreduce.interfaces.datasets.planning import RULES, Plan, plan
from mapreduce.interfaces.datasets.rules import small_sides
from mapreduce.interfaces.datasets.running import reruns
from tools.checks.datasets.chains import ENGINES
from tools.checks.datasets.rule_programs import Program, checked, is_large

OPTIMIZING = frozenset(rule.name for rule in RULES if rule.optimizes)
# The fewest for which the rules that follow the slots apply.
PEERS = 3
# A rule must apply to one of so many programs.
RAREST = 200
# These need many slots or waiting calls, which other generated programs have.
TESTED_ELSEWHERE = frozenset({"wide-stages", "slot-widths", "shares"})


def _run(session: rr.Session, seed: int, without: frozenset[str]) -> tuple[Program, set[str]]:
    """Check a program; return it, and the rules that have applied."""
    applied: set[str] = set()

    def noted(*arguments: Any) -> Plan[Any]:
        planned = plan(*arguments)
        applied.update(planned.rules)
        applied.update("free-aggregates" for step in planned.job.steps.values() if step.may_shrink)
        return planned

    with ExitStack() as stack:
        stack.enter_context(mock.patch.object(session, "rules_off", without))
        stack.enter_context(mock.patch.object(reruns, "plan", noted))
        stack.enter_context(mock.patch.object(small_sides, "MIN_RATIO", 3))
        if is_large(seed):
            stack.enter_context(mock.patch("mapreduce.plan.BYTES_PER_JOINED_PIECE", 16))
        if session.options.get("inline"):  # plan as for a ring
            stack.enter_context(mock.patch.object(session, "slots_for_slices", return_value=PEERS))
            stack.enter_context(mock.patch.object(session.engine, "peers_for_ranges", return_value=PEERS))
        try:
            return checked(seed), applied
        except AssertionError as error:
            raise AssertionError(f"without {sorted(without)}\n  {error}") from error


def check(session: rr.Session, seed: int) -> set[str]:
    """Return the rules that apply to the program of a seed. Raise `AssertionError` if one shows."""
    program, applied = _run(session, seed, frozenset())
    runs = {"all rules": (program, applied)}
    runs |= {f"without {name}": _run(session, seed, frozenset({name})) for name in sorted(applied)}
    if all(rules & OPTIMIZING for _, rules in runs.values()):
        runs["optimize=False"] = _run(session, seed, OPTIMIZING)
    alike: dict[frozenset[str], dict[str, str]] = defaultdict(dict)
    for name, (run, rules) in runs.items():
        alike[OPTIMIZING & rules if is_large(seed) else frozenset()][name] = run.answer
    for answers in alike.values():
        lines = [*program.steps, *(f"{name}: {answer}" for name, answer in answers.items())]
        assert len(set(answers.values())) == 1, "\n  ".join(lines)
    return applied


def main() -> int:
    """Run many programs, and print those that are wrong."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--count", type=int, default=2000)
    parser.add_argument("--on", choices=ENGINES, default="inline")
    parser.add_argument("--seconds", type=float, default=float("inf"), help="begin no program after so long")
    given = parser.parse_args()
    ends_s = time.monotonic() + given.seconds
    applied = Counter({rule.name: 0 for rule in RULES if rule.name not in TESTED_ELSEWHERE})
    done = wrong = 0
    # Peers count their partitions themselves, so no input is large there.
    seeds = (seed for seed in range(given.first, sys.maxsize) if given.on != "peers" or not is_large(seed))
    with ExitStack() as stack:
        on = stack.enter_context(rr.LocalSwarm(PEERS, slots=1)) if given.on == "peers" else "local"
        options: dict[str, Any] = (
            {} if given.on == "peers" else {"history": False, "inline": given.on == "inline"}
        )
        session = stack.enter_context(rr.session(on, on_message=lambda _: None, **options))
        while done < given.count and time.monotonic() < ends_s:
            seed = next(seeds)
            try:
                applied.update(check(session, seed))
            except AssertionError as error:
                print(f"seed {seed}: {error}", flush=True)
                wrong += 1
            done += 1
    rare = [name for name, count in applied.items() if given.on == "inline" and count < done // RAREST]
    for name, count in applied.items():
        advice = "; give it a shape in rule_programs.py" if name in rare else ""
        print(f"{name:20} applied to {count:,}{advice}")
    print(f"{done:,} programs from seed {given.first}: {wrong} wrong")
    return int(bool(wrong or rare))


if __name__ == "__main__":
    sys.exit(main())
