"""A copy of the code as a later release may have it: more fields, a higher release, one more feature.

This module writes files.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from membership.features import LEVEL, RELEASE
from tools.compat.later_release import copy_with_fields, with_field

__all__ = ["LATER", "LATER_LEVEL", "environment", "make_later"]

LATER: Final = "0.99.0"
LATER_LEVEL: Final = LEVEL + 1
STORED: Final = ("JobPlan", "JobRecord", "Record")
MESSAGES: Final = {
    "Ping": "membership/swim/messages.py",
    "Promise": "membership/consensus/messages.py",
    "Claim": "mapreduce/protocol/messages.py",
    "Grant": "mapreduce/protocol/messages.py",
    "Submitted": "p2p/messages/jobs.py",
    "HoldsBlocks": "p2p/messages/files.py",
}


def make_later(directory: Path) -> None:
    """Write that copy into a new directory."""
    copy_with_fields(directory, *STORED)
    for name, module in MESSAGES.items():
        path = directory / module
        path.write_text(with_field(path.read_text("utf-8"), name), "utf-8")
    features = directory / "membership" / "features.py"
    source = features.read_text("utf-8")
    for before, after in (
        (f'RELEASE: Final = "{RELEASE}"', f'RELEASE: Final = "{LATER}"'),
        (f"LEVEL: Final = {LEVEL}\n", f"LEVEL: Final = {LATER_LEVEL}\n"),
    ):
        assert source.count(before) == 1, f"membership/features.py lacks {before!r}"
        source = source.replace(before, after)
    features.write_text(source, "utf-8")


def environment(directory: Path) -> tuple[tuple[str, str], ...]:
    """Return the variables by which a process runs the copy."""
    path = os.pathsep.join(filter(None, (str(directory), os.environ.get("PYTHONPATH", ""))))
    return (("PYTHONPATH", path), ("PYTHONSAFEPATH", "1"))  # or the current directory would come first
