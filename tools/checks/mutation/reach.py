"""A pytest plugin: writes down which of the project's functions each test enters, and how long it takes.

``pytest -p tools.checks.mutation.reach`` writes JSON to the file that the environment names in `REACH_FILE`.
Only calls are traced, not lines, so tests stay fast enough. What runs in other processes is not seen.
"""

from __future__ import annotations

import json
import os
import sys
import threading
import time
from collections.abc import Generator
from pathlib import Path
from types import CodeType, FrameType
from typing import Any

import pytest

PACKAGES = ("membership", "mapreduce", "p2p")
REACH_FILE = "RINGREDUCE_REACH_FILE"

_ROOT = f"{Path.cwd()}{os.sep}"  # tests may go elsewhere
_OURS = tuple(f"{_ROOT}{package}{os.sep}" for package in PACKAGES)

_entered: set[CodeType] = set()  # by the test that runs, or by a fixture that several tests share
_files: dict[str, dict[str, Any]] = {}


def _on_call(frame: FrameType, _event: str, _argument: object) -> None:
    _entered.add(frame.f_code)


def _about(test: str) -> dict[str, Any]:
    """What is known of the file of a test."""
    return _files.setdefault(test.partition("::")[0], {"shared": [], "unfit": [], "tests": {}})


def _names(codes: set[CodeType]) -> list[str]:
    """Functions as `membership/ring.py:Ring.owners`; nested ones count for the function around them."""
    return sorted(
        {
            f"{code.co_filename[len(_ROOT) :]}:{code.co_qualname.split('.<')[0]}"
            for code in codes
            if code.co_filename.startswith(_OURS)
        }
    )


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Trace one test, its fixtures included."""
    about = _about(item.nodeid)
    _entered.clear()
    began = time.process_time()
    threading.settrace(_on_call)
    sys.settrace(_on_call)
    try:
        return (yield)
    finally:
        sys.settrace(None)
        threading.settrace(None)
        about["tests"][item.nodeid] = {
            "cpu_s": round(time.process_time() - began, 4),
            "enters": _names(_entered),
        }


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(
    fixturedef: pytest.FixtureDef[object], request: pytest.FixtureRequest
) -> Generator[None, object, object]:
    """Remember what a fixture of many tests enters: it counts for all of them."""
    before = set(_entered)
    try:
        return (yield)
    finally:
        if fixturedef.scope != "function":
            _about(request.node.nodeid)["shared"] += _names(_entered - before)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Mark tests that do not pass without any slip: they could not tell."""
    if not report.passed:
        _about(report.nodeid)["unfit"].append(report.nodeid)


def pytest_sessionfinish() -> None:
    """Write what was seen."""
    Path(os.environ[REACH_FILE]).write_text(json.dumps(_files), encoding="utf-8")
