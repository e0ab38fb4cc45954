"""What the compiler passes from node to node, and what it asks about files.

Shell: looks for local files.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any

from mapreduce.interfaces.datasets.chain_outputs import Gives
from mapreduce.interfaces.datasets.chain_stages import Stage
from mapreduce.interfaces.datasets.chains import Chain
from mapreduce.interfaces.datasets.logical.nodes import (
    Form,
    Node,
    Read,
    in_order,
)
from mapreduce.interfaces.datasets.verb_functions import with_path
from mapreduce.records import readers
from mapreduce.records.columns import has_arrow


@dataclass(frozen=True, slots=True)
class RightTable:
    """The computed right table of a broadcast join. `label` and `filled` are those of `BroadcastJoin`."""

    path: str
    form: Form
    fits_columns: bool
    label: str = ""
    filled: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Flow:
    """An input, and the functions that have yet to be applied to it.

    Attributes:
        read, after: The input is either the files of `read`, or the steps that `after` names.
        form: The parts of those steps hold their rows in this form.
        stages: These functions have yet to be applied. Either all take rows, or all take tables.
        takes_tables: The stages take tables.
        settings: They become arguments of the step that will run the stages.
        row_filters: If the last stages filter tables, these do the same to Python rows, one for each such
            stage.
        is_picked: Its tables stand for Python rows, and are written as such rows. It is set only at a job's
            ends.
        keeps_dtypes: See `Chain`. It is set only for an output.
        is_gathered: All rows are in one task, for a function with state.
        is_spread: It is the output of such a task, cut for many tasks.
        end: It has this node's rows. It is set only at a job's ends.
    """

    read: Read | None = None
    after: tuple[str, ...] = ()
    form: Form = Form.PAIRS
    stages: tuple[Stage, ...] = ()
    takes_tables: bool = False
    settings: Mapping[str, Any] = field(default_factory=dict)
    row_filters: tuple[Stage, ...] = ()
    is_picked: bool = False
    keeps_dtypes: bool = False
    is_gathered: bool = False
    is_spread: bool = False
    end: Node | None = None

    @property
    def is_step(self) -> bool:
        """Whether it is the output of one step as it is."""
        return len(self.after) == 1 and not self.stages

    @property
    def has_cache(self) -> bool:
        """Whether one of its functions has `cache=`."""
        return any(stage.cached for stage in self.stages)

    @property
    def has_fallback(self) -> bool:
        """Whether one of its functions has `fallback=`."""
        return any(stage.call.fallback for stage in self.stages)

    @property
    def has_tables(self) -> bool:
        """Whether its rows can be had as tables without turning them into Python values first."""
        if self.stages:
            return self.takes_tables
        return self.form is Form.TABLES if self.read is None else has_columns(self.read.reader)


def chain_of_flow(flow: Flow, gives: Gives) -> Chain:
    reads = flow.form.name if flow.after else ""
    return Chain(
        flow.stages,
        unwraps=flow.form is not Form.PAIRS,
        gives=gives,
        reads=reads,
        keeps_dtypes=flow.keeps_dtypes,
    )


def has_columns(reader: Any) -> bool:
    """Whether a reader's tables hold the same values as its rows. In a table, decimals get 18 digits."""
    if type(reader) is readers.Csv:
        return reader.header is not False and Decimal not in (reader.types or {}).values() and has_arrow()
    return type(reader) is readers.Parquet


def is_plain_file(node: Node) -> bool:
    """Whether a node reads one local file that can be a side file, which has no folders to name columns."""
    if not isinstance(node, Read) or len(node.inputs.paths) != 1:
        return False
    path = node.inputs.paths[0]
    has_rows = type(node.reader) in (readers.Csv, readers.JsonLines, readers.Parquet)
    return has_rows and "=" not in path and os.path.isfile(path)


def only_adds_paths(stages: Sequence[Stage]) -> bool:
    """Whether these stages are those of a bare `read(…, with_path=True)`."""
    return len(stages) == 1 and stages[0].call.function is with_path


def csv_readers(end: Node) -> list[Any]:
    """Return the readers behind a node that have a say in the types of CSV fields."""
    found = [one.reader for one in in_order([end]) if isinstance(one, Read)]
    return [one for one in found if hasattr(one, "types")]
