"""The way from a dataset's graph to the job that runs: compile the nodes, end them, apply the rules.

Every action and `explain` go through `plan`. To add a rule, write its file in `rules`, and its line here.

Shell: chooses readers, and lists inputs.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, NamedTuple, TypeVar

from mapreduce.interfaces.datasets.compiling.compiler import Compiler
from mapreduce.interfaces.datasets.compiling.flows import Flow
from mapreduce.interfaces.datasets.logical.nodes import Node
from mapreduce.interfaces.datasets.rules import (
    fused_functions,
    fused_joins,
    fused_reads,
    join_partitions,
    joined_pieces,
    pair_sides,
    shuffled_reads,
    slot_rules,
    unused_columns,
    whole_parts,
)
from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.job import Job

__all__ = ["RULES", "Action", "Plan", "Rule", "plan"]

T = TypeVar("T")


class Rule(NamedTuple):
    """A rewrite of a job's steps.

    Attributes:
        name: `explain` shows it, and `Session.rules_off` takes it.
        optimizes: It may change what the manual leaves open, so `session(optimize=False)` goes without it.
        follows_slots: It only chooses tasks. A job that fails for these runs again without it.
    """

    name: str
    apply: Callable[[Job, Facts], Job]
    optimizes: bool = False
    follows_slots: bool = False


RULES = (
    Rule("join-partitions", join_partitions.apply, optimizes=True),
    Rule("unused-columns", unused_columns.apply, optimizes=True),
    Rule("fused-joins", fused_joins.apply),
    Rule("fused-reads", fused_reads.apply),
    Rule("shuffled-reads", shuffled_reads.apply, optimizes=True),
    Rule("pair-sides", pair_sides.apply, optimizes=True),
    Rule("fused-functions", fused_functions.apply, optimizes=True),
    Rule("whole-parts", whole_parts.apply, optimizes=True),
    Rule("joined-pieces", joined_pieces.apply, optimizes=True),
    Rule("key-ranges", slot_rules.key_ranges, follows_slots=True),
    Rule("slices", slot_rules.slices, follows_slots=True),
)


@dataclass(frozen=True)
class Action(Generic[T]):
    """What becomes of the rows.

    Attributes:
        close: It turns the flows of the ends into steps.
        options_for: It takes what `close` has returned, and returns the options of `Job.run`.
    """

    close: Callable[[Compiler, list[Flow]], T]
    options_for: Callable[[T], Mapping[str, Any]] = lambda _: {}


@dataclass(frozen=True, kw_only=True)
class Plan(Generic[T]):
    """A job that is ready to run.

    Attributes:
        unsliced: It is the job before the rules that follow the slots.
        closed, options: The functions of the `Action` have returned these.
        rules: These rules have changed the steps or their tasks.
    """

    job: Job
    unsliced: Job
    compiler: Compiler
    closed: T
    options: Mapping[str, Any]
    rules: tuple[str, ...]


def plan(compiler: Compiler, ends: Sequence[Node], action: Action[T], facts: Facts) -> Plan[T]:
    """Return the job of an action on these nodes. The compiler knows what earlier jobs have given."""
    closed = action.close(compiler, compiler.flows(ends))
    options = action.options_for(closed)
    facts = facts._replace(run_options=options)
    job = unsliced = compiler.job(facts.session.side_files)
    applied = []
    for rule in RULES:
        if not _is_on(rule, facts):
            continue
        before, job = job, rule.apply(job, facts)
        if job is not before and _outline(job) != _outline(before):
            applied.append(rule.name)
        if not rule.follows_slots:
            unsliced = job
    return Plan(
        job=job, unsliced=unsliced, compiler=compiler, closed=closed, options=options, rules=tuple(applied)
    )


def _is_on(rule: Rule, facts: Facts) -> bool:
    if "on_part" in facts.run_options:  # whoever takes single parts relies on their numbers
        return False
    if rule.optimizes and not facts.session.optimizes:
        return False
    return rule.name not in facts.session.rules_off and (facts.may_slice or not rule.follows_slots)


def _outline(job: Job) -> list[object]:
    """Return what rules change, apart from marks. Comparing whole steps would compare the user's objects."""
    return [
        (
            name,
            step.partitions,
            step.pieces,
            step.pieces_per_task,
            step.slices,
            step.then is None,
            repr(step.operation),
        )
        for name, step in job.steps.items()
    ]
