"""What `Job.run` shows in a notebook while it runs: a bar, which goes when the job is done.

It is HTML that the notebook updates in place.  `rich` draws bars there with ipywidgets, which many notebooks
lack, and warns where they do.

Shell: reads the clock and writes to the notebook.
"""

from __future__ import annotations

import importlib
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from mapreduce.reports.report.progress import BAR_AFTER_S, Progress, line, shown_fraction


@contextmanager
def shown_in_notebook(
    on_progress: Callable[[Progress], object] | None,
) -> Iterator[Callable[[Progress], object]]:
    """Yield the caller's function for progress; without one, a function that draws a bar in a notebook."""
    ipython = sys.modules.get("IPython")
    shell = ipython.get_ipython() if ipython is not None and on_progress is None else None
    if shell is None or type(shell).__name__ == "TerminalInteractiveShell":
        yield on_progress or (lambda _: None)
        return
    from html import escape

    display = importlib.import_module("IPython.display").display
    started_s = time.monotonic()
    shown = None

    def update(progress: Progress) -> None:
        nonlocal shown
        if (elapsed_s := time.monotonic() - started_s) < BAR_AFTER_S:
            return
        text = line(progress, elapsed_s)
        bar = f'<progress value="{shown_fraction(progress):.3f}"></progress> {escape(text)}'
        if shown is None:
            shown = display({"text/plain": text, "text/html": bar}, raw=True, display_id=True)
        else:
            shown.update({"text/plain": text, "text/html": bar}, raw=True)

    try:
        yield update
    finally:
        if shown is not None:
            shown.update({"text/plain": "", "text/html": ""}, raw=True)
