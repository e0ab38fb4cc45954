"""A pytest plugin: keeps the id of the running test in a file, where it outlives a crash or a hang."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

LAST_TEST_FILE = "RINGREDUCE_LAST_TEST_FILE"

# Read once: tests clear their environment.
_path = os.environ.get(LAST_TEST_FILE, os.devnull)


def pytest_runtest_logstart(nodeid: str) -> None:
    """Note the test that begins."""
    Path(_path).write_text(nodeid, encoding="utf-8")


def pytest_collectreport(report: pytest.CollectReport) -> None:
    """Note a file that cannot be imported."""
    if report.failed:
        Path(_path).write_text(report.nodeid, encoding="utf-8")
