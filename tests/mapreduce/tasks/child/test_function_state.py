"""Which functions may have state, by their code and by their user's word."""

import functools
import operator
from contextlib import suppress

import pytest
import ringreduce as rr

from mapreduce.engines.local.job_run import JobRun
from mapreduce.planned import PlannedStep
from mapreduce.tasks.child.function_state import may_have_state

seen = set()
NAMES = {"a": "b"}


def has_state(row):
    seen.add(row)
    return [(row, 1)]


def has_none(row):
    return [(NAMES.get(row), 1)]


def remembers(key, values):
    seen.add(key)
    return [(key, sum(values))]


def adds(key, values):
    return [(key, sum(values))]


class Model:
    def __init__(self):
        self.names = {"a": "b"}

    def __call__(self, row):
        return [(self.names.get(row), 1)]


@functools.cache
def model():
    return {"a": "b"}


class Unreadable:
    def __call__(self, row):
        return []

    @property
    def __class__(self):
        raise RuntimeError


class Planned(Exception):
    pass


@pytest.fixture
def verdicts(monkeypatch, tmp_path):
    """Return for each stage of a program whether it may have state. The program does not run."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "in").write_text("a\n")
    found = []

    def judge(self, _sources):
        for step in self._job.steps.values():
            found.extend(may_have_state(step, kind) for kind in ["map", "reduce"][: 2 - step.map_only])
        raise Planned

    def of(program, **options):
        found.clear()
        with suppress(Planned), rr.session(inline=True, **options):
            program.run("in", inline=True, **options) if isinstance(program, rr.Job) else program().collect()
        return list(found)

    monkeypatch.setattr(JobRun, "run", judge)
    return of


@pytest.mark.parametrize(
    ("job", "options", "expected"),
    [
        (rr.Job(has_none, adds, combiner=adds), {}, [False, False]),
        (rr.Job(has_state, adds), {}, [True, False]),
        (rr.Job(has_none, remembers), {}, [False, True]),
        (rr.Job(has_none, adds, combiner=remembers), {}, [True, False]),
        (rr.Job(has_none, adds, teardown=seen.clear), {}, [True, True]),
        (rr.Job(Model), {}, [False]),
        (rr.Job(lambda row: [(model().get(row), 1)]), {}, [False]),
        (rr.Job(has_state, remembers, divisible=True), {}, [False, False]),
        (rr.Job(has_state, remembers), {"divisible": True}, [False, False]),
        (rr.Job(has_none, adds, divisible=False), {"divisible": True}, [True, True]),
        (rr.Job(has_none, adds, divisible=True), {"divisible": False}, [True, True]),
        (rr.Job(has_none, rr.identity, divisible=False), {}, [True, False]),
        (rr.Job(has_none, adds, partitions=1), {}, [False, True]),
        (rr.Job(has_none, adds), {"partitions": 1, "divisible": True}, [False, True]),
        (rr.Job(has_none, remembers, partitions=1, divisible=True), {}, [False, False]),
        (rr.Job(has_none, adds), {"split_bytes": 100}, [False, False]),
    ],
)
def test_a_jobs_functions(verdicts, job, options, expected):
    assert verdicts(job, **options) == expected


def whole():
    return rr.read("in", whole_files=True)


@pytest.mark.parametrize(
    ("program", "options", "expected"),
    [
        (lambda: rr.read("in").map(has_none).map(Model), {}, False),
        (lambda: rr.read("in").map(has_state, divisible=True), {}, False),
        (lambda: rr.read("in").map(has_state).map(has_none, divisible=True), {}, True),
        (lambda: rr.read("in").map(has_state, divisible=True).map(has_none), {}, False),
        (lambda: rr.read("in").map(has_state), {"divisible": True}, False),
        (lambda: rr.read("in").map(has_none, divisible=False), {"divisible": True}, True),
        (lambda: rr.read("in", rr.reader(has_state)).map(has_none, divisible=True), {}, True),
        (lambda: rr.read("in", rr.reader(has_none)).map(has_state, divisible=True), {}, False),
        (lambda: rr.read("in").sort(has_state), {}, True),
        (lambda: rr.read("in").flat_map(has_none).group(remembers), {}, True),
        (lambda: rr.read("in").flat_map(has_none).reduce_by_key(lambda a, b: seen.add(a) or b), {}, True),
        (lambda: whole().map(has_none), {}, True),
        (lambda: whole().map(has_none), {"divisible": True}, True),
        (lambda: whole().map(has_none, divisible=True), {}, False),
        (lambda: whole().flat_map(has_none, divisible=True).reduce_by_key(operator.add), {}, False),
        (lambda: rr.read("in").repartition(1).map(has_none), {"divisible": True}, True),
        (lambda: rr.read("in").repartition(1).map(has_none, divisible=True), {}, False),
        (lambda: rr.read("in").map(has_none).repartition(1), {}, False),
    ],
)
def test_a_datasets_functions(verdicts, program, options, expected):
    assert any(verdicts(program, **options)) == expected


def test_what_cannot_be_read_may_have_state():
    hidden = Unreadable()
    assert may_have_state(PlannedStep(mapper=lambda row: hidden(row)), "map")  # noqa: PLW0108


def test_a_container_that_was_empty_when_the_job_was_submitted_is_state():
    assert may_have_state(PlannedStep(mapper=has_none, empty_names=("NAMES",)), "map")


class Remembering:
    def batches(self, split, _batch_bytes):
        seen.add(split.name)


@pytest.mark.parametrize(
    ("reader", "expected"),
    [(rr.reader(has_state), True), (rr.reader(has_none), False), (Remembering(), True), (rr.Text(), False)],
)
def test_a_users_reader_is_one_of_its_functions(reader, expected):
    assert may_have_state(PlannedStep(mapper=has_none, reader=reader), "map") == expected


def test_so_is_the_reader_of_either_file_of_a_join():
    job = rr.steps.join("a", "b", "key", reader=rr.Csv(), right_reader=rr.reader(has_state))
    assert may_have_state(job.steps[job.last_step], "map")


@pytest.mark.parametrize("function", [has_state, has_none])
def test_a_task_also_runs_the_functions_of_its_follower_and_its_sides(function):
    other = PlannedStep(mapper=function)
    assert may_have_state(PlannedStep(reducer=adds, then=other), "reduce") == (function is has_state)
    assert may_have_state(PlannedStep(reducer=adds, sides={"left": other}), "map") == (function is has_state)
