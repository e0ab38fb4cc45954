"""Adds functions to a flow, and closes it: its functions become the mapper of a step.

Shell: adds steps, which choose readers.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from mapreduce.interfaces.datasets.chain_outputs import Gives
from mapreduce.interfaces.datasets.chain_stages import Stage
from mapreduce.interfaces.datasets.chains import Chain, TableChain
from mapreduce.interfaces.datasets.columns.guessed import Untyped
from mapreduce.interfaces.datasets.compiling.flows import (
    Flow,
    chain_of_flow,
    only_adds_paths,
)
from mapreduce.interfaces.datasets.compiling.step_table import StepTable
from mapreduce.interfaces.datasets.divisibility import hinders_cache, hinders_fallback
from mapreduce.interfaces.datasets.functions import Call
from mapreduce.interfaces.datasets.logical.nodes import (
    Form,
)
from mapreduce.planned import Keep, PlannedStep

# Each function of a chain is a level of recursion in the task.
MAX_FUSED = 200


class FlowClosing(StepTable):
    """The part of `Compiler` that turns a flow's pending functions into the mapper of a step.

    `Compiler` inherits it, and documents the arguments and attributes. Nothing else uses this class.
    """

    def closed(self, flow: Flow) -> Flow:
        """Return the same rows as the output of one step."""
        return flow if flow.is_step else self._copied(flow)

    def own_step(self, flow: Flow) -> Flow:
        """Like `closed`, but the step is not kept, and no other reads it."""
        return flow if self._is_own(flow) else self._copied(flow)

    def keeping(self, flow: Flow, keep: Keep) -> Flow:
        """Keep the output of a flow's own step."""
        self._change(flow, keep=keep)
        self._fixed.update(flow.after)
        return flow

    def as_tables(self, flow: Flow) -> Flow:
        """Return the same rows in columns."""
        return flow if flow.has_tables else self._mapped(flow, "tables")

    def _untyped(self, flow: Flow, names: tuple[str, ...], *, for_parquet: bool = False) -> Flow:
        if not (names and flow.has_tables):
            return flow
        label = "write_parquet()" if for_parquet else "union()"
        return self._then(
            flow, Stage(Call("map_tables", Untyped(names, for_parquet), label=label, is_ours=True)), True, {}
        )

    def _then(self, flow: Flow, stage: Stage, takes_tables: bool, settings: Mapping[str, Any]) -> Flow:
        flow = replace(flow, row_filters=()) if takes_tables else self._with_row_filters(flow)
        files = None if flow.read is None or flow.stages or flow.read.inputs.items else flow.read
        if takes_tables and not flow.has_tables:  # of files, the engine itself makes tables
            has_schema = files is not None and hasattr(files.reader, "types")
            flow, stage = (
                flow if files else self.as_tables(flow),
                replace(stage, counts_layouts=not has_schema),
            )
        # Released programs rely on the parts of other methods; see `fused_reads`.
        joins_read = only_adds_paths(flow.stages) and stage.call.method in ("flat_map", "filter")
        is_other = flow.takes_tables != takes_tables or flow.settings or (settings and not joins_read)
        if (flow.stages and (is_other or self._hinders(flow.stages, stage))) or len(flow.stages) == MAX_FUSED:
            flow = self.closed(flow)
        return replace(flow, stages=(*flow.stages, stage), takes_tables=takes_tables, settings=settings)

    def _hinders(self, stages: tuple[Stage, ...], added: Stage) -> bool:
        """`take` stops only the calls of its last step, and never names the row of a crash."""
        has_fallback = any(one.call.fallback for one in (*stages, added)) and self._window is None
        return hinders_cache(stages, added) or (has_fallback and hinders_fallback(stages, added))

    def _with_row_filters(self, flow: Flow) -> Flow:
        """Return a flow whose last filters take rows."""
        filters = flow.row_filters
        if filters:
            flow = replace(flow, stages=flow.stages[: -len(filters)], row_filters=())
            self.picks_from_tables -= len(filters)
        for stage in filters:
            flow = self._then(flow, stage, False, {})
        return flow

    def _with_rows(self, flow: Flow) -> Flow:
        flow = self._with_row_filters(flow)
        return self.closed(flow) if flow.stages and flow.takes_tables else flow

    def _copied(self, flow: Flow) -> Flow:
        if flow.has_tables:
            return self._add("map", flow, PlannedStep(mapper=TableChain(flow.stages)), Form.TABLES)
        if flow.after and not flow.stages and flow.form is Form.PAIRS:
            return self._add("map", flow, PlannedStep(mapper=Chain(gives="as is")), Form.PAIRS)
        is_located = flow.form is Form.LOCATED and not chain_of_flow(flow, "rows").has_batches
        has_paths = is_located or (flow.read is not None and flow.read.inputs.items is None)
        return self._mapped(flow, "located" if has_paths and self._asking else "rows")

    def _mapped(self, flow: Flow, gives: Gives, limit: int | None = None) -> Flow:
        flow = self._with_rows(flow)
        form = {"tables": Form.TABLES, "located": Form.LOCATED}.get(gives, Form.ROWS)
        step = PlannedStep(
            mapper=replace(chain_of_flow(flow, gives), limit=limit), gives_tables=form is Form.TABLES
        )
        return self._add("map", flow, step, form)
