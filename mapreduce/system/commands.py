"""Runs another program for what it prints.

Shell: starts a process.
"""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from typing import Any


def captured(command: Sequence[str], limit_s: float, **options: Any) -> subprocess.CompletedProcess[bytes]:
    """Run a command without input, whatever its exit code; raises `OSError` or `TimeoutExpired`."""
    options = {"stdin": subprocess.DEVNULL, "capture_output": True, "timeout": limit_s, **options}
    return subprocess.run(command, check=False, **options)
