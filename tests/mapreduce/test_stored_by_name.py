"""Jobs pickled by another release open here, and no field of them is lost in silence."""

from __future__ import annotations

import copy
import operator
import pickle
import re
import sys
from dataclasses import dataclass, make_dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from mapreduce import Job, Step, identity
from mapreduce.errors import JobDefinitionError
from mapreduce.packing.user_code.code import JOB_MODULE
from mapreduce.packing.user_code.pickles import opened
from mapreduce.records import readers
from mapreduce.stored_by_name import stored_by_name
from tools.release.compat.sample_jobs import JOBS

STORED = Path(__file__).parents[1] / "stored"
PICKLES = sorted(STORED.glob("*/jobs/*.pickle"))


def sample(monkeypatch: pytest.MonkeyPatch, *names: str, **more: Any) -> type[Any]:
    """Make `Sample` anew, as another release has it: fields without a default, and with one."""
    fields = [*((name, Any) for name in names), *((name, Any, default) for name, default in more.items())]
    made = stored_by_name("a", "b")(
        make_dataclass("Sample", fields, frozen=True, slots=True, namespace={"__module__": __name__})
    )
    monkeypatch.setattr(sys.modules[__name__], "Sample", made, raising=False)
    return made


@pytest.mark.parametrize("path", PICKLES, ids=lambda path: f"{path.parts[-3]}-{path.stem}")
def test_the_jobs_of_each_release_open_as_they_were(path: Path) -> None:
    assert opened(path.read_bytes()) == JOBS[path.stem]


def test_a_stored_parquet_reader_keeps_the_fields_that_equality_ignores() -> None:
    reader = opened((STORED / "0.9.0/jobs/parquet.pickle").read_bytes()).steps["main"].reader
    assert (reader.sampled_schemas, reader.opens_cut_files) == ((("first", "last", b"schema"),), False)


def test_a_stored_chain_keeps_the_fields_that_equality_ignores() -> None:
    chain = opened((STORED / "0.10.0/jobs/folders.pickle").read_bytes()).steps["only"].mapper
    assert (chain.joins_files, chain.stages[0].expected_columns) == (True, ("a", "day"))


def test_stored_steps_keep_what_the_planner_has_noted_and_equality_ignores() -> None:
    join = opened((STORED / "0.11.0/jobs/planned.pickle").read_bytes()).steps["join"]
    (stage,) = join.then.mapper.stages
    assert (join.operation.used, stage.only_reads, stage.call.divisible) == (("a",), ("a",), True)
    step = opened((STORED / "0.11.0/jobs/divisible.pickle").read_bytes()).steps["only"]
    assert (step.divisible, step.is_sliceable) == (True, True)
    assert (step.whole_maps, step.whole_reduces) == ("why", "not")


def test_a_stored_step_keeps_its_limits_and_its_cache() -> None:
    step = opened((STORED / "0.12.0/jobs/cached.pickle").read_bytes()).steps["only"]
    (stage,) = step.mapper.stages
    assert (step.concurrency, stage.call.concurrency, stage.cached.ignore_edits) == (4, 8, True)


def test_stored_steps_keep_their_shares_cuts_and_widths() -> None:
    steps = opened((STORED / "0.13.0/jobs/dealt.pickle").read_bytes()).steps
    _, stage, _ = steps["only-calls"].mapper.stages
    call = stage.call
    assert (call.overlap, call.shares, call.in_flight, call.per_minute) == ("threads", 4, 50, 750.0)
    assert (stage.is_batched, steps["only-rows"].cuts) == (True, "even")
    step = opened((STORED / "0.13.0/jobs/wide.pickle").read_bytes()).steps["only"]
    assert (step.width, step.piece_width, step.split_width) == (48, 24, 16)


def test_stored_steps_keep_their_fallback_their_exact_rows_and_what_may_shrink() -> None:
    step = opened((STORED / "0.14.0/jobs/fallback.pickle").read_bytes()).steps["only"]
    (stage,) = step.mapper.stages
    assert (step.is_declared_by_run, step.empty_names, step.exact_rows) == (True, ("seen",), "out")
    assert stage.call.fallback is operator.is_
    assert opened((STORED / "0.14.0/jobs/ranked.pickle").read_bytes()).steps["only"].may_shrink


def test_a_stored_small_table_still_joins() -> None:
    step = opened((STORED / "0.11.0/jobs/small.pickle").read_bytes()).steps["only"]
    join = step.mapper.stages[-1].call.function
    assert list(join([{"a": 1, "b": 2}, {"a": 3, "b": 4}])) == [{"a": 1, "b": 2, "c": "x"}]
    assert step.pieces_per_task == 4


def test_there_are_jobs_of_an_earlier_release() -> None:
    assert {path.stem for path in PICKLES} == set(JOBS)


@pytest.mark.parametrize(
    ("module", "names"),
    [
        ("mapreduce.job", "Job Step TotalOrder identity"),
        ("mapreduce.readers", "Text"),
        ("mapreduce.parsing", "JsonLines Pairs"),
        ("mapreduce.tables", "Csv"),
        ("mapreduce.binary", "FixedLength FunctionReader WholeFile"),
        ("mapreduce.documents", "Json"),
        ("mapreduce.crawls", "Warc"),
        ("mapreduce.context", "task"),
        ("mapreduce.by_value", "_code_of_file _arrived"),
        ("mapreduce.loading", "carried_namespace namespace"),
        ("mapreduce.own_objects", "_put"),
        ("mapreduce.stored_by_name", "value_stored_by_name"),
    ],
)
def test_what_stored_pickles_name_is_where_they_look_for_it(module: str, names: str) -> None:
    for name in names.split():
        assert opened(pickle.GLOBAL + f"{module}\n{name}\n".encode() + pickle.STOP) is not None
    assert JOB_MODULE == "__ringreduce_job__"


@pytest.mark.parametrize("name", [name for name in readers.__all__ if name != "reader"])
def test_every_reader_is_stored_by_name(name: str) -> None:
    assert hasattr(getattr(readers, name), "_stored_by_position")


@pytest.mark.parametrize("job", JOBS.values(), ids=list(JOBS))
def test_a_job_is_the_same_after_it_travelled(job: Job) -> None:
    assert pickle.loads(pickle.dumps(job, protocol=5)) == job
    assert copy.deepcopy(job) == copy.copy(job) == job


def test_a_missing_field_gets_its_default_and_a_fresh_one_each_time(monkeypatch: pytest.MonkeyPatch) -> None:
    stored = pickle.dumps(sample(monkeypatch, "a", b=2)(1))
    sample(monkeypatch, "a", more="new", b=2)
    found = pickle.loads(stored)
    assert (found.a, found.b, found.more) == (1, 2, "new")


def test_a_field_that_is_not_known_here_is_left_out_only_if_it_has_no_effect(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    newer = sample(monkeypatch, "a", b=2, skip_header=False)
    harmless, needed = pickle.dumps(newer(1, 3)), pickle.dumps(newer(1, 3, skip_header=True))
    older = sample(monkeypatch, "a", b=2)
    assert pickle.loads(harmless) == older(1, 3)
    with pytest.raises(JobDefinitionError, match=re.escape("uses Sample(skip_header=…), which this release")):
        pickle.loads(needed)


def test_a_list_of_the_first_release_is_read_whatever_the_order_of_fields_is_today(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    older = make_dataclass(
        "Sample", [("a", int), ("b", int)], frozen=True, slots=True, namespace={"__module__": __name__}
    )
    monkeypatch.setattr(sys.modules[__name__], "Sample", older, raising=False)
    stored = pickle.dumps(older(1, 2))
    today = sample(monkeypatch, "b", "a", more=3)
    assert pickle.loads(stored) == today(b=2, a=1)


def test_a_newer_format_is_refused_by_name(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mapreduce.stored_by_name.FORMAT", 3)
    stored = pickle.dumps(Job(identity, identity, reader=JOBS["pairs"].steps["main"].reader))
    monkeypatch.undo()
    with pytest.raises(JobDefinitionError, match=r"Job is stored in format 3.* reads formats 1 to 2"):
        pickle.loads(stored)


def test_a_pickle_without_a_field_that_has_no_default_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    stored = pickle.dumps(sample(monkeypatch, "a", b=2)(1))
    sample(monkeypatch, "a", "c", b=2)
    with pytest.raises(JobDefinitionError, match="the stored Sample has no c"):
        pickle.loads(stored)


@dataclass(frozen=True, slots=True, kw_only=True)
class NotedStep(Step):
    """A step that a user has given a field of his own."""

    note: str = ""


def test_a_users_own_kind_of_step_keeps_its_fields() -> None:
    step = NotedStep(mapper=len, note="mine")
    assert pickle.loads(pickle.dumps(step)) == step == replace(step)


def test_a_pickle_holds_no_word_that_a_users_module_may_be_called() -> None:
    # `mapreduce.packing.specs.bundling` sends along the modules beside a job whose names stand in its pickle.
    words = set(re.findall(rb"[A-Za-z_][A-Za-z0-9_]*", pickle.dumps(Job(len, name="x"))))
    assert words.isdisjoint({b"mapper", b"reducer", b"reader", b"setup", b"steps", b"params", b"name"})
