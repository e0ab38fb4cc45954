"""A job's pickle whose large values are stored in side files. It cannot be opened before these arrive.

It is the pickle of a function from the side files' paths to the job, with a mark behind its end. Only direct
calls have such jobs (`mapreduce.extensions.calls.large_globals`).

Shell: makes pickles that read files when they are opened.
"""

from __future__ import annotations

import pickle
from collections.abc import Callable, Mapping
from dataclasses import replace
from operator import call

from mapreduce.packing.user_code.code import Code
from mapreduce.packing.user_code.inherited.preamble import without_setup
from mapreduce.packing.user_code.pickles import Deferred

_MARK = b"\x00+"  # every pickle ends with a full stop


def pickle_of(open_job: Callable[[Mapping[str, str]], object]) -> bytes:
    """Return the incomplete pickle of the job that a function makes from {side file: local path}."""
    return pickle.dumps(open_job, protocol=5) + _MARK


def is_incomplete(code: Code) -> bool:
    """Whether it must be `completed` before it is unpacked."""
    return code.job.endswith(_MARK)


def completed(code: Code, side_files: Mapping[str, str]) -> Code:
    """Return code that any process of this machine can unpack while the files exist."""
    pickled = without_setup(code.job)
    job = Deferred(call, Deferred(pickle.loads, pickled), dict(side_files))
    return replace(code, job=code.job.removesuffix(pickled) + pickle.dumps(job, protocol=5))
