"""Closes the last flows of a job in the form that its action needs.

Shell: adds steps, which choose readers.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from mapreduce.interfaces.datasets.chain_outputs import Gives
from mapreduce.interfaces.datasets.chain_stages import Stage
from mapreduce.interfaces.datasets.chains import PicklingReducer, TableChain
from mapreduce.interfaces.datasets.columns.guessed import guessed_in, note_stored_guesses
from mapreduce.interfaces.datasets.compiling.flow_closing import FlowClosing
from mapreduce.interfaces.datasets.compiling.flows import (
    Flow,
    chain_of_flow,
)
from mapreduce.interfaces.datasets.logical.nodes import (
    Form,
)
from mapreduce.interfaces.datasets.verb_functions import counted
from mapreduce.job_checks import check_step
from mapreduce.planned import PlannedStep
from mapreduce.records.outputs.styles import PARQUET, Style, style_of

# These formats write a row of a table as key and value, but a dict as one value.
_PAIR_FORMATS = ("text", "msgpack")
_FOLDER_FORMS: Mapping[str, Gives] = {"parquet": "tables", "objects": "keyed json"}
_ROW_FORMATS: Mapping[str, tuple[Gives, str]] = {
    "jsonl": ("json", "lines"),
    "objects": ("objects", "lines"),
    **{name: ("tables", name) for name in ("csv", "csv-header", "parquet")},
}


class LastSteps(FlowClosing):
    """The part of `Compiler` that ends a job in the form that its action needs, such as files or pickles.

    `Compiler` inherits it, and documents the arguments and attributes. Nothing else uses this class.
    """

    def fetched(self, flow: Flow) -> Flow:
        """Like `closed`, for rows that the client reads as Python values."""
        flow = self._with_row_filters(flow)
        if not flow.stages or not self._can_follow(flow):
            return self.closed(flow)
        if flow.takes_tables:
            return self._following(flow, PlannedStep(mapper=TableChain(flow.stages)), Form.TABLES)
        return self._ended(flow, "rows")

    def first_rows(self, flow: Flow, limit: int) -> Flow:
        """Close a flow so that each task stops after so many rows."""
        return self._ended(flow, "rows", limit)

    def pickled(self, flow: Flow) -> Flow:
        """Close a flow so that its rows are the pickles of its rows."""
        reducer = self._is_own(flow) and flow.form is Form.PAIRS and self.steps[flow.after[0]].reducer
        if not reducer:
            return self._ended(flow, "pickles")
        self._change(flow, reducer=PicklingReducer(reducer))
        return replace(flow, form=Form.ROWS)

    def dropped(self, flow: Flow) -> Flow:
        """Close a flow whose rows nobody needs."""
        return self.own_step(flow) if flow.has_tables or self._is_own(flow) else self._mapped(flow, "nothing")

    def written(self, flow: Flow, out_format: str, *, by_key: bool = False) -> tuple[Flow, str]:
        """Close a flow as an output; return it, and the engine's format in which its step is to write."""
        gives: Gives
        if by_key:
            gives, out_format = ("keyed json", "lines") if out_format == "jsonl" else ("keyed", out_format)
            return self._mapped(flow, gives), out_format
        style = style_of(out_format)
        if style.format == PARQUET and flow.end and flow.has_tables:
            note_stored_guesses([flow.end])
            guessed = guessed_in(flow.end)
            flow = self._untyped(flow, guessed, for_parquet=True)
            if guessed and self._can_follow(flow):  # a step of its own would change the number of parts
                flow = self._following(flow, PlannedStep(mapper=TableChain(flow.stages)), Form.TABLES)
        if style.in_folders:
            gives = _FOLDER_FORMS.get(style.format, "keyed")
            return self.own_step(flow) if flow.has_tables else self._as_parts(flow, gives), out_format
        if flow.stages and flow.stages[-1].call.method == "csv":
            lines: Any = flow.stages[-1].call.function
            style = Style("lines", cell_delimiter=lines.delimiter if lines.escape_formulas else "")
            return self._mapped(flow, "rows"), str(style)
        if Style(out_format).dialect:
            return self.own_step(flow) if flow.has_tables else self._as_parts(flow, "rows"), out_format
        writes_tables = flow.has_tables and not (flow.is_picked and out_format in _PAIR_FORMATS)
        if writes_tables or (self._is_own(flow) and flow.form is Form.NAMED):
            return self.own_step(flow), "objects" if out_format in ("lines", "jsonl") else out_format
        if self._is_own(flow) and flow.form is Form.PAIRS and out_format not in _ROW_FORMATS:
            self._change(flow, other_rows="bare")
            return flow, out_format
        gives, out_format = _ROW_FORMATS.get(out_format, ("fields", out_format))
        return self._as_parts(flow, gives), out_format

    def _as_parts(self, flow: Flow, gives: Gives) -> Flow:
        if not self._is_own(flow):
            return self._mapped(flow, gives)
        self._change(flow, pieces=1)  # a file for each partition
        return self._ended(flow, gives)

    def _ended(self, flow: Flow, gives: Gives, limit: int | None = None) -> Flow:
        """Like `_mapped`, for a last step that may have one task for each part that it reads."""
        flow = self._with_rows(flow)
        if not self._can_follow(flow):
            return self._mapped(flow, gives, limit)
        step = PlannedStep(
            mapper=replace(chain_of_flow(flow, gives), limit=limit), gives_tables=gives == "tables"
        )
        return self._following(flow, step, Form.TABLES if step.gives_tables else Form.ROWS)

    def _can_follow(self, flow: Flow) -> bool:
        """Whether the reduce tasks of the step that a flow reads can run its functions."""
        if not self._is_own(replace(flow, stages=())) or self.steps[flow.after[0]].map_only:
            return False
        has_its_tables = flow.form is Form.TABLES or not flow.takes_tables
        return has_its_tables and all(map(_is_quick, flow.stages))

    def _following(self, flow: Flow, step: PlannedStep, form: Form) -> Flow:
        (name,) = flow.after
        check_step(name, step)
        self._change(flow, then=step, pieces=0)
        return Flow(after=flow.after, form=form)


def _is_quick(stage: Stage) -> bool:
    """Whether a stage is one of ours that gives the same answer however the rows are divided among tasks."""
    call = stage.call
    return call.is_ours and (call.method in ("map", "map_tables") or call.function is counted)
