"""One fault never changes the answer of a function with state."""

import os

import pytest

from mapreduce.engines.local.local_attempts import LocalAttempts
from mapreduce.tasks.common.orders import TaskDone, TaskError
from tests.mapreduce.tasks.state_programs import FAULTS, Program
from tests.seeds import seeds

FIRST_SEED = int(os.environ.get("FIRST_SEED", "0"))


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    return tmp_path


def lose_each_stages_first_output(monkeypatch):
    take = LocalAttempts._take
    hit = []

    def losing(self, stage, child, event):
        if isinstance(event, TaskDone) and stage not in hit:
            hit.append(stage)
            event = TaskError(event.task, event.attempt, "EnvironmentFailed", "its output is lost")
        take(self, stage, child, event)

    monkeypatch.setattr(LocalAttempts, "_take", losing)


def check(program, folder, **options):
    assert program.run(folder, **options) == program.expected(folder), program
    assert (folder / "tripped-0").exists() == (program.fault not in ("lost output", "sample"))


def check_embedded(seed, folder, monkeypatch):
    program = Program.drawn(seed)
    if program.fault == "lost output":
        lose_each_stages_first_output(monkeypatch)
    check(program, folder, workers=program.workers)


@pytest.mark.parametrize("seed", range(2 * len(FAULTS)))
def test_one_fault_leaves_the_answer_of_plain_python(seed, folder, monkeypatch):
    check_embedded(seed, folder, monkeypatch)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(FIRST_SEED + 12, FIRST_SEED + 1012, 4)))
def test_so_it_does_for_many_programs(seed, tmp_path):
    for one in range(seed, seed + 4):
        with pytest.MonkeyPatch.context() as patch:
            (folder := tmp_path / str(one)).mkdir()
            patch.syspath_prepend(folder)
            check_embedded(one, folder, patch)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(FIRST_SEED, FIRST_SEED + 90)))
def test_so_it_does_on_a_ring(seed, folder, shared_ring):
    check(Program.drawn(seed, [one for one in FAULTS if one != "lost output"]), folder, on=shared_ring)
