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
from typing import Any

from mapreduce.report.progress import BAR_AFTER_S, Progress, line

__all__ = ["NotebookProgress", "notebook_progress", "shown_in_notebook"]


class NotebookProgress:
    """A job's progress in the output of a cell.

    Args:
        display: IPython's function of this name.
    """

    def __init__(self, display: Any) -> None:
        self._display = display
        self._started_s = time.monotonic()
        self._shown: Any = None

    def update(self, progress: Progress) -> None:
        """Show how far the job is, unless it has just begun."""
        elapsed_s = time.monotonic() - self._started_s
        if elapsed_s < BAR_AFTER_S:
            return
        from html import escape

        text = line(progress, elapsed_s)
        bar = f'<progress value="{progress.fraction:.3f}"></progress> {escape(text)}'
        self._show({"text/plain": text, "text/html": bar})

    def close(self) -> None:
        """Take the bar away."""
        if self._shown is not None:
            self._show({"text/plain": "", "text/html": ""})

    def _show(self, data: dict[str, str]) -> None:
        if self._shown is None:
            self._shown = self._display(data, raw=True, display_id=True)
        else:
            self._shown.update(data, raw=True)


def notebook_progress() -> NotebookProgress | None:
    """Return what shows progress in this notebook, None where this process is none."""
    ipython = sys.modules.get("IPython")
    shell = ipython.get_ipython() if ipython is not None else None
    if shell is None or type(shell).__name__ == "TerminalInteractiveShell":
        return None
    return NotebookProgress(importlib.import_module("IPython.display").display)


@contextmanager
def shown_in_notebook(
    on_progress: Callable[[Progress], object] | None,
) -> Iterator[Callable[[Progress], object]]:
    """Yield the caller's function for progress; without one, a function that draws a bar in a notebook."""
    bar = notebook_progress() if on_progress is None else None
    if bar is None:
        yield on_progress or (lambda _: None)
        return
    try:
        yield bar.update
    finally:
        bar.close()
