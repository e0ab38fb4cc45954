"""Runs and their answers: how they are compared, kept as lines of JSON, and shown.

This module reads and writes files.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from statistics import geometric_mean, median
from typing import Any, NamedTuple
from zlib import crc32

# A checksum of all but the floats, and a weighted sum of these: engines add them in different orders.
Answer = tuple[int, float]
OURS = ("embedded", "ring")
BEFORE = {f"{side}_before": side for side in OURS}  # the same sides, run by another checkout
FIGURES = {"cpu_s": "CPU s", "wall_s": "wall s", "largest_mb": "largest process, MB"}
_NAMES_AND_ESCAPES = re.compile(rb'"[a-z()]+":|\\')
_CELL = re.compile(rb"[\w./-]+")


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """One run of a job. `build` names the commit and memory limit of our sides, and is empty for others.

    A run that was stopped at the time limit has no `answer`. With 0 `slots`, each side had its default.
    """

    job: str
    side: str
    scale: float
    build: str
    cpu_s: float
    wall_s: float
    largest_process_bytes: int
    answer: Answer | None
    slots: int = 0


class Cell(NamedTuple):
    """The median times of one job on one side, and its largest process in any round."""

    cpu_s: float
    wall_s: float
    largest_mb: float
    is_finished: bool

    def shown(self, figure: float) -> str:
        """Return one of its figures, as a lower bound if a run was stopped."""
        return f"{figure:.1f}" if self.is_finished else f"> {int(figure)}"


def answer_of_parts(folder: Path, *, is_ordered: bool) -> Answer:
    """Return the answer in an output, whose lines may be JSON, tuples or separated by tabs."""
    checksum = 0
    for part in sorted(folder.rglob("[!._]*")):
        if part.is_file():
            with part.open("rb") as lines:
                for line in lines:
                    cells = b" ".join(_CELL.findall(_NAMES_AND_ESCAPES.sub(b"", line)))
                    checksum = crc32(cells, checksum) if is_ordered else checksum + crc32(cells)
    return checksum, 0.0


def answer_of_rows(rows: Iterable[Sequence[Any]]) -> Answer:
    """Return the answer in rows of any order."""
    checksum = 0
    weighted = []
    for row in rows:
        weight = crc32(repr([cell for cell in row if type(cell) is not float]).encode())
        checksum += weight
        weighted += [weight * place * cell for place, cell in enumerate(row, 1) if type(cell) is float]
    return checksum, math.fsum(weighted)


def is_same_answer(one: Answer, other: Answer) -> bool:
    """Return whether two answers differ at most in the last digits of their floats."""
    return one[0] == other[0] and math.isclose(one[1], other[1], rel_tol=1e-11)


def differences(runs: Iterable[Run]) -> list[str]:
    """Name the runs whose answer is not that of their job's first run."""
    firsts: dict[str, tuple[str, Answer]] = {}
    found = []
    for run in runs:
        if run.answer is None:
            continue
        side, first = firsts.setdefault(run.job, (run.side, run.answer))
        if not is_same_answer(run.answer, first):
            found.append(f"{run.job}: the answers of {side} and {run.side} differ")
    return found


def load(path: Path) -> list[Run]:
    """Return the runs in a file, which need not exist."""
    rows = map(json.loads, path.read_text().splitlines() if path.exists() else ())
    return [Run(**row | {"answer": row["answer"] and tuple(row["answer"])}) for row in rows]


def save(run: Run, path: Path) -> None:
    """Append a run to a file."""
    with path.open("a") as file:
        file.write(json.dumps(asdict(run)) + "\n")


def medians(runs: Sequence[Run]) -> dict[tuple[str, str], Cell]:
    """Return the figures by job and side."""
    cells = {}
    for key in dict.fromkeys((run.job, run.side) for run in runs):
        rounds = [run for run in runs if (run.job, run.side) == key]
        cells[key] = Cell(
            cpu_s=median(run.cpu_s for run in rounds),
            wall_s=median(run.wall_s for run in rounds),
            largest_mb=max(run.largest_process_bytes for run in rounds) / 1e6,
            is_finished=all(run.answer for run in rounds),
        )
    return cells


def table(runs: Sequence[Run], jobs: Sequence[str], sides: Sequence[str], figure: str = "cpu_s") -> str:
    """Return one of `FIGURES` as Markdown, with our ratios to Spark and to the other checkout."""
    cells = medians(runs)
    texts = {key: cell.shown(getattr(cell, figure)) for key, cell in cells.items()}
    known = {key: getattr(cell, figure) for key, cell in cells.items() if cell.is_finished}
    pairs = [*((side, "spark") for side in OURS), *((side, before) for before, side in BEFORE.items())]
    ratios = {
        f"{side} / {other}": {
            job: known[job, side] / known[job, other]
            for job in jobs
            if (job, side) in known and known.get((job, other))
        }
        for side, other in pairs
        if side in sides and other in sides
    }
    rows = [[FIGURES[figure], *sides, *ratios]]
    for job in jobs:
        figures = [texts.get((job, side), "-") for side in sides]
        rows.append([job, *figures, *(_shown(column.get(job)) for column in ratios.values())])
    averaged = {"geometric mean": jobs}
    if "sort" in jobs:
        averaged["geometric mean, without the sort"] = [job for job in jobs if job != "sort"]
    if ratios:
        for title, some in averaged.items():
            columns = ([column.get(job, 0) for job in some] for column in ratios.values())
            means = [_shown(geometric_mean(column) if column and all(column) else None) for column in columns]
            rows.append([title, *[""] * len(sides), *means])
    head, *body = (f"| {' | '.join(row)} |" for row in rows)
    return "\n".join([head, "|---|" + "--:|" * (len(rows[0]) - 1), *body])


def _shown(figure: float | None) -> str:
    return "-" if figure is None else f"{figure:.2f}"
