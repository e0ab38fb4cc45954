"""``python -m tools.simulation peers``: runs seeds, tells of those that fail, and counts the faults."""

from __future__ import annotations

import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context
from statistics import fmean, median

from tools.simulation.peers.kinds import Fault
from tools.simulation.peers.planted import PLANTS, Plant
from tools.simulation.peers.seeds import Outcome, run_seed

ENOUGH_SEEDS = 100
INTERRUPTED = 130
SAID_EVERY_S = 5.0


def run(
    seeds: Sequence[int], *, processes: int, with_history: bool, plant: str | None = None, story: str = ""
) -> int:
    """Run seeds and report.

    Args:
        seeds: which.
        processes: how many run at a time.
        with_history: print all that happened in those that fail; of a single seed always.
        plant: a mistake in `planted.PLANTS` to run with.
        story: the story of all seeds; default: each has its own.

    Returns:
        The exit code: 0, or 1 if a seed broke a promise or a fault never happened.
    """
    outcomes: list[Outcome] = []
    command = "python -m tools.simulation peers" + (f" --plant {plant}" if plant is not None else "")
    command += f" --story {story}" if story else ""
    began = said_at = time.perf_counter()
    try:
        for outcome in _outcomes(seeds, processes, plant, story):
            outcomes.append(outcome)
            if with_history and (outcome.violation or len(seeds) == 1):
                print(*outcome.history, sep="\n")
            if outcome.violation:
                print(f"seed {outcome.seed} ({outcome.title}): {outcome.violation}")
                print(f"    replay: {command} --seeds {outcome.seed} --trace", flush=True)
            if time.perf_counter() - said_at > SAID_EVERY_S:
                said_at = time.perf_counter()
                print(f"{len(outcomes)} of {len(seeds)} seeds", file=sys.stderr)
    except KeyboardInterrupt:
        print("interrupted; what was run so far:", file=sys.stderr)
    _report(outcomes, time.perf_counter() - began)
    if len(outcomes) < len(seeds):
        return INTERRUPTED
    idle = never_happened(outcomes) if len(outcomes) >= ENOUGH_SEEDS and not story else []
    if idle:
        print(f"faults that never happened: {', '.join(idle)}")
    return 1 if idle or any(outcome.violation for outcome in outcomes) else 0


def find_plants(seeds: Sequence[int]) -> int:
    """Print, for each planted mistake, the first seed that fails with it and passes without it.

    Returns:
        The exit code: 0, or 1 if no seed notices one of them.
    """
    missed = 0
    for plant in PLANTS.values():
        found = first_noticing(plant, seeds)
        missed += found is None
        verdict = "NOT NOTICED" if found is None else f"seed {found.seed} ({found.story}): {found.violation}"
        print(f"{plant.name}: {verdict}", flush=True)
    return 1 if missed else 0


def first_noticing(plant: Plant, seeds: Sequence[int]) -> Outcome | None:
    """Return the outcome of the first seed of a mistake's story that fails with it, and passes without."""
    outcomes = (run_seed(seed, story=plant.story, patch=plant.patch) for seed in seeds)
    failed = (one for one in outcomes if one.violation)
    return next((one for one in failed if not run_seed(one.seed, story=one.story).violation), None)


def never_happened(outcomes: Sequence[Outcome]) -> list[Fault]:
    """Return the faults that no seed has really seen."""
    fired: Counter[Fault] = Counter()
    for outcome in outcomes:
        fired += outcome.fired
    return [fault for fault in Fault if not fired[fault]]


def _outcomes(seeds: Sequence[int], processes: int, plant: str | None, story: str) -> Iterator[Outcome]:
    run_one = partial(_run_with, plant, story)
    if processes == 1:
        yield from map(run_one, seeds)
        return
    with ProcessPoolExecutor(processes, mp_context=get_context("spawn")) as pool:
        yield from pool.map(run_one, seeds, chunksize=max(1, min(20, len(seeds) // processes)))


def _run_with(plant: str | None, story: str, seed: int) -> Outcome:
    if plant is None:
        return run_seed(seed, story=story)
    return run_seed(seed, story=story, patch=PLANTS[plant].patch)


def _report(outcomes: Sequence[Outcome], elapsed_s: float) -> None:
    fired: Counter[Fault] = Counter()
    enabled: Counter[Fault] = Counter()
    for outcome in outcomes:
        fired += outcome.fired
        enabled.update(outcome.enabled)
    cpu_s = sum(outcome.cpu_s for outcome in outcomes)
    print(f"{'fault':<30} {'seeds with it':>13} {'really happened':>16}")
    for fault in Fault:
        print(f"{fault:<30} {enabled[fault]:>13,} {fired[fault]:>16,}")
    print(f"{'story':<30} {'seeds':>13} {'CPU a seed':>16}")
    for story in sorted({outcome.story for outcome in outcomes}):
        costs_s = [outcome.cpu_s for outcome in outcomes if outcome.story == story]
        print(f"{story:<30} {len(costs_s):>13,} {fmean(costs_s):>14.2f} s")
    _report_timings([timing for outcome in outcomes for timing in outcome.timings])
    count = max(1, len(outcomes))
    print(
        f"{len(outcomes):,} seeds in {elapsed_s:.0f} s, {cpu_s / count:.2f} s of CPU a seed, "
        f"{sum(outcome.virtual_s for outcome in outcomes) / count:.0f} virtual seconds a seed"
    )
    print(
        f"{sum(bool(outcome.violation) for outcome in outcomes)} of {len(outcomes):,} seeds broke a promise"
    )


def _report_timings(timings: Sequence[tuple[str, float]]) -> None:
    if timings:
        print(f"{'virtual seconds after the loss of a':<36} {'times':>7} {'median':>7} {'worst':>8}")
    for what in sorted({what for what, _ in timings}):
        seconds = [one for name, one in timings if name == what]
        print(f"{what:<36} {len(seconds):>7,} {median(seconds):>7.2f} {max(seconds):>8.2f}")
