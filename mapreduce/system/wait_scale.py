"""Shortens the pauses of failing calls for tests, in all processes of a job.

Shell: reads the environment.
"""

import os


def scaled(wait_s: float) -> float:
    """Return how long to wait instead."""
    return wait_s * float(os.environ.get("RINGREDUCE_WAIT_SCALE") or 1)
