"""Carries one thread's settings to another that submits calls on its behalf.

Shell: looks at the modules of this process.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import ExitStack
from contextvars import copy_context
from typing import TypeVar

T = TypeVar("T")


class ThreadSettings:
    """The creating thread's context variables, such as decimal's, and its settings of scikit-learn."""

    def __init__(self) -> None:
        self._context = copy_context()
        self._sklearn = sys.modules["sklearn"].get_config() if "sklearn" in sys.modules else None

    def run(self, action: Callable[[], T]) -> T:
        """Call `action` under these settings. Several threads may do so at once."""
        with ExitStack() as stack:
            if self._sklearn is not None:
                stack.enter_context(sys.modules["sklearn"].config_context(**self._sklearn))
            return self._context.copy().run(action)
