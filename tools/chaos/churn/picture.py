"""Draws progress against the losses, each engine in its colour."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from matplotlib.figure import Figure

from tools.chaos.churn.runs import OURS, Run
from tools.chaos.churn.schedule import CALM, WIPED

COLOURS = {OURS: "#0b57d0", "dask": "#e08a00", "ray": "#1a9169", "spark": "#c0392b"}
FATES = {"killed": "is killed", "silent": "falls silent", "random": "is lost at random"}


def draw(runs: Sequence[Run], path: Path, caption: str) -> None:
    """Draw a panel for each way, and another where rivals' coordinators are spared; ours never is.

    Each line is the median run of its kind.
    """
    hurt = [run for run in runs if run.way != CALM]
    panels = sorted({(run.way, run.is_spared) for run in hurt})
    # Our runs appear in every panel of their way, and need none for themselves.
    rivalled = {(run.way, run.is_spared) for run in hurt if run.engine != OURS}
    panels = [one for one in panels if one in rivalled or (one[0], True) not in rivalled]
    figure = Figure(figsize=(max(7, 3.7 * len(panels)), 4), layout="constrained")
    (row,) = figure.subplots(1, len(panels), sharex=True, sharey=True, squeeze=False)
    end_s = 1.08 * max(run.took_s for run in [run for run in hurt if not run.wrong] or hurt)
    for axes, (way, is_spared) in zip(row, panels, strict=True):
        shown = [run for run in hurt if run.way == way and (run.engine == OURS or run.is_spared == is_spared)]
        for engine in COLOURS:
            if alike := sorted((run for run in shown if run.engine == engine), key=lambda run: run.took_s):
                _draw_run(axes, alike[len(alike) // 2], end_s)
        axes.set_title(_title(way, shown[0].schedule.every_s, is_spared=is_spared), fontsize=10)
        axes.set(xlabel="seconds", xlim=(0, end_s))
        axes.spines[["top", "right"]].set_visible(False)
        axes.legend(loc="best", frameon=False, fontsize=9)
    row[0].set(ylabel="finished tasks", ylim=(0, 1.05 * hurt[0].schedule.tasks))
    figure.suptitle(f"{hurt[0].schedule.peers} nodes; an empty one replaces each that is lost (×)")
    if caption:
        figure.supxlabel(caption, fontsize=8.5, color="dimgray")
    figure.savefig(path, dpi=100)


def _title(way: str, every_s: float, *, is_spared: bool) -> str:
    if way == WIPED:
        return "All are killed at once, with their disks;\nthe client submits the job again"
    spared = "the rivals' coordinator" if is_spared else "no node"
    return f"Every {every_s:g} s one {FATES[way]};\n{spared} is spared"


def _draw_run(axes: Any, run: Run, end_s: float) -> None:
    points = [(0.0, 0), *run.progress]
    points.append((end_s if run.wrong else run.took_s, points[-1][1]))
    name = run.engine if run.engine == OURS else run.engine.capitalize()
    label = f"{name}: {'no answer' if run.wrong else f'{run.took_s:.0f} s'}"
    style = {"color": COLOURS[run.engine], "zorder": 3 if run.engine == OURS else 2}
    width = 2.2 if run.engine == OURS else 1.3
    axes.step(*zip(*points, strict=True), where="post", label=label, linewidth=width, **style)
    for loss in run.losses[: 1 if _lost_coordinator(run) else None]:
        reached = [done for at_s, done in points if at_s <= loss.at_s][-1]
        axes.plot(loss.at_s, reached, "x", markersize=6, **style)
    if not run.wrong:
        axes.plot(*points[-1], "o", **style)


def _lost_coordinator(run: Run) -> bool:
    """Whether a rival lost its coordinator first; later losses then say nothing."""
    return run.engine != OURS and any(loss.was_leader for loss in run.losses[:1])
