"""A job that is too large for a swarm is refused with the name of what makes it so."""

from __future__ import annotations

from functools import partial
from typing import Any

import pytest

from mapreduce import Job, identity
from mapreduce.errors import JobDefinitionError
from mapreduce.extensions.calls.call_mapper import Runner
from mapreduce.packing.specs import size_limits
from mapreduce.packing.specs.size_limits import check_job, check_whole
from mapreduce.packing.specs.spec import JobCode, JobPlan, JobSpec, StepPlan

MIB = 1 << 20
MODEL = bytes(3 * MIB)
SMALL, LARGE = (JobCode(job=job, files={}, file=None, digest="") for job in (b"", MODEL))


@pytest.fixture(autouse=True)
def _small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(size_limits, "MAX_CODE_BYTES", 2 * MIB)
    monkeypatch.setattr(size_limits, "MAX_COLUMN_BYTES", 2 * MIB)


def helper() -> list[int]:
    return [len(MODEL) for _ in range(1)]


def closure(table: bytes) -> Any:
    return lambda line: [(line, len(table))]


def test_the_largest_parameter_is_named_with_its_size_the_limit_and_a_remedy() -> None:
    job = Job(None, identity, params={"rate": 1, "model": b""})
    check_job(job, SMALL, {})
    with pytest.raises(JobDefinitionError, match=r"at most 2 MiB.*parameter 'model' with 3.1 MiB.*side file"):
        check_job(job, SMALL, {"model": MODEL})


@pytest.mark.parametrize(
    ("mapper", "named"),
    [
        (lambda line: [(line, helper())], "global 'MODEL'"),
        (closure(MODEL), "variable 'table'"),
        (partial(lambda line, table: [(line, len(table))], table=MODEL), "argument 'table' of the mapper"),
    ],
)
def test_the_largest_value_that_the_functions_use_is_named(mapper: Any, named: str) -> None:
    with pytest.raises(JobDefinitionError, match=f"3.0 MiB, .* at most 2 MiB; the largest is {named}"):
        check_job(Job(mapper), LARGE, {})


def test_a_submission_that_is_too_large_in_all_lists_its_parts() -> None:
    plan = JobPlan(name="job", steps=(StepPlan(name="main"),), split_bytes=1, python="3.11")
    spec = JobSpec(plan=plan, code=LARGE, side_files={"model": MODEL})
    check_whole(spec, 6 * MIB, 6 * MIB)
    with pytest.raises(JobDefinitionError, match=r"is 6.0 MiB \(functions .* side files 3.0 MiB\).* 5 MiB"):
        check_whole(spec, 6 * MIB, 5 * MIB)


def test_the_error_for_calls_names_the_global_and_no_step() -> None:
    with pytest.raises(JobDefinitionError, match=r"global 'MODEL' .*: pass it as an argument") as raised:
        check_job(Job(Runner([lambda: MODEL], ())), LARGE, {})
    assert "step" not in str(raised.value)
    assert "setup" not in str(raised.value)
