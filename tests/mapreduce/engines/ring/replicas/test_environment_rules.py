"""Which members cannot give a job its environment."""

from __future__ import annotations

from mapreduce.engines.ring.replicas.eligibility import left_out
from mapreduce.engines.ring.replicas.environment_rules import (
    LACKS_META,
    MACHINE_META,
    lacks_text,
    machine_text,
)
from mapreduce.packing.specs.spec import JobPlan, StepPlan
from membership.bounds import NodeId
from membership.view import Member, View

PACKAGES = "ab" * 16


def member(name: str, python: str, *lacks: str) -> Member:
    meta = ((MACHINE_META, machine_text(python, name)), (LACKS_META, lacks_text(lacks)))
    return Member(id=NodeId(name), address=f"{name}:1", incarnation=1, meta=meta if python else ())


def left_out_of(environment: str, *members: Member) -> set[str]:
    plan = JobPlan(
        name="", steps=(StepPlan(name="s"),), split_bytes=1, python="3.11", environment=environment
    )
    return set(left_out(plan, View(1, members)))


def test_another_python_or_a_lack_of_this_jobs_packages_leaves_a_member_out() -> None:
    members = member("a", "3.11", "cd" * 16), member("b", "3.12"), member("c", "3.11", PACKAGES)
    assert (left_out_of("", *members), left_out_of(PACKAGES, *members)) == ({"b"}, {"b", "c"})
