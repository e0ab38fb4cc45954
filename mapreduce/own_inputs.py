"""What a dataset's step reads instead of its job's inputs. `mapreduce.packing.specs.step_inputs` plans it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from mapreduce.plan import Split


@dataclass(frozen=True, slots=True, eq=False)
class Items:
    """Values from memory, of which each task reads `per_task`.

    Attributes:
        may_vary: The user has not chosen `per_task`, so before a named keep the values decide where tasks
            begin.
        is_ours: A verb has made the values, and chosen `per_task`.
    """

    values: Sequence[Any]
    per_task: int
    may_vary: bool = False
    is_ours: bool = False


@dataclass(slots=True, eq=False)
class Window:
    """The splits from `start` to before `stop`. Planning sets `total` to the number of all splits."""

    start: int
    stop: int
    total: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnInputs:
    """What a step reads instead of the job's inputs.

    Attributes:
        paths: They are files, directories, globs or URLs.
        items: If they are set, the step reads them instead of paths.
        split_bytes: It overrides the job's value, unless it is 0.
        spreads: A small input is cut into more tasks, since the step's function may be slow.
        is_stable: A file's splits must not depend on other files, so that kept tasks can be reused.
        batch_rows: The step's function wants this many rows at a time.
        batch_files: A task needs up to this many files for one batch. It is 0 if batches do not span files.
        window: Only these splits run.
        expected_splits: The step's `slices` were chosen for these splits.
        has_part_per_split: The step shuffles only to join its slices, and is cut like one without a shuffle.
        has_part_per_file: Small files share no task, since a later step must begin fresh for each.
        whole_files: This is the user's choice, if any; see `mapreduce.interfaces.datasets.slicing.cutting`.
        has_stateful_function: A function may carry state, and the user has not chosen how the input is cut.
        has_chosen_tasks: The user has given `whole_files`, or the size of the items' tasks.
        follows_earlier_job: An earlier job of the same action has read the rows before these.
        is_one_task: All items are in one task, since a function has state.
        adds_folder_columns: The step's mapper gives its rows the columns that folders name.
        is_sample: The step only looks at the files for a later job, which reports what is wrong with them.
        is_aligned: With `spreads`, each split fits within a default split, which a ring stores on one peer.
        hides_splits: The step works on columns, and its result cannot show where its splits begin.
        skipped: No task reads the files of these names. The others share tasks as they would with them.
        width: The splits are enough for so many slots, if the input has more than `wide_from_bytes`; see
            `mapreduce.interfaces.datasets.rules.widths`.
    """

    paths: tuple[str, ...] = ()
    items: Items | None = None
    split_bytes: int = 0
    spreads: bool = False
    is_stable: bool = False
    window: Window | None = None
    batch_rows: int = 1
    batch_files: int = 0
    expected_splits: tuple[Split, ...] = ()
    has_part_per_split: bool = False
    has_part_per_file: bool = False
    whole_files: bool | None = None
    has_stateful_function: bool = False
    has_chosen_tasks: bool = False
    follows_earlier_job: bool = False
    is_one_task: bool = False
    adds_folder_columns: bool = False
    is_sample: bool = False
    is_aligned: bool = False
    hides_splits: bool = False
    skipped: frozenset[str] = frozenset()
    width: int = 0
    wide_from_bytes: int = 0

    @property
    def owner(self) -> Items | tuple[str, ...]:
        """What marks its sources. Steps that name the same paths share them."""
        return self.items or self.paths
