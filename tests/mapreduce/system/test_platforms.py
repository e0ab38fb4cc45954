"""What differs between systems and between releases of Python."""

from __future__ import annotations

import sys
from types import SimpleNamespace

import pytest

from mapreduce import Job
from mapreduce.reports.traces.sampler import _kind_of
from mapreduce.system import machine
from mapreduce.system.warning_lines import forget_warnings


@pytest.mark.parametrize(
    ("platform", "memory_bytes", "warns"),
    [("darwin", 1 << 30, True), ("darwin", None, False), ("linux", 1 << 30, False)],
)
def test_a_memory_limit_says_where_it_is_not_enforced(
    platform: str,
    memory_bytes: int | None,
    warns: bool,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(machine, "sys", SimpleNamespace(platform=platform, version_info=sys.version_info))
    forget_warnings()
    Job(lambda line: [(line, 1)]).run(lines=["a"], memory_bytes=memory_bytes, inline=True)
    assert ("--memory is enforced only on Linux" in capsys.readouterr().err) == warns


def test_the_frame_that_python_puts_below_a_constructor_is_not_the_users() -> None:
    assert _kind_of("__init__") == _kind_of("<shim>") != _kind_of("__init__.py")
