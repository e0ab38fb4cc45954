"""How users write a number of bytes."""

from __future__ import annotations

import re

_SIZE = re.compile(r"\s*([0-9]+(?:\.[0-9]+)?)\s*([a-z]*)\s*", re.IGNORECASE | re.ASCII)
_POWERS = {"": 0, "k": 1, "m": 2, "g": 3, "t": 4}


def parse_size(text: str) -> int:
    """Return the bytes that `text` stands for: "4096", "100k", "32MiB", "1.5G", "10MB".

    As with dd and ulimit, `k`, `M`, `G`, `T` and `KiB` … `TiB` are powers of 1024; `kB` … `TB` are powers of
    1000.  Upper and lower case are the same.

    Raises:
        ValueError: it is no size, or less than one byte.
    """
    match = _SIZE.fullmatch(text)
    unit = match[2].lower() if match else ""
    base = 1000 if unit.endswith("b") and not unit.endswith("ib") and len(unit) > 1 else 1024
    letter = unit.removesuffix("b").removesuffix("i")
    if not match or letter not in _POWERS or unit in ("i", "ib"):
        raise ValueError(f"{text!r} is not a size: write bytes, or a number with k, M, G, KiB, MiB or GiB")
    number = float(match[1]) if "." in match[1] else int(match[1])
    size = int(number * base ** _POWERS[letter])
    if size < 1:
        raise ValueError(f"{text!r} is less than one byte")
    return size
