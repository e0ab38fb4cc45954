"""A script gets the Python that it was written for."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from mapreduce.extensions.streaming.tasks import resolve_interpreter


def install(path: Path, *, compiles: bool) -> None:
    """Write a stand-in for an interpreter, which prints its path as a shim does."""
    path.write_text(f'#!/bin/sh\necho "$0"\nexit {0 if compiles else 1}\n')
    path.chmod(0o755)


@pytest.mark.parametrize(
    ("asked", "source", "is_python_2", "chosen"),
    [
        ("python", "print 1", True, "python2.7"),
        ("/missing/python", "print 1", True, "python2.7"),
        ("python", "print(1)", True, "python"),
        ("python", "print(", False, "python"),
        ("python2", "print(1)", True, "python2.7"),
        ("python3", "print 1", True, None),
    ],
)
def test_python_2_is_chosen_if_a_script_asks_for_it_or_needs_it(
    tmp_path: Path, asked: str, source: str, is_python_2: bool, chosen: str | None
) -> None:
    install(tmp_path / "python", compiles=False)
    install(tmp_path / "python2.7", compiles=is_python_2)
    script = tmp_path / "map.py"
    script.write_text(f"#!/usr/bin/env {asked}\n{source}\n")
    for command in ([str(script)], [asked, "-u", "map.py"]):
        found = resolve_interpreter(command, str(tmp_path), str(tmp_path))
        assert found[0] == (str(tmp_path / chosen) if chosen else sys.executable)
