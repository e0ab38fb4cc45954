"""A failed job says how many slow calls a rerun must repeat."""

import pytest
import ringreduce as rr

from mapreduce.engines import lost_calls


def picky(number):
    return 1 / (number - 30)


def error_of(rows, tmp_path):
    with rr.session(workers=1, keep_in=tmp_path), pytest.raises(rr.TaskFailed) as failed:
        rows.collect()
    return str(failed.value)


@pytest.mark.slow
def test_it_counts_the_calls_behind_the_failed_one_too(tmp_path):
    rows = rr.items(range(40)).map(picky, threads=True, concurrency=40, max_attempts=1)
    assert 'about 40 finished calls of map(picky) are lost; cache="NAME"' in error_of(rows, tmp_path)


@pytest.mark.slow
def test_it_counts_those_of_finished_tasks_and_earlier_steps(tmp_path, monkeypatch):
    monkeypatch.setattr(lost_calls, "LEAST_S", 0.0)
    monkeypatch.setattr(lost_calls, "SLOW_ROW_S", 0.0)
    rows = rr.items(range(40), per_task=10).map(abs).map(picky, max_attempts=1)
    assert "about 40 finished calls of map(abs) and 31 finished calls of map(picky)" in error_of(
        rows, tmp_path
    )


@pytest.mark.slow
def test_a_row_counts_once_however_often_its_task_has_begun(tmp_path, monkeypatch):
    monkeypatch.setattr(lost_calls, "LEAST_S", 0.0)
    monkeypatch.setattr(lost_calls, "SLOW_ROW_S", 0.0)
    rows = rr.items(range(40), per_task=40).map(picky, max_attempts=3)
    assert "about 31 finished calls" in error_of(rows, tmp_path)


@pytest.mark.slow
def test_it_says_nothing_of_quick_or_cached_calls(tmp_path, monkeypatch):
    monkeypatch.setattr(lost_calls, "LEAST_S", 60.0)
    for options in ({}, {"threads": True, "cache": "c"}):
        assert "are lost" not in error_of(rr.items(range(40)).map(picky, max_attempts=1, **options), tmp_path)


@pytest.mark.slow
def test_nor_of_calls_that_have_all_failed(tmp_path):
    rows = rr.items([30] * 20).map(picky, threads=True, max_attempts=1, fallback=lambda *_: None)
    assert error_of(rows, tmp_path).endswith("ZeroDivisionError: division by zero")
