"""Jobs that use every field that release 0.1.0 knew, and later ones; `tests/stored` holds their pickles.

`python tools/release/compat/sample_jobs.py DIRECTORY` writes the pickles of the release that it finds.
Functions are those of the standard library, so that the pickles open without a job file.
"""

from __future__ import annotations

import operator
import pickle
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

from mapreduce import (
    Csv,
    FixedLength,
    Job,
    JsonLines,
    Pairs,
    Step,
    Text,
    TotalOrder,
    WholeFile,
    identity,
    reader,
)
from membership.features import LEVEL

READERS: dict[str, Any] = {
    "text": Text("latin-1", "replace", 7_000),
    "csv": Csv(";", "'", ("a", "b"), "latin-1", "replace", False, 7_000),
    "json-lines": JsonLines("latin-1", "replace", 7_000),
    "pairs": Pairs("jsonl", 7_000),
    "fixed-length": FixedLength(100),
    "whole-file": WholeFile("latin-1", "replace", 7_000),
    "function": reader(pairs=True)(iter),
}

JOBS = {
    "everything": Job(
        steps={
            "first": Step(
                mapper=operator.neg,
                reducer=identity,
                combiner=identity,
                partitioner=TotalOrder(sample=7),
                partitions=3,
                sort_values=len,
                setup=dict,
                teardown=list,
                reader=Text(),
                on_bad_record="skip:3",
            ),
            "second": Step(mapper=identity, partitions=None, after=("first",)),
        },
        name="sample",
        params={"k": 10},
        side_files={"stop": "/tmp/stop.txt"},
        max_attempts=5,
        task_timeout_s=60.0,
    ),
    **{
        name: Job(operator.add if name in ("pairs", "function") else operator.neg, identity, reader=value)
        for name, value in READERS.items()
    },
}

if hasattr(Step, "slices"):  # since 0.5.0
    from mapreduce.slices import Layout, Slice

    _SLICED = Step(
        mapper=len,
        reader=Csv(types={"a": int}, all_columns=("a", "b"), inferred=("a",)),
        initializer=dict,
        slices=Layout((Slice(0, stop=7), Slice(0, start=7))),
    )
    JOBS["sliced"] = Job(steps={"only": _SLICED})

if hasattr(Step, "sides"):  # since 0.8.0
    from mapreduce import steps
    from mapreduce.slices import KeyRanges

    _APPENDED = Step(
        mapper=len,
        reader=Text(delimiter="\n\n"),
        slices=Layout((Slice(0, stop=7), Slice(0, start=7)), is_appended=True),
        skips_damaged_files=True,
    )
    _RANGED = Step(reducer=identity, partitioner=KeyRanges(), then=Step(mapper=identity))
    (_JOIN,) = steps.join("left", "right", on="a").steps.values()
    _SIDES = {"left": Step(mapper=len, reader=Csv()), "right": Step(mapper=abs, reader=JsonLines())}
    JOBS["appended"] = Job(steps={"only": _APPENDED})
    JOBS["ranged"] = Job(steps={"only": _RANGED})
    JOBS["measured"] = Job(steps={"only": Step(mapper=len, only_measures=True)})
    JOBS["fused"] = Job(steps={"only": replace(_JOIN, sides=_SIDES)})

if hasattr(Csv, "escape_only_in_quotes"):  # since 0.9.0
    from mapreduce import Parquet

    _PARQUET = Parquet(
        ("a",),
        where=[("day", "==", 1)],
        trust_folders=True,
        sampled_schemas=(("first", "last", b"schema"),),
        opens_cut_files=False,
    )
    JOBS["parquet"] = Job(len, reader=_PARQUET)
    JOBS["escaped"] = Job(len, reader=Csv(escapechar="\\", escape_only_in_quotes=True))

if LEVEL >= 29:  # since 0.10.0
    from mapreduce.interfaces.datasets.chains import Chain, Stage
    from mapreduce.interfaces.datasets.columns.guessed import Untyped
    from mapreduce.interfaces.datasets.functions import Call
    from mapreduce.interfaces.datasets.partition_by import FolderOfRow

    _STAGES = (
        Stage(Call("map_tables", Untyped(("a",))), expected_columns=("a", "day")),
        Stage(Call("map", FolderOfRow(("day",), as_pair=True))),
    )
    JOBS["folders"] = Job(steps={"only": Step(mapper=Chain(_STAGES, joins_files=True))})

if LEVEL >= 30:  # since 0.11.0
    from mapreduce.interfaces.datasets.columns.of_parquet import LayoutReader
    from mapreduce.interfaces.datasets.named_columns import Narrowed
    from mapreduce.interfaces.datasets.small_tables import small_table
    from mapreduce.steps.operations import Join

    _TYPED = (
        Stage(Call("map_tables", Untyped(("a",), for_parquet=True))),
        Stage(Call("map", FolderOfRow(("day", "hour"), as_pair=True, types=(str, None)))),
    )
    _BEHIND = Chain((Stage(Call("map", dict, divisible=True), only_reads=("a",)),), follows_reducer=True)
    assert isinstance(_JOIN.operation, Join)
    _PLANNED = {
        "join": replace(_JOIN, operation=replace(_JOIN.operation, used=("a",)), then=Step(mapper=_BEHIND)),
        "sum": Step(mapper=Chain(gives="as is", reads_states=True), after=("join",)),
    }
    _DIVISIBLE = Step(mapper=len, divisible=True, is_sliceable=True, whole_maps="why", whole_reduces="not")
    _SMALL = small_table(replace(_JOIN.operation, used=("b", "c")), [{"a": 1, "c": "x"}])
    assert _SMALL is not None
    _LOOKUP = (
        Stage(Call("map", Narrowed(("a", "b")))),
        Stage(Call("fold", _SMALL)),
    )
    JOBS["small"] = Job(steps={"only": Step(mapper=Chain(_LOOKUP, gives="states"), pieces_per_task=4)})
    JOBS["typed"] = Job(steps={"only": Step(mapper=Chain(_TYPED))})
    JOBS["layouts"] = Job(len, reader=LayoutReader(known_types=b"schema"))
    JOBS["planned"] = Job(steps=_PLANNED)
    JOBS["divisible"] = Job(steps={"only": _DIVISIBLE})

if LEVEL >= 31:  # since 0.12.0
    from mapreduce.interfaces.datasets.cached_stages import CachedStage
    from mapreduce.interfaces.datasets.columns.escaped_cells import Unescaped
    from mapreduce.tasks.caching.cached import Cached

    _CACHED = Cached("labels", b"v" * 16, (("the function", "digest"),), ignore_edits=True, location="ring")
    _PAID = CachedStage(Call("map", str, divisible=True, concurrency=8), cached=_CACHED)
    JOBS["cached"] = Job(steps={"only": Step(mapper=Chain((_PAID,)), concurrency=4)})
    _UNESCAPED = Stage(Call("map", Unescaped(in_folders=True)))
    JOBS["unescaped"] = Job(steps={"only": Step(mapper=Chain((_UNESCAPED,)))})

if LEVEL >= 32:  # since 0.13.0
    from mapreduce.interfaces.datasets.slicing.dealing import _packed_result, _packed_rows, dealt

    _EDITED = replace(
        _CACHED,
        ignore_edits="767676-777777",
        accepted=(b"v" * 16, b"w" * 16),
        method="map",
        has_redo=True,
        accepts_edits=True,
        began_ns=7,
        redone_ns=5,
        notes=('@method ["map"]',),
        columns=('@columns ["a"]',),
        settings=(("clients", "client", "model", ("mark",), ("MODEL",)),),
    )
    _REDONE = CachedStage(Call("map", str), cached=_EDITED, redo=operator.not_)
    _WAITING = Call("map_batches", list, overlap="threads", shares=4, in_flight=50, per_minute=750.0)
    _DEALT = dealt("only", Step(mapper=Chain((Stage(_WAITING, 10),)), partitions=None), 4, None, 4)
    # The planner's `partial` of this function would never equal its own copy.
    _DEALING = Stage(Call("fold", _packed_rows))
    _ROWS = _DEALT["only-rows"]
    assert isinstance(_ROWS.mapper, Chain)
    _DEALT["only-rows"] = replace(_ROWS, mapper=Chain((*_ROWS.mapper.stages[:-1], _DEALING)))
    _CALLS = _DEALT["only-calls"]
    assert isinstance(_CALLS.mapper, Chain)
    _COLLECTING = Stage(Call("map", _packed_result))  # likewise; the jobs of 0.13.0 have this one
    _COLLECTED = replace(_CALLS.mapper, stages=(*_CALLS.mapper.stages[:-1], _COLLECTING))
    _DEALT["only-calls"] = replace(_CALLS, mapper=_COLLECTED)
    _WIDE = Step(mapper=len, reducer=identity, width=48, piece_width=24, split_width=16)
    JOBS["edited"] = Job(steps={"only": Step(mapper=Chain((_REDONE,)))})
    JOBS["dealt"] = Job(steps=_DEALT)
    JOBS["wide"] = Job(steps={"only": _WIDE})

if LEVEL >= 33:  # since 0.14.0
    from mapreduce.interfaces.datasets import verb_functions as _verbs
    from mapreduce.steps.operations import Top

    _NOTED = replace(_EDITED, stored_notes=3, refused_tags=(b"tag!",), warning="a warning")
    _FALLING = CachedStage(Call("map", str, fallback=operator.is_), cached=_NOTED)
    _EXACT = Step(mapper=Chain((_FALLING,)), is_declared_by_run=True, empty_names=("seen",), exact_rows="out")
    (_TOP,) = steps.top(3, "a").steps.values()
    assert isinstance(_TOP.operation, Top)
    _RANKED = replace(_TOP, operation=replace(_TOP.operation, ties=("b",)), may_shrink=True)
    _OF_PAIRS = (_verbs.OfValue(Call("map", str)), _verbs.key_of_pair, _verbs.values_of_pairs)
    _VERBS = tuple(Stage(Call("map", one)) for one in (*_OF_PAIRS, _verbs.as_column, _verbs.with_one))
    JOBS["verbs"] = Job(steps={"only": Step(mapper=Chain(_VERBS))})
    JOBS["fallback"] = Job(steps={"only": _EXACT})
    JOBS["merging"] = Job(steps={"only": replace(_JOIN, may_merge=True)})
    JOBS["ranked"] = Job(steps={"only": _RANKED})


def write(directory: Path) -> None:
    """Write a pickle for each job."""
    directory.mkdir(parents=True, exist_ok=True)
    for name, job in JOBS.items():
        (directory / f"{name}.pickle").write_bytes(pickle.dumps(job, protocol=5))


if __name__ == "__main__":
    write(Path(sys.argv[1]))
