"""From a dataset's graph to its job: the rules on nodes, the compiler, the rules on steps.

Every action and `explain` go through `plan`. To add a rule, write its file in `rules`, and its line here.

Shell: chooses readers, and lists inputs.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from importlib import import_module
from typing import Any, Generic, NamedTuple, TypeVar

from mapreduce.interfaces.datasets.compiling.compiler import Compiler
from mapreduce.interfaces.datasets.compiling.flows import Flow
from mapreduce.interfaces.datasets.logical.nodes import Node
from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.interfaces.datasets.verdicts import judging_once
from mapreduce.planned import PlannedJob

T = TypeVar("T")


class Rule(NamedTuple):
    """A rewrite of a job's steps.

    Attributes:
        name: `explain` shows it, and `Session.rules_off` takes it.
        function: It is found in `rules`, takes a job and its `Facts`, and returns a job.
        optimizes: It may change what the manual leaves open, so `session(optimize=False)` goes without it.
        follows_slots: It only chooses tasks. A job that fails for these runs again without it.
        is_listed: `Plan.rules` names it. Not so a rule whose marks take effect only if the input is large.
    """

    name: str
    function: str
    optimizes: bool = False
    follows_slots: bool = False
    is_listed: bool = True


class NodeRule(NamedTuple):
    """A rewrite of the graph, before it is compiled. Its attributes are those of a `Rule`.

    Its function takes all nodes, parents first, the ends and the facts. It maps nodes to their replacements.
    """

    name: str
    function: str
    optimizes: bool = True


RULES: tuple[NodeRule | Rule, ...] = (
    NodeRule("narrow-shuffles", "narrow_shuffles.apply"),
    Rule("free-aggregates", "free_aggregates.apply", optimizes=True, is_listed=False),
    Rule("small-sides", "small_sides.apply", optimizes=True),
    Rule("wide-stages", "widths.apply", optimizes=True, is_listed=False),
    Rule("join-partitions", "join_partitions.apply", optimizes=True),
    Rule("unused-columns", "unused_columns.apply", optimizes=True),
    Rule("fused-joins", "fused_joins.apply"),
    Rule("fused-reads", "fused_reads.apply"),
    Rule("shuffled-reads", "shuffled_reads.apply", optimizes=True),
    Rule("pair-sides", "pair_sides.apply", optimizes=True),
    Rule("fused-functions", "fused_functions.apply", optimizes=True),
    Rule("whole-parts", "whole_parts.apply", optimizes=True),
    Rule("joined-pieces", "joined_pieces.apply", optimizes=True),
    Rule("key-ranges", "slot_rules.key_ranges", follows_slots=True),
    Rule("slot-widths", "widths.for_slots", follows_slots=True, is_listed=False),
    Rule("slices", "slot_rules.slices", follows_slots=True),
    Rule("shares", "shares.apply", follows_slots=True),
)


@dataclass(frozen=True)
class Action(Generic[T]):
    """What becomes of the rows.

    Attributes:
        close: It turns the flows of the ends into steps.
        options_for: It takes what `close` has returned, and returns the options of `Job.run`.
        takes_any_order: It takes all rows, and infers no types from those that share a task.
    """

    close: Callable[[Compiler, list[Flow]], T]
    options_for: Callable[[T], Mapping[str, Any]] = lambda _: {}
    takes_any_order: bool = False


@dataclass(frozen=True, kw_only=True)
class Plan(Generic[T]):
    """A job that is ready to run.

    Attributes:
        unsliced: It is the job before the rules that follow the slots.
        closed, options: The functions of the `Action` have returned these.
        rules: These rules have changed the steps or their tasks.
    """

    job: PlannedJob
    unsliced: PlannedJob
    compiler: Compiler
    closed: T
    options: Mapping[str, Any]
    rules: tuple[str, ...]
    facts: Facts


@judging_once()
def plan(compiler: Compiler, ends: Sequence[Node], action: Action[T], facts: Facts) -> Plan[T]:
    """Return the job of an action on these nodes. The compiler knows what earlier jobs have given."""
    facts = facts._replace(takes_any_order=action.takes_any_order)
    applied = _apply_node_rules(compiler, ends, facts)
    closed = action.close(compiler, compiler.flows(ends))
    options = action.options_for(closed)
    facts = facts._replace(run_options=options)
    job = compiler.job(facts.session.side_files, feeds_job=facts.feeds_job)
    job = unsliced = _with_compared_columns(job, tuple(sorted(facts.compared_columns)))
    for rule in RULES:
        if isinstance(rule, NodeRule) or not _is_on(rule, facts):
            continue
        before, job = job, _function_of(rule)(job, facts)
        if rule.is_listed and _outline(job, rule) != _outline(before, rule):
            applied.append(rule.name)
        if not rule.follows_slots:
            unsliced = job
    return Plan(
        job=job,
        unsliced=unsliced,
        compiler=compiler,
        closed=closed,
        options=options,
        rules=tuple(applied),
        facts=facts,
    )


def _with_compared_columns(job: PlannedJob, names: tuple[str, ...]) -> PlannedJob:
    if not names:
        return job
    steps = {name: replace(step, compared_columns=names) for name, step in job.steps.items()}
    return replace(job, steps=steps)


def _apply_node_rules(compiler: Compiler, ends: Sequence[Node], facts: Facts) -> list[str]:
    """Give the compiler the nodes that the rules have changed, and return the names of those rules."""
    applied = []
    for rule in RULES:
        if isinstance(rule, Rule) or not _is_on(rule, facts):
            continue
        if changed := _function_of(rule)(compiler.nodes(ends), ends, facts):
            compiler.substitute(changed)
            applied.append(rule.name)
    return applied


def _is_on(rule: NodeRule | Rule, facts: Facts) -> bool:
    if "on_part" in facts.run_options:  # whoever takes single parts relies on their numbers
        return False
    if rule.optimizes and not facts.session.optimizes:
        return False
    if isinstance(rule, Rule) and rule.follows_slots and not facts.may_slice:
        return False
    return rule.name not in facts.session.rules_off


def _function_of(rule: NodeRule | Rule) -> Any:
    module, name = rule.function.split(".")
    return getattr(import_module(f"{__package__}.rules.{module}"), name)


def _outline(job: PlannedJob, rule: Rule) -> list[object]:
    """Return what differs once a rule has applied. Comparing whole steps would compare the user's objects."""
    if rule.follows_slots:  # it also marks steps whose tasks stay
        return [(name, step.pieces, step.slices) for name, step in job.steps.items()]
    return [(name, id(step)) for name, step in job.steps.items()]
