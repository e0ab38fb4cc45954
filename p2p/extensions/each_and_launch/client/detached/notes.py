"""Dataclasses as JSON files, which unlike msgpack can hold paths that are not UTF-8.

Reads and writes files.
"""

from __future__ import annotations

import json
from dataclasses import asdict
from pathlib import Path
from typing import Any, TypeVar

from msgspec import convert

T = TypeVar("T")


def write_note(file: str, note: Any) -> None:
    """Store a dataclass."""
    Path(file).write_text(json.dumps(asdict(note)), encoding="ascii")


def read_note(file: str, kind: type[T]) -> T:
    """Return a stored dataclass, or some of its fields."""
    return convert(json.loads(Path(file).read_bytes()), kind)
