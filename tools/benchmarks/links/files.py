"""The input files of the jobs: generated from a seed, or taken from the user's own.

Generated rows are random letters and digits, which links compress to three quarters, in any order and any
format. So the least bytes do not depend on how cleverly rows are arranged.

This module reads and writes files.
"""

from __future__ import annotations

import base64
import csv
import random
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from tools.benchmarks import inputs

PACKED_SHARE = 0.755  # of generated lines, on a link
HOT_SHARE = 0.3  # of the orders, which are those of one customer
ORDERS_PER_CUSTOMER = 50
DOCUMENTS = 32
_ROWS_AT_ONCE = 10_000


@dataclass(frozen=True, slots=True, kw_only=True)
class Recipe:
    """How to make an input.

    Attributes:
        kind: "lines", "tables", "twins" (two tables of one size), "text" or "graph".
        own: the user's files to take instead: a log for lines and tables, documents, or a list of edges.
    """

    kind: str
    size_bytes: int = 0
    row_bytes: int = 0
    seed: int = 0
    own: tuple[Path, ...] = ()


def write(recipe: Recipe, folder: Path) -> None:
    """Write an input into an empty folder."""
    rng = random.Random(recipe.seed)
    if recipe.own and recipe.kind == "tables":
        _write_tables(folder, *_tables_of_log(recipe.own[0]))
    elif recipe.own:
        # Plain names, since the index lists them with blanks between, and Spark as URLs.
        for number, path in enumerate(recipe.own):
            shutil.copyfile(path, folder / f"{recipe.kind}-{number:04}.txt")
    elif recipe.kind == "tables":
        _write_tables(folder, *_tables(recipe, rng))
    elif recipe.kind == "twins":
        _write_tables(folder, *_twins(recipe, rng))
    elif recipe.kind == "lines":
        with (folder / "lines.txt").open("w") as file:
            rows = islice(_random_texts(recipe.row_bytes - 1, rng), recipe.size_bytes // recipe.row_bytes)
            file.writelines(f"{row}\n" for row in rows)
    elif recipe.kind == "graph":
        (folder / "edges.txt").write_bytes(b"".join(inputs.edge_lines(recipe.size_bytes, rng)))
    else:
        _write_documents(folder, recipe.size_bytes, rng)


def lines_of(path: Path) -> Iterator[str]:
    """Yield the lines of a file of UTF-8, without a byte order mark and line ends."""
    with path.open(encoding="utf-8-sig", newline="\n") as file:
        for line in file:
            yield line.removesuffix("\n").removesuffix("\r")


def _random_texts(length: int, rng: random.Random) -> Iterator[str]:
    # Without "+", which a CSV output would escape as a formula.
    while True:
        text = base64.b64encode(rng.randbytes(length * _ROWS_AT_ONCE * 3 // 4), b"._").decode()
        yield from (text[start : start + length] for start in range(0, len(text), length))


def _write_documents(folder: Path, size_bytes: int, rng: random.Random) -> None:
    lines = inputs.text_lines(inputs.read_books(""), rng)
    for number in range(DOCUMENTS):
        with (folder / f"text-{number:04}.txt").open("wb") as file:
            while file.tell() < size_bytes // DOCUMENTS:
                file.write(next(lines))


Table = Iterator[tuple[str, str]]


def _tables(recipe: Recipe, rng: random.Random) -> tuple[Table, Table]:
    rows = recipe.size_bytes // recipe.row_bytes
    known = rows // ORDERS_PER_CUSTOMER + 1
    notes, names = _random_texts(recipe.row_bytes - 11, rng), _random_texts(20, rng)
    buyers = (0 if rng.random() < HOT_SHARE else rng.randrange(known) for _ in range(rows))
    customers = ((f"c{number:08}", next(names)) for number in range(known))
    return customers, ((f"c{number:08}", next(notes)) for number in buyers)


def _twins(recipe: Recipe, rng: random.Random) -> tuple[Table, Table]:
    rows = recipe.size_bytes // recipe.row_bytes // 2
    texts = _random_texts(recipe.row_bytes - 11, rng)
    customers = ((f"c{number:08}", next(texts)) for number in range(rows))
    return customers, ((f"c{rng.randrange(rows):08}", next(texts)) for _ in range(rows))


def _tables_of_log(log: Path) -> tuple[Table, Table]:
    """Take each line for an order of the client that its first word names."""
    requests = [line.partition(" ")[::2] for line in lines_of(log)]
    clients = sorted({client for client, _ in requests})
    customers = ((f"c{client}", f"client {number}") for number, client in enumerate(clients))
    return customers, ((f"c{client}", f"line {rest}") for client, rest in requests)


def _write_tables(folder: Path, customers: Table, orders: Table) -> None:
    for name, column, rows in (("customers.csv", "name", customers), ("orders.csv", "note", orders)):
        with (folder / name).open("w", encoding="utf-8", newline="") as file:
            writer = csv.writer(file, lineterminator="\n")
            writer.writerow(("customer", column))
            writer.writerows(rows)
