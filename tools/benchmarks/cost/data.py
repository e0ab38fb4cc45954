"""The inputs of the benchmark, and the fingerprints by which its answers are compared.

Each line of `lines` is a random id of ten letters, a blank and a text. The text is either 88 random letters
or a line drawn from a real log. `names` has a line for each possible first three letters of an id.

This module reads and writes files.
"""

from __future__ import annotations

import base64
import random
import string
from collections.abc import Sequence
from itertools import product
from pathlib import Path

import xxhash

LETTERS = string.ascii_letters + string.digits + "+/"
BATCH_LINES = 10_000
ID_BYTES = 10
LINE_BYTES = 100
LARGE_JOIN = "large-join"


def inputs_of(job: str, cache: Path, size_bytes: int, log: Path | None = None) -> list[Path]:
    """Return a job's two files, which are made unless the cache has them."""
    return make_twins(cache, size_bytes) if job == LARGE_JOIN else make_inputs(cache, size_bytes, log)


def make_inputs(cache: Path, size_bytes: int, log: Path | None) -> list[Path]:
    """Return the files `lines` and `names`, which are made unless the cache has them."""
    logged = log.read_bytes() if log else b""
    folder = cache / f"cost-{size_bytes}-{xxhash.xxh3_64_hexdigest(logged)}"
    lines, names = folder / "lines", folder / "names"
    if not lines.exists():
        folder.mkdir(parents=True, exist_ok=True)
        keys = map("".join, product(LETTERS, repeat=3))
        names.write_text("".join(f"{key} user{number}\n" for number, key in enumerate(keys)))
        _write_lines(folder / "partial", size_bytes, logged.splitlines())
        (folder / "partial").rename(lines)
    return [lines, names]


def make_twins(cache: Path, size_bytes: int) -> list[Path]:
    """Return two files of half this size each, whose lines have the same ids and different texts."""
    lines, _ = make_inputs(cache, size_bytes // 2, None)
    twin, partial = lines.with_name("twin"), lines.with_name("partial")
    if not twin.exists():
        with lines.open("rb") as source, partial.open("wb") as file:
            file.writelines(b"%s %s\n" % (key, text[::-1]) for key, text in map(bytes.split, source))
        partial.rename(twin)
    return [lines, twin]


def _write_lines(path: Path, size_bytes: int, logged: Sequence[bytes]) -> None:
    chance = random.Random(0)
    with path.open("wb") as file:
        while file.tell() < size_bytes:
            file.write(_logged_lines(chance, logged) if logged else _random_lines(chance))


def _logged_lines(chance: random.Random, logged: Sequence[bytes]) -> bytes:
    texts = chance.choices(logged, k=BATCH_LINES)
    return b"".join(b"%s %s\n" % pair for pair in zip(_random_words(chance, ID_BYTES), texts, strict=True))


def _random_lines(chance: random.Random) -> bytes:
    lines = bytearray(base64.b64encode(chance.randbytes(BATCH_LINES * LINE_BYTES * 3 // 4)))
    lines[ID_BYTES::LINE_BYTES] = b" " * BATCH_LINES
    lines[LINE_BYTES - 1 :: LINE_BYTES] = b"\n" * BATCH_LINES
    return bytes(lines)


def _random_words(chance: random.Random, length: int) -> list[bytes]:
    letters = base64.b64encode(chance.randbytes(BATCH_LINES * length * 3 // 4))
    return [letters[at : at + length] for at in range(0, len(letters), length)]


def input_fingerprint(lines: Path) -> str:
    """Return the digest of an input's lines in any order. It is computed once, and stored beside them."""
    stored = lines.with_name("fingerprint")
    if not stored.exists():
        partial = lines.with_name("partial")
        partial.write_text(fingerprint("in any order", [lines]))
        partial.rename(stored)
    return stored.read_text()


def fingerprint(job: str, parts: Sequence[Path]) -> str:
    """Return a digest of an output's rows. Their order counts only in a sort."""
    if job == "convert":
        import duckdb

        rows = duckdb.read_parquet(list(map(str, parts)))
        return str(rows.aggregate("count(*), sum(hash(id, text, size))").fetchall())
    ordered, unordered = xxhash.xxh3_64(), 0
    for part in sorted(parts):
        with part.open("rb", buffering=1 << 20) as file:
            if job == "sort":
                while chunk := file.read(1 << 20):
                    ordered.update(chunk)
            else:
                unordered += sum(map(xxhash.xxh3_64_intdigest, file))
    return f"{ordered.hexdigest()} {unordered}"
