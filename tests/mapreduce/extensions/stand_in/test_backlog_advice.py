"""A line about a pool's number of workers comes once, and only if it is true."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from mapreduce.extensions.calls import call_notices
from mapreduce.extensions.calls.direct.decisions import Policy
from mapreduce.extensions.calls.direct.dispatcher import Backlog
from mapreduce.extensions.calls.direct.owner import Owner
from mapreduce.extensions.calls.direct.sites import SiteReady
from mapreduce.extensions.stand_in import backlog_advice


@pytest.fixture
def lines(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    lines: list[str] = []
    monkeypatch.setattr(call_notices, "_mentioned", [])
    return lines


def wait_a_minute(lines: list[str], asked: int) -> None:
    """Let 100 calls wait on three peers of four slots."""
    owner = Owner(Policy(), lambda _: True)
    owner.limit_sites(asked)
    for site in range(3):
        owner.receive(SiteReady(site, 4), 0.0)
    calls: Any = SimpleNamespace(counts_processes=False)
    held: Any = lambda: calls  # noqa: E731  # as a weak reference is called
    backlog = Backlog()
    backlog.on_lasting = lambda *counts: backlog_advice.explain_backlog(held, lines.append, asked, *counts)
    for now in range(60):
        backlog.advance(now, calls=100, slots=owner.all_slots, max_workers=owner.workers)


def test_a_number_that_leaves_slots_idle_is_mentioned_once_with_the_option(lines: list[str]) -> None:
    for asked in (2, 2, 3):
        wait_a_minute(lines, asked)
    (line,) = lines
    assert "6 of the ring's 12 slots" in line
    assert line.endswith("--workers 12")


@pytest.mark.parametrize("asked", [4, 12, 64])
def test_nothing_is_said_if_no_slot_is_idle(lines: list[str], asked: int) -> None:
    wait_a_minute(lines, asked)
    assert lines == []
