"""An action warns before it repeats a waiting function that has already run on all rows."""

import sys
from contextlib import suppress

import pytest
import ringreduce as rr

from mapreduce.system.warning_lines import forget_warnings

pytestmark = pytest.mark.usefixtures("inline")

WARNING = "has already run on all these rows"


@pytest.fixture(autouse=True)
def _new_warnings():
    forget_warnings()


def fetch(row):
    print("called", file=sys.stderr)
    return row


async def awaited(row):
    return fetch(row)


def fetched(**options):
    return rr.items(range(6)).map(fetch, threads=True, **options)


def failed(rows):
    with suppress(rr.JobError):
        rows.map(lambda row: 1 / 0, max_attempts=1).collect()


ACTIONS = {
    "collect": lambda rows: rows.collect(),
    "count": lambda rows: rows.filter(bool).count(),
    "write": lambda rows: rows.write_json("out", overwrite=True),
    "write_csv": lambda rows: rows.map(lambda row: {"n": row}).write_csv("out", overwrite=True),
    "loop": lambda rows: [row for row in rows],  # noqa: C416
    "take of a sort": lambda rows: rows.sort().take(1),
    "sample": lambda rows: rows.sample(0.5).collect(),
    "right table": lambda rows: rr.items([(1, 1)]).join(rows.map(lambda n: (n, n)), broadcast=True).count(),
}


@pytest.mark.parametrize("action", ACTIONS)
def test_only_the_second_action_warns_and_before_its_first_call(action, capsys):
    rows = fetched()
    ACTIONS[action](rows)
    assert WARNING not in capsys.readouterr().err
    ACTIONS[action](rows)
    before, _, _ = capsys.readouterr().err.partition("called\n")
    assert all(text in before for text in ("warning: map(fetch) at ", WARNING, "keep()", "cache="))


@pytest.mark.parametrize(
    ("function", "options"), [(awaited, {}), (fetch, {"per_minute": 1e9}), (fetch, {"threads": True})]
)
def test_the_same_function_may_be_given_to_the_same_rows_again(function, options, capsys):
    numbers = rr.items(range(6))
    numbers.map(function, **options).count()
    numbers.map(function, **options).count()
    assert WARNING in capsys.readouterr().err


@pytest.mark.slow
def test_a_loop_over_flowing_rows_counts_once_it_has_ended(capsys):
    with rr.session(workers=1):
        rows = rr.items(range(6)).map(abs, threads=True)
        for _ in rows:
            break
        assert len(list(rows)) == 6
        assert WARNING not in capsys.readouterr().err
        next(iter(rows))
    assert WARNING in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize(
    "first",
    [lambda rows: rows.take(2), lambda rows: rows.show(2), lambda rows: rows.limit(2).count(), failed],
)
def test_no_warning_follows_some_rows_or_a_failure(first, capsys):
    rows = fetched()
    first(rows)
    rows.collect()
    assert WARNING not in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize(
    "rows", [lambda: fetched().keep(), lambda: fetched(cache="c"), lambda: rr.items([1]).map(fetch)]
)
def test_kept_cached_and_plain_functions_get_no_warning(rows, capsys):
    dataset = rows()
    dataset.count()
    dataset.collect()
    assert WARNING not in capsys.readouterr().err


@pytest.mark.slow
def test_another_function_or_other_rows_get_no_warning(capsys):
    numbers = rr.items(range(6))
    numbers.map(fetch, threads=True).count()
    numbers.map(abs, threads=True).count()
    numbers.filter(fetch, threads=True).count()
    numbers.map(abs).map(fetch, threads=True).count()
    assert WARNING not in capsys.readouterr().err


def test_a_keep_that_comes_too_late_gets_the_warning(capsys):
    rows = fetched()
    rows.count()
    rows.keep().count()
    assert WARNING in capsys.readouterr().err
