"""Which settings are secrets, so that no process gets them that runs user code.

A task may print its whole environment, and whoever may read a job's log reads that.  A new secret setting
belongs into this list; a test compares it with the options of all commands.
"""

from __future__ import annotations

TYPE_CHECKING = False  # the first child starts before `typing` is imported
if TYPE_CHECKING:
    from collections.abc import Mapping
    from typing import Final


SECRET_VARIABLES: Final = frozenset(
    {"RINGREDUCE_TOKEN", "RINGREDUCE_ACCESS_TOKEN_FILE", "RINGREDUCE_METRICS_TOKEN_FILE"}
)


def without_secrets(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that a process which runs user code may have."""
    return {name: value for name, value in environment.items() if name not in SECRET_VARIABLES}
