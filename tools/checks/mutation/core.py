"""Finds the safety core: the modules that `tools.simulation mutants` looks at unless it is given others.

A module belongs to it if its docstring, or the comment that opens a section, has a *safety argument*: a
heading or paragraph that begins with "Safety" or "Why", such as "Why it is safe". An argument in an
`__init__.py` covers the modules beside it.
"""

from __future__ import annotations

import ast
import re
from pathlib import Path

from tools.checks.mutation.bugs import BugError
from tools.checks.mutation.reach import PACKAGES
from tools.checks.mutation.rules import slips

# "Why not" and "Why these values" explain a choice, and promise nothing.
_ARGUMENT = re.compile(r"\n\n\*?(Safety\b|Why (?!not |these values))")

# These have no argument of their own, but the arguments of other modules rely on them.
SUPPORTING = (
    "mapreduce/engines/ring/leader/broadcasts.py",
    "mapreduce/engines/ring/leader/current_stage.py",
    "mapreduce/engines/ring/leader/grants.py",
    "mapreduce/engines/ring/leader/leader.py",
    "mapreduce/engines/ring/leader/lock_manager.py",
    "mapreduce/engines/ring/leader/stage_run.py",
    "mapreduce/engines/ring/leader/suitability.py",
    "mapreduce/engines/ring/leader/worker_messages.py",
    "mapreduce/engines/ring/replicas/output_tracker.py",
    "mapreduce/engines/ring/replicas/placement.py",
    "mapreduce/engines/ring/worker/copy_orders.py",
    "mapreduce/engines/ring/worker/held.py",
    "mapreduce/engines/ring/worker/job_attempts.py",
    "mapreduce/engines/ring/worker/lock_claims.py",
    "mapreduce/engines/ring/worker/output_pushes.py",
    "mapreduce/engines/ring/worker/worker_job.py",
    "membership/consensus/acceptor.py",
    "membership/consensus/election.py",
    "membership/consensus/locks.py",
    "membership/consensus/proposer.py",
    "membership/consensus/registers.py",
    "membership/consensus/roll_call.py",
    "membership/consensus/tally.py",
    "p2p/core/registers.py",
    "p2p/files/absences.py",
    "p2p/files/block_repair.py",
    "p2p/files/naming.py",
    "p2p/jobs/groups.py",
    "p2p/jobs/locks.py",
    "p2p/jobs/results/check_orders.py",
    "p2p/jobs/results/check_schedule.py",
    "p2p/jobs/results/lifetimes.py",
    "p2p/jobs/results/result_checks.py",
    "p2p/jobs/results/result_peers.py",
    "p2p/storage/votes.py",
    "p2p/transfers/inbound.py",
)


def argued_modules(root: Path) -> set[str]:
    """Return the modules that a safety argument covers, as paths below the project's directory."""
    found: set[Path] = set()
    for package in PACKAGES:
        for path in (root / package).rglob("*.py"):
            if _has_argument(path.read_text(encoding="utf-8")):
                found.update(path.parent.glob("*.py") if path.name == "__init__.py" else [path])
    return {path.relative_to(root).as_posix() for path in found}


def safety_core(root: Path) -> list[str]:
    """Return the argued and supporting modules, except those without code in which to plant a bug.

    Raises:
        BugError: a supporting module does not exist.
    """
    for name in SUPPORTING:
        if not (root / name).is_file():
            raise BugError(f"{name}: is no module of this project")
    modules = sorted(argued_modules(root).union(SUPPORTING))
    return [name for name in modules if slips(name, (root / name).read_text(encoding="utf-8"))]


def _has_argument(source: str) -> bool:
    if _ARGUMENT.search(re.sub(r"(?m)^# ?", "", "\n".join(re.findall(r"(?m)^#.*", source)))):
        return True
    if not _ARGUMENT.search(source):  # parsing all modules would take seconds
        return False
    return bool(_ARGUMENT.search(ast.get_docstring(ast.parse(source)) or ""))
