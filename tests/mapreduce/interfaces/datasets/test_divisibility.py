"""What the user says about dividing tasks reaches the steps, and changes neither parts nor reuse."""

from __future__ import annotations

import gzip
from collections.abc import Callable, Iterator
from operator import add
from pathlib import Path
from typing import Any

import click
import pytest
import ringreduce as rr

from mapreduce.errors import JobDefinitionError
from mapreduce.interfaces.cli.job_flags import job_flags, options_from
from mapreduce.interfaces.datasets.slicing import rewriting, sizing
from mapreduce.packing.specs.configuring import configured
from mapreduce.packing.specs.options import checked

Rows = rr.Dataset[Any]


@pytest.fixture(autouse=True)
def _input(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("in").write_text("".join(f"{number}\n" for number in range(40)))


class Cached:
    def __init__(self) -> None:
        self.seen: dict[Any, Any] = {}

    def __call__(self, row: Any) -> Any:
        self.seen[row] = (row, 1)
        return self.seen[row]


def pairs(*record: Any) -> Iterator[tuple[Any, int]]:
    yield record[0], 1


def last_step(job: rr.Job, **options: Any) -> rr.Step:
    return configured(job, checked(options))[0].steps[job.last_step]


def planned(rows: Rows, slots: int, **options: Any) -> list[rr.Step]:
    with rr.session(workers=slots, **options) as session:
        return list(rewriting.sliced(session, rows.job(), is_written=False).steps.values())


@pytest.mark.parametrize(
    ("own", "of_run", "expected"),
    [(None, None, None), (True, None, True), (None, True, True), (True, False, False), (False, True, False)],
)
def test_a_job_and_its_run_may_both_declare_and_false_wins(own: Any, of_run: Any, expected: Any) -> None:
    assert last_step(rr.Job(pairs, divisible=own), divisible=of_run).divisible is expected


@pytest.mark.parametrize(
    ("words", "expected"), [([], None), (["--divisible"], True), (["--no-divisible"], False)]
)
def test_the_flag_has_three_states(words: list[str], expected: bool | None) -> None:
    context = click.Command("run", params=job_flags(without=())).make_context("run", words)
    assert options_from(context.params)["divisible"] is expected


def test_a_wrong_or_misplaced_declaration_is_refused() -> None:
    wrong: Any = "no"
    with pytest.raises(JobDefinitionError, match="expected True or False"):
        rr.read("in").map(str, divisible=wrong)
    with pytest.raises(JobDefinitionError, match="give divisible= to each Step"):
        rr.Job(steps={"one": rr.Step(mapper=pairs)}, divisible=False)


@pytest.mark.parametrize("second", [True, False, None])
def test_functions_share_a_step_that_is_divisible_only_if_all_are(second: bool | None) -> None:
    (step,) = rr.read("in").map(Cached, divisible=True).filter(bool, divisible=second).job().steps.values()
    assert step.divisible is second


def test_a_declaration_outlasts_a_reducer_but_covers_no_other_function() -> None:
    declared = rr.read("in").map(Cached, divisible=True)
    step = last_step(declared.reduce_by_key(add).job())
    assert (step.divisible, step.is_sliceable) == (None, True)
    assert not last_step(declared.map(Cached).job()).is_sliceable


@pytest.mark.slow
@pytest.mark.parametrize(("own", "of_session"), [(None, None), (True, None), (None, True)])
def test_only_an_undeclared_function_gets_all_rows_for_its_state(
    own: Any, of_session: Any, capfd: pytest.CaptureFixture[str]
) -> None:
    with rr.session(workers=1, divisible=of_session):
        rr.items(range(3)).map(Cached, divisible=own).collect()
    assert ("all rows in order" in capfd.readouterr().err) is not bool(own or of_session)


def shown(row: str) -> str:
    print("called")
    return row


@pytest.mark.slow
def test_kept_tasks_are_reused_after_a_declaration(capfd: pytest.CaptureFixture[str]) -> None:
    for divisible in (None, True, False):
        with rr.session(inline=True):
            rr.read("in").map(shown, divisible=divisible).keep("rows").count()
        assert ("called" in "".join(capfd.readouterr())) is (divisible is None)


CHOICES: list[tuple[str, Callable[[], Rows]]] = [
    ("whole_files=True", lambda: rr.read("in", whole_files=True)),
    ("split_bytes=", lambda: rr.read("in", split_bytes=50)),
    ("per_task=", lambda: rr.items(range(9), per_task=3)),
    ("repartition(1)", lambda: rr.read("in").repartition(1)),
    ("partitions=1", lambda: rr.read("in").sort(partitions=1)),
    ("", lambda: rr.read("in", whole_files=False)),
    ("", lambda: rr.read("in", whole_files=True).sort()),
    ("", lambda: rr.read("in").sort().limit(5)),
]


@pytest.mark.parametrize(("option", "source"), CHOICES)
def test_chosen_tasks_stay_whole_up_to_the_next_shuffle(option: str, source: Callable[[], Rows]) -> None:
    rows = source().map(str, divisible=True)
    assert last_step(rows.job()).whole_maps == option
    assert last_step(rows.map(str, max_attempts=1).job()).whole_maps == option


def test_they_stay_whole_in_a_later_job_too() -> None:
    jobs: list[rr.Job] = []
    with rr.session(inline=True) as session:
        rows = rr.read("in").repartition(1).keep()
        rows.count()
        run = session.run

        def noting(job: rr.Job, **options: Any) -> rr.Result:
            jobs.append(job)
            return run(job, **options)

        vars(session)["run"] = noting
        rows.map(str).collect()
    assert jobs[0].steps["map"].whole_maps == "repartition(1)"


def test_a_job_keeps_its_chosen_tasks_whole() -> None:
    job = rr.Job(pairs, pairs)
    assert last_step(job) is job.steps["main"]
    assert last_step(job, split_bytes=50).whole_maps == "split_bytes="
    assert last_step(job, partitions=1).whole_reduces == "partitions=1"
    later = last_step(rr.Job(pairs, pairs, partitions=1).then(job))
    assert (later.whole_maps, later.whole_reduces) == ("partitions=1", "")


def test_two_slots_divide_nothing_unchecked() -> None:
    steps = planned(rr.read("in").map(str).sort().map(str), 2)
    assert [step.is_sliceable for step in steps] == [False, False]


@pytest.mark.parametrize("slots", [3, 32])
def test_what_may_be_sliced_is_marked_from_three_slots_on(slots: int) -> None:
    assert planned(rr.read("in").map(str), slots)[0].is_sliceable
    assert planned(rr.read("in").sort().map(str), slots)[-1].is_sliceable
    assert not planned(rr.read("in").map(Cached), slots)[0].is_sliceable


def test_a_large_file_that_is_never_sliced_is_not_marked(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sizing, "MAX_COUNTED_BYTES", 10)
    Path("in.gz").write_bytes(gzip.compress(Path("in").read_bytes()))
    assert planned(rr.read("in").map(str), 4)[0].is_sliceable
    assert not planned(rr.read("in.gz").map(str), 4)[0].is_sliceable
    assert not planned(rr.read("in", rr.Csv()).map(str), 4)[0].is_sliceable


def test_a_declaration_allows_or_forbids_slices() -> None:
    assert planned(rr.read("in").map(Cached, divisible=True), 32)[0].slices
    assert planned(rr.read("in").map(Cached), 32, divisible=True)[0].slices
    assert not planned(rr.read("in").map(str, divisible=False), 32)[0].slices
