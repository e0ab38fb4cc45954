"""The same seeded rows in every format. A ninth of them has a comma and a line break in a field.

This module writes files.
"""

from __future__ import annotations

import csv
import gzip
import json
import random
import shutil
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Any

import pyarrow.json
import pyarrow.parquet
import zstandard

CSV_ROW_BYTES = 105
USERS = 5_000
SMALL_FILE_ROWS = 100


def input_file(cache: Path, name: str, csv_bytes: int) -> Path:
    """Return an input such as "in.csv.gz", or the folder "small.jsonl". As plain CSV it has this size."""
    path = cache / f"everyday-{csv_bytes}" / name
    if not path.exists():
        path.parent.mkdir(parents=True, exist_ok=True)
        partial = path.with_name(f"{name}.partial")
        shutil.rmtree(partial, ignore_errors=True)
        _write(partial, name, cache, csv_bytes)
        partial.rename(path)
    return path


def _write(target: Path, name: str, cache: Path, csv_bytes: int) -> None:
    rows = _rows(csv_bytes // CSV_ROW_BYTES)
    stem, _, ending = name.rpartition(".")
    if ending in ("gz", "zst"):
        packed = gzip.open(target, "wb", 6) if ending == "gz" else zstandard.open(target, "wb")  # noqa: SIM115
        with packed, input_file(cache, stem, csv_bytes).open("rb") as plain:
            shutil.copyfileobj(plain, packed)
    elif ending == "parquet":
        table = pyarrow.json.read_json(input_file(cache, "in.jsonl", csv_bytes))
        pyarrow.parquet.write_table(table, target, row_group_size=len(table))
    elif stem == "small":
        target.mkdir()
        for number, some in enumerate(iter(lambda: list(islice(rows, SMALL_FILE_ROWS)), [])):
            (target / f"{number:06}.jsonl").write_text("".join(json.dumps(row) + "\n" for row in some))
    else:
        with target.open("w", newline="") as file:
            if ending == "csv":
                writer = csv.DictWriter(file, ["id", "day", "user", "amount", "text"])
                writer.writeheader()
                writer.writerows(rows)
            elif ending == "json":
                json.dump(list(rows), file)
            else:
                file.writelines(json.dumps(row) + "\n" for row in rows)


def _rows(count: int) -> Iterator[dict[str, Any]]:
    dice = random.Random(count)
    words = ["".join(dice.choices("abcdefghijklmnopqrstuvwxyz", k=6)) for _ in range(5_000)]
    for number in range(count):
        text = " ".join(dice.choices(words, k=12)) + ", ok\n" * (number % 9 == 0)
        user, amount = f"u{dice.randrange(USERS)}", dice.randrange(1, 100)
        yield {"id": number, "day": number % 28, "user": user, "amount": amount, "text": text}
