"""The work of a copy is used only if one process would have done the same. The copies here are fakes."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from mapreduce.tasks.ranges import parallel
from mapreduce.tasks.ranges.state import Unverifiable


class Reduction:
    """Four ranges, each of which gives one pair: its number and the kind of process that has reduced it."""

    def __init__(self) -> None:
        self.state = Mock(may_write_files=False)
        self.failing_range = -1
        self.unforkable_range = -1
        self.reducer = Mock()
        self._copies: list[Mock] = []

    def fork(self, _ranges: object, start: int, stop: int, *_: object) -> Mock:
        if start == self.unforkable_range:
            raise OSError
        copy = Mock(is_running=False, stop=stop, close=Mock(return_value=0.0))
        copy.failure.return_value = "it has changed the state" if start == self.failing_range else ""
        copy.results.return_value = [[(number, "copy")] for number in range(start, stop)]
        self._copies.append(copy)
        return copy

    def processes(self) -> list[str]:
        ranges = Mock(count=4, done=0, reduce=lambda start, stop: [[(n, "own")] for n in range(start, stop)])
        reducing = parallel.Parallel(Mock(reducer=self.reducer), Mock(ask=lambda _: 3), "")
        pairs = [pair for chunk in reducing.reduce(ranges, 1.0, Mock()) for pair in chunk]
        assert [number for number, _ in pairs] == list(range(ranges.done))
        assert all(copy.close.call_count == 1 for copy in self._copies)
        if ranges.done <= 2:
            assert not list(reducing.reduce(ranges, 1.0, Mock()))
        return [process for _, process in pairs]


@pytest.fixture
def reduction(monkeypatch: pytest.MonkeyPatch) -> Reduction:
    reduction = Reduction()
    monkeypatch.setattr(parallel, "RangeFork", reduction.fork)
    monkeypatch.setattr(parallel, "State", Mock(return_value=reduction.state))
    monkeypatch.setattr(parallel, "class_lookup", Mock(looked_up={("job", "Value")}, find=lambda *name: name))
    monkeypatch.setattr(parallel, "task", Mock())
    monkeypatch.setattr(parallel, "can_be_copied", lambda: True)
    monkeypatch.setattr(parallel, "available_memory_bytes", lambda: 1 << 50)
    return reduction


def test_results_are_used_in_key_order(reduction: Reduction) -> None:
    assert reduction.processes() == ["own", "copy", "copy", "copy"]


def test_the_state_includes_the_classes_of_keys_and_values(reduction: Reduction) -> None:
    reduction.processes()
    assert parallel.State.call_args.args[0] == [reduction.reducer, ("job", "Value")]


def test_no_copy_counts_if_the_first_range_has_changed_the_state(reduction: Reduction) -> None:
    reduction.state.is_unchanged.return_value = False
    assert reduction.processes() == ["own"]


def test_a_reducer_that_may_write_files_never_runs_unguarded_beside_copies(reduction: Reduction) -> None:
    reduction.state.may_write_files = True
    assert reduction.processes() == ["copy"] * 4


def test_a_failed_copy_is_discarded_with_all_later_ones(reduction: Reduction) -> None:
    reduction.failing_range = 2
    assert reduction.processes() == ["own", "copy"]


def test_a_failed_fork_skips_no_range(reduction: Reduction) -> None:
    reduction.unforkable_range = 2
    assert reduction.processes() == ["own", "copy"]


def test_state_without_a_digest_gets_no_copy(reduction: Reduction) -> None:
    parallel.State.side_effect = Unverifiable("a socket")
    assert reduction.processes() == []


@pytest.mark.parametrize(("safe_checks", "expected"), [(0, []), (3, ["own", "copy", "copy"])])
def test_a_process_is_not_forked_once_it_has_threads(
    reduction: Reduction, monkeypatch: pytest.MonkeyPatch, safe_checks: int, expected: list[str]
) -> None:
    answers = iter([True] * safe_checks)
    monkeypatch.setattr(parallel, "can_be_copied", lambda: next(answers, False))
    assert reduction.processes() == expected
