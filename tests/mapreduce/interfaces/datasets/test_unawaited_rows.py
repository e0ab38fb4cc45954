"""A coroutine at the end of a chain is an error, also in the actions that store no rows."""

from functools import wraps

import pytest
import ringreduce as rr

pytestmark = [
    pytest.mark.usefixtures("inline"),
    pytest.mark.filterwarnings("ignore:coroutine .* was never awaited"),
]


async def send(order):
    pass


@wraps(send)
def decorated(order):
    return send(order)


FUNCTIONS = {
    "decorator": decorated,
    "held": lambda order: {"order": order, "sent": send(order)},
    "a later row": lambda order: send(order) if order == 3 else None,
    "held by a later row": lambda order: (order, send(order)) if order == 3 else None,
}
ACTIONS = {
    "collect": lambda rows: rows.collect(),
    "count": lambda rows: rows.count(),
    "counters": lambda rows: rows.counters(),
    "filtered count": lambda rows: rows.filter(lambda _: True).count(),
}


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"threads": True}, {"on_bad_record": "skip:9"}], ids=str)
@pytest.mark.parametrize("action", ACTIONS)
@pytest.mark.parametrize("function", FUNCTIONS)
def test_an_action_refuses_a_coroutine(function, action, options):
    with pytest.raises(rr.JobError, match=r"which nothing awaits.*return await send\(row\)"):
        ACTIONS[action](rr.items(range(5), per_task=5).map(FUNCTIONS[function], **options))


def test_rows_that_cannot_be_stored_are_still_counted():
    def rows(number):
        held = []
        held += [held] * 100
        return (row for row in ()) if number else held

    assert rr.items(range(5), per_task=5).map(rows).count() == 5
    assert rr.items([]).map(rows).count() == 0
