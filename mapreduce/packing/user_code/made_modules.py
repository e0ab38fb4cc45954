"""Specs for the modules that we make by ourselves, without an import.

Since Python 3.15, formatting a traceback warns of each module whose spec has no loader. If the program turns
warnings into errors, that would hide its own exception.
"""

from __future__ import annotations

from importlib.machinery import ModuleSpec
from typing import Any, cast


class _NoLoader:
    """Offers neither code nor source, so all who ask treat the module as one without a loader."""

    def __init__(self, note: str) -> None:
        self._note = note

    def __repr__(self) -> str:
        return self._note


def spec_without_file(name: str, note: str = "made by ringreduce") -> ModuleSpec:
    """Return a spec that holds only a module's name, and a note that the module's `repr` shows."""
    return ModuleSpec(name, cast("Any", _NoLoader(note)))
