"""Bytecode tells which functions can only return None."""

from functools import partial
from typing import Any

import pytest

from mapreduce.system.return_values import can_only_return_none

BODIES = {
    "t.sort()": True,
    "if t: return\n t.sort()": True,
    "for row in t:\n  if row: return None": True,
    "with t:\n  t.sort()": True,
    "try: t.sort()\n except KeyError: pass\n finally: t.close()": True,
    "def inner(): return t": True,
    "if t: return t": False,
    "return t or None": False,
    "return t if t else None": False,
    "with t: return t": False,
    "try: return t\n finally: t = None": False,
    "return 'None'": False,
    "return ()": False,
    "yield t": False,
    "raise KeyError": False,
}


@pytest.mark.parametrize("body", BODIES)
def test_a_function_is_judged_by_all_its_returns(body: str) -> None:
    names: dict[str, Any] = {}
    exec(f"def f(t):\n {body}", names)
    model = type("Model", (), {"__call__": names["f"]})
    for function in (names["f"], partial(names["f"]), model, model(), model().__call__):
        assert can_only_return_none(function) is BODIES[body]


def test_a_builtin_may_return_anything() -> None:
    assert not can_only_return_none(print)
