"""What the loops around a function pass."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

__all__ = ["Transform"]

Transform = Callable[[Iterator[Any]], Iterator[Any]]
"""Takes rows, and gives their results."""
