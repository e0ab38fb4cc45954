"""Slips in a job's Python are refused by name, and no setting of a job is silently dropped."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import fields
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from mapreduce.errors import JobDefinitionError, TaskFailed
from mapreduce.interfaces.jobs import Job
from mapreduce.job import batch
from mapreduce.packing.specs.configuring import configured
from mapreduce.packing.specs.options import checked
from mapreduce.packing.user_code.code import replace_job
from mapreduce.packing.user_code.finding import load
from mapreduce.reports.traces.head import HEAD, pack_head, unpack_head
from mapreduce.reports.traces.redaction import redacted
from mapreduce.system.masks import Mask
from mapreduce.system.warning_lines import warn

SETTINGS = {"max_attempts": 1, "task_timeout_s": 2.0, "fresh": True, "max_runtime_s": 3.0}


def ones(line: str) -> Any:
    return [(line, 1)]


def same(key: Any, value: Any) -> Any:
    return [(key, value)]


@pytest.mark.parametrize(
    "job",
    [
        Job(lambda line: ((line, 1), (2, 3))),
        Job(ones, lambda key, values: ((key, key), (1, 2))),
        Job(ones, lambda key, values: [(key, 1), (key, 2)], combiner=lambda key, _: ((key, 1), (key, 2))),
        Job(lambda line: (tuple(line + line), tuple(line + line))),
        Job(lambda line: max([(tuple(line + line), (1, 2))])),
        Job(batch(lambda lines: ((1, 2), (3, 4)))),
        Job(ones, batch("partition")(lambda groups: ((1, 2), (3, 4)))),
    ],
)
def test_a_returned_tuple_of_two_pairs_is_refused(job: Job) -> None:
    with pytest.raises(JobDefinitionError, match="may be one pair or two"):
        job.run(lines=["a", "a"], inline=True)


@pytest.mark.parametrize(
    "job", [Job(lambda line: {(1, 2): 3}), Job(ones, batch("partition")(lambda groups: {(1, 2): 3}))]
)
def test_a_returned_dict_whose_keys_are_pairs_is_refused(job: Job) -> None:
    with pytest.raises(JobDefinitionError, match=r"a dict's \.items"):
        job.run(lines=["a"], inline=True)


@pytest.mark.parametrize("result", [("ab", "cd"), ((1, 2), 3), {"ab": 1}, {(1, 2): 3, "ab": 4}])
def test_one_pair_or_a_dict_of_other_keys_is_refused(result: Any) -> None:
    with pytest.raises(JobDefinitionError, match=r"yield the pair|a dict's \.items"):
        Job(lambda line: result).run(lines=["a"], inline=True)


@pytest.mark.parametrize("pairs", [(), ((1, 2),), [(1, 2), (3, 4)], ((1, 2), (3, 4), (5, 6))])
def test_other_collections_of_pairs_are_taken(pairs: Any) -> None:
    assert list(Job(lambda line: pairs).run(lines=["a"], inline=True)) == list(pairs)


@pytest.mark.slow
def test_the_warning_of_a_worker_is_shown_once_also_by_a_quiet_job(capsys: Any) -> None:
    job = Job(lambda line: [(line, 1)], lambda *_: warn("a worker has a doubt"))
    job.run(lines=["a b", "", "c d"] * 20, workers=2, partitions=3, on_message=lambda _: None).close()
    assert capsys.readouterr().err.count("warning: a worker has a doubt") == 1


def test_the_samples_cover_every_setting_of_a_job() -> None:
    assert {one.name for one in fields(Job)} == {*SETTINGS, "steps", "name", "params", "side_files"}


def settings_of(job: Job, step: str) -> dict[str, Any]:
    return {name: getattr(job.steps[step], name, None) or getattr(job, name) for name in SETTINGS}


def test_then_keeps_the_settings_of_either_job() -> None:
    assert settings_of(Job(ones, **SETTINGS).then(Job(same)), "main") == SETTINGS
    assert settings_of(Job(ones).then(Job(same, **SETTINGS)), "main-2") == SETTINGS
    assert settings_of(Job(ones).then(Job(same).then(Job(same, **SETTINGS))), "main-2-2") == SETTINGS


def test_limits_of_tasks_stay_with_their_steps_and_the_shorter_runtime_holds() -> None:
    first = {**SETTINGS, "max_attempts": 5, "task_timeout_s": 60.0}
    chain = Job(ones, **{**first, "max_runtime_s": 90}).then(Job(same, **SETTINGS))
    assert (settings_of(chain, "main"), settings_of(chain, "main-2")) == (first, SETTINGS)


def test_the_option_replaces_the_time_limits_of_all_steps() -> None:
    job, _ = configured(Job(ones).then(Job(same, task_timeout_s=1)), checked({"task_timeout_s": 9}))
    assert settings_of(job, "main-2")["task_timeout_s"] == 9


@pytest.mark.parametrize("wrap", [lambda array: array, lambda array: {"layers": [array]}])
def test_then_compares_arrays_among_parameters(wrap: Any) -> None:
    first = Job(ones, params={"model": wrap(np.zeros(3))})
    assert "model" in first.then(Job(same, params={"model": wrap(np.zeros(3))})).params
    for other in (np.ones(3), np.zeros(1), 0):
        with pytest.raises(JobDefinitionError, match="both jobs set parameter 'model'"):
            first.then(Job(same, params={"model": wrap(other)}))


@pytest.fixture
def plain_file(tmp_path: Path) -> Iterator[Path]:
    yield tmp_path / "plain.py"
    replace_job()


def test_a_file_of_plain_functions_may_make_every_setting(plain_file: Path) -> None:
    settings = {**SETTINGS, "name": "word count"}
    lines = [f"{name} = {value!r}" for name, value in settings.items()]
    plain_file.write_text("\n".join(["mapper = lambda line: []", *lines]))
    job, _, _ = load(str(plain_file), {})
    assert {name: getattr(job, name) for name in settings} == settings


def test_variables_of_a_plain_file_that_only_share_a_name_are_no_settings(plain_file: Path) -> None:
    plain_file.write_text("mapper = lambda line: []\nkey = 'secret'\nfresh = {'a'}\nname = 3\nsteps = 4\n")
    job, _, _ = load(str(plain_file), {})
    assert (job.name, job.fresh, job.steps["plain"].key) == ("plain", False, ())


def test_a_plain_file_on_tables_may_name_its_key(plain_file: Path) -> None:
    plain_file.write_text(
        "from ringreduce import batch\nmapper = reducer = batch('arrow')(lambda table: table)\nkey = 'city'\n"
    )
    assert load(str(plain_file), {})[0].steps["plain"].key == "city"


@pytest.mark.parametrize("name", ["word count", "Wörter", "a/b", "x" * 65])
def test_a_job_may_have_any_name(name: str) -> None:
    result = Job(ones, name=name).run(lines=["a"], inline=True)
    assert (list(result), result.report()["job"]) == ([("a", 1)], name)


def test_batch_says_what_it_takes_instead_of_a_size() -> None:
    with pytest.raises(JobDefinitionError, match=r"@batch\(64\): .* for batches of a chosen size"):
        batch(64)  # type: ignore[call-overload]
    with pytest.raises(JobDefinitionError, match="call it from a function of your own"):
        batch("text")("".split)


def test_the_page_of_a_failed_job_has_the_traceback(tmp_path: Path) -> None:
    def price_of(line: str) -> float:
        return 1 / int(line)

    with pytest.raises(TaskFailed):
        Job(lambda line: [(line, price_of(line))]).run(lines=["0"], inline=True, report=tmp_path / "job.html")
    assert "in price_of" in (tmp_path / "job.html").read_text()


def test_the_history_hides_parameters_in_a_traceback() -> None:
    head: Any = {"summary": {"failure": None}, "stages": [], "events": [], "counters": {}, "versions": {}}
    parts = redacted({HEAD: pack_head({**head, "traceback": "KeyError: hunter2"})}, Mask(["hunter2"]))
    assert unpack_head(parts[HEAD])["traceback"] == "KeyError: ***"
