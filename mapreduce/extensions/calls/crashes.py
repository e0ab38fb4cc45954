"""The error of a call whose process has died.

Shell: imports the standard executor.
"""

from __future__ import annotations

from concurrent.futures.process import BrokenProcessPool

from mapreduce import errors


class TaskFailed(errors.TaskFailed, BrokenProcessPool):
    """The error of a crashed call. The pool stays usable.

    It is a `BrokenProcessPool` too, because scripts written for the standard executor catch that.
    """
