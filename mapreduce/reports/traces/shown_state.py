"""The one word by which people see a job's state, in every command, page and metric.

A script's job is committed whatever the script's exit code, so that its output and files can be fetched.
People want to know that it has failed.
"""

from __future__ import annotations

__all__ = ["FAILURES", "SCRIPT_FAILED", "shown_state"]

SCRIPT_FAILED = "SCRIPT_FAILED"
FAILURES = ("FAILED", SCRIPT_FAILED)
_SHOWN_CONDITIONS = ("QUEUED", "QUORUM_LOST")


def shown_state(state: str, *, has_failed_script: bool, condition: str = "") -> str:
    """Return the word for a job with this `JobStatus`, and this `p2p.reasons.Condition`."""
    if state == "COMMITTED" and has_failed_script:
        return SCRIPT_FAILED
    return str(condition if condition in _SHOWN_CONDITIONS else state)
