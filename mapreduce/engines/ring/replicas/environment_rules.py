"""What a member says about its machine, and why that leaves it out of a job (`eligibility`).

A member has at most 16 notes, so its Python and its host name share one.
"""

from __future__ import annotations

from collections.abc import Iterable

from mapreduce.packing.specs.spec import JobPlan
from membership.view import Member

MACHINE_META = "machine"
LACKS_META = "lacks"
NO_SPACE = "has no disk space for the job's packages"
_NOTE_CHARS = 128
_DIGEST_CHARS = 7


def machine_text(python: str, host: str) -> str:
    """Return the note `MACHINE_META`."""
    return f"{python} {host.encode('ascii', errors='replace').decode()}"[:_NOTE_CHARS]


def python_of(member: Member) -> str:
    """Return a member's "major.minor" of Python; "" if it does not say."""
    return dict(member.meta).get(MACHINE_META, "").partition(" ")[0]


def host_of(member: Member) -> str:
    """Return a member's host name; "" if it does not say."""
    return dict(member.meta).get(MACHINE_META, "").partition(" ")[2]


def lacks_text(digests: Iterable[str]) -> str:
    """Return the note `LACKS_META` of a member that lacks these packages; it holds 16."""
    return " ".join(sorted({digest[:_DIGEST_CHARS] for digest in digests}))[:_NOTE_CHARS]


def unfit_for(plan: JobPlan, member: Member) -> str:
    """Say why a member cannot give a job its Python, variables, packages or code; "" if it can."""
    for node, error in plan.unfit:
        if node == member.id:
            return f"cannot load the program ({error})"
    if plan.environment and plan.environment[:_DIGEST_CHARS] in dict(member.meta).get(LACKS_META, "").split():
        from mapreduce.engines.ring.replicas.placement import (
            lacks_room,  # clients need `host_of`, and start faster without
        )

        return NO_SPACE if lacks_room(member) else "lacks the job's packages"
    if python_of(member) not in ("", plan.python):
        return f"on {host_of(member)} runs Python {python_of(member)}, not {plan.python}"
    return ""
