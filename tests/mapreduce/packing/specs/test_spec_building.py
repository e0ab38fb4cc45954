"""What a submission says of a job besides its code."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

import mapreduce.packing.specs.spec
from mapreduce.errors import UsageError
from mapreduce.interfaces.jobs import Job
from mapreduce.packing.specs.bundling import bundle
from mapreduce.packing.specs.options import SubmitOptions
from mapreduce.packing.specs.spec_building import spec_of
from mapreduce.packing.user_code.code import name_of
from mapreduce.packing.user_code.code_packing import pack
from mapreduce.records.inputs.split_planning import expand

pytestmark = pytest.mark.usefixtures("checkout_stays_here")


def words(line: str) -> Any:
    yield line, 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("own", "told", "shown"),
    [("", "", "job"), ("", "count", "count"), ("mine", "count", "mine"), ("mine", "", "mine")],
)
def test_a_job_is_shown_by_its_own_name_or_else_by_its_files(
    tmp_path: Path, own: str, told: str, shown: str
) -> None:
    (tmp_path / "in").write_text("a\n")
    job = Job(mapper=words, name=own or None)
    spec = spec_of(job, bundle(pack(job)), expand([str(tmp_path / "in")]), SubmitOptions(name=told))
    assert spec.plan.name == shown


@pytest.mark.parametrize(
    ("place", "name"),
    [
        ("count.py", "count"),
        ("/somewhere/else/count.py", "count"),
        ("jobs/count.py:fast", "count"),
        ("top_words", "top_words"),
        ("package.module:job", "package.module"),
        ("C:odd name!.py", "C_odd_name_"),
        ("_.py", ""),
        ("x" * 100, "x" * 64),
    ],
)
def test_a_job_without_a_name_of_its_own_is_called_as_its_file_or_module(place: str, name: str) -> None:
    assert name_of(place) == name


@pytest.mark.parametrize("given", [{"params": {5: 1}}, {"side_files": {5: __file__}}])
def test_a_name_that_is_no_text_is_named_before_the_job_travels(given: Any, tmp_path: Path) -> None:
    (tmp_path / "in.txt").write_text("a\n")
    job = Job(mapper=lambda line: [(line, 1)], **given)
    with pytest.raises(UsageError, match=r"(parameter|side file) 5: on a ring a name must be text: use '5'"):
        spec_of(job, bundle(pack(job)), expand([str(tmp_path / "in.txt")]))


def test_a_step_with_too_many_runs_is_refused_with_a_number_of_partitions_that_is_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mapreduce.packing.specs.spec, "MAX_RUNS", 10)
    (tmp_path / "in.txt").write_text("1234567\n" * 3)
    inputs = expand([str(tmp_path / "in.txt")])
    job = Job(mapper=words, reducer=lambda key, values: [(key, sum(values))])
    packed = bundle(pack(job))
    with pytest.raises(UsageError, match=r"3 map tasks and 4 partitions.* choose 3 partitions or fewer"):
        spec_of(job, packed, inputs, SubmitOptions(partitions=4, split_bytes=8))
    spec = spec_of(job, packed, inputs, SubmitOptions(partitions=3, split_bytes=8))
    assert len(spec.plan.steps[0].splits) == 3


@pytest.mark.slow
def test_a_step_with_side_effects_gets_backups_only_at_its_users_word(tmp_path: Path) -> None:
    def has_backups(job: Job) -> bool:
        return spec_of(job, bundle(pack(job)), expand([str(tmp_path / "in")])).plan.steps[0].backups

    (tmp_path / "in").write_text("a\n")
    assert has_backups(Job(lambda line: [(line, 1)]))
    assert not has_backups(Job(lambda line: Path(line).unlink()))
    assert has_backups(Job(lambda line: Path(line).unlink(), backups=True))
