"""Whatever goes wrong while a call's outcome is opened, its future gets an error."""

from __future__ import annotations

import pickle
import sys
from concurrent.futures import Future
from types import SimpleNamespace

import pytest

from mapreduce.extensions.calls.call_endings import settle
from mapreduce.extensions.calls.call_mapper import RAISED
from mapreduce.system.masks import Mask


def test_a_calls_exception_arrives_when_no_more_modules_can_be_loaded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(sys.modules, "mapreduce.reports.report.tracebacks", None)
    outcome = SimpleNamespace(kind=RAISED, value=pickle.dumps((pickle.dumps(KeyError("x")), "frames")))
    future: Future[None] = Future()
    settle(future, outcome, Mask([]))
    error = future.exception(timeout=0)
    assert isinstance(error, KeyError)
    assert "frames" in str(error.__cause__)
