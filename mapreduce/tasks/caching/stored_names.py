"""The names of ringreduce's own classes and functions that caches hold.

A result's pickle names the classes of its values, a row's key names the class of a dataclass, and a version
names what the function's globals lead to. If such a name changed, users would pay for those calls again. So
what moves keeps its stored module: enter its new one below.

Readers, errors and the other public names are stored too. Enter them here when they move.
"""

from __future__ import annotations

__all__ = ["STEP_FIELDS", "STORED_NAMES", "module_as_stored", "module_today"]

STORED_NAMES = {
    ("mapreduce.job", "Job"): "mapreduce.interfaces.jobs",
    ("mapreduce.job", "Step"): "mapreduce.job",
    ("mapreduce.job", "TotalOrder"): "mapreduce.job",
    ("mapreduce.job", "identity"): "mapreduce.job",
    ("mapreduce.packing.user_code.sentinels", "_named"): "mapreduce.packing.user_code.sentinels",
    ("mapreduce.readers.rows", "MissingColumn"): "mapreduce.records.readers.rows",
    ("mapreduce.readers.rows", "Row"): "mapreduce.records.readers.rows",
    ("mapreduce.stored_by_name", "value_stored_by_name"): "mapreduce.engines.kept.versions.our_subclasses",
    ("mapreduce.tasks.division.tape_values", "_built"): "mapreduce.tasks.calls.exact_pickles",
    ("mapreduce.tasks.division.tape_values", "_set_state"): "mapreduce.tasks.calls.exact_pickles",
}
"""It maps a stored module and a name to the module that defines the name today."""

STEP_FIELDS = [
    "mapper",
    "reducer",
    "combiner",
    "partitioner",
    "partitions",
    "sort_values",
    "setup",
    "teardown",
    "reader",
    "on_bad_record",
    "after",
    "key",
    "operation",
    "limit",
    "max_attempts",
    "task_timeout_s",
    "inputs",
    "gives_tables",
    "needs",
    "backups",
    "keep",
    "pickles",
    "other_rows",
    "pieces",
    "initializer",
    "slices",
    "skips_damaged_files",
    "then",
    "sides",
    "only_measures",
    "divisible",
    "is_sliceable",
    "whole_maps",
    "whole_reduces",
    "pieces_per_task",
    "concurrency",
    "width",
    "piece_width",
    "split_width",
    "cuts",
    "is_declared_by_run",
    "empty_names",
    "exact_rows",
    "may_merge",
    "may_shrink",
]
"""A step counts in a version by these fields of `PlannedStep`, in this order."""

_AS_STORED = {(today, name): stored for (stored, name), today in STORED_NAMES.items()}


def module_today(module: str, qualified_name: str) -> str:
    """Return the module in which to find what a pickle names."""
    return STORED_NAMES.get((module, qualified_name.partition(".")[0]), module)


def module_as_stored(module: str, qualified_name: str) -> str:
    """Return the module under which a class or function counts in versions and keys."""
    return _AS_STORED.get((module, qualified_name.partition(".")[0]), module)
