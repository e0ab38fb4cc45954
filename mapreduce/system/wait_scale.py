"""Shortens the pauses of failing calls for tests, in all processes of a job.

Shell: reads the environment.
"""

import os

__all__ = ["WAIT_SCALE"]

WAIT_SCALE = float(os.environ.get("RINGREDUCE_WAIT_SCALE") or 1)
