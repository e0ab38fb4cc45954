"""The operations as a plain script, and with `multiprocessing.Pool`.

The script reads chunks of records, and parses no more than it must to find their ends. A function turns each
chunk into a partial answer, in the script or in the pool.
"""

from __future__ import annotations

import csv
import gzip
import io
import json
import multiprocessing
import os
from collections import Counter
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any, TextIO

from .functions import Row, by_user, checksum, is_late, label

CHUNK_ROWS = 5_000
CHUNK_CHARS = 500_000


def run(verb: str, path: str, out: str, slots: int) -> Any:
    """Without slots there is no pool."""
    work = partial(_of_chunk, verb, ".csv" in path)
    if not slots:
        return _merged(verb, map(work, _chunks(path)), out)
    with multiprocessing.get_context("fork").Pool(slots) as pool:
        answer = _merged(verb, pool.imap(work, _chunks(path)), out)
        pool.close()
        pool.join()
    return answer


def _chunks(path: str) -> Iterator[Any]:
    """Yield Arrow batches, lists of rows, or texts of whole records."""
    if os.path.isdir(path):
        for name in sorted(os.listdir(path)):
            yield from _chunks(os.path.join(path, name))
    elif path.endswith(".parquet"):
        import pyarrow.parquet

        yield from pyarrow.parquet.ParquetFile(path).iter_batches(CHUNK_ROWS)
    elif path.endswith(".json"):
        with open(path) as file:
            rows = json.load(file)
        yield from (rows[start : start + CHUNK_ROWS] for start in range(0, len(rows), CHUNK_ROWS))
    else:
        with _opened(path) as file:
            yield from _texts(file, is_csv=".csv" in path)


def _texts(file: TextIO, *, is_csv: bool) -> Iterator[str]:
    if is_csv:
        file.readline()
    while text := file.read(CHUNK_CHARS) + file.readline():
        while is_csv and text.count('"') % 2:  # it ends within a field
            text += file.readline()
        yield text


def _opened(path: str) -> Any:
    if path.endswith(".zst"):
        import zstandard

        return zstandard.open(path, "rt", newline="")
    return gzip.open(path, "rt", newline="") if path.endswith(".gz") else open(path, newline="")


def _rows_of(chunk: Any, is_csv: bool) -> Iterable[Row]:
    if not isinstance(chunk, str):
        return chunk if isinstance(chunk, list) else chunk.to_pylist()
    lines = io.StringIO(chunk, newline="")
    if not is_csv:
        return map(json.loads, lines)
    return (
        {"id": int(number), "day": int(day), "user": user, "amount": int(amount), "text": text}
        for number, day, user, amount, text in csv.reader(lines)
    )


def _of_chunk(verb: str, is_csv: bool, chunk: Any) -> Any:
    rows = _rows_of(chunk, is_csv)
    match verb:
        case "write":
            return "".join(json.dumps(label(row)) + "\n" for row in rows)
        case "write_csv":
            csv.writer(text := io.StringIO()).writerows(label(row).values() for row in rows)
            return text.getvalue()
        case "collect":
            return list(map(label, rows))
        case "count":
            return sum(map(is_late, rows))
        case "sum":
            return sum(row["amount"] for row in rows)
        case "distinct":
            return set(map(by_user, rows))
    sums: Counter[str] = Counter()
    for user, amount in map(by_user, rows):
        sums[user] += amount
    return sums


def _merged(verb: str, parts: Iterator[Any], out: str) -> Any:
    match verb:
        case "write" | "write_csv":
            os.mkdir(out)
            with open(os.path.join(out, "part-00000"), "w", newline="") as file:
                file.write("id,vowels,hash\n" if verb == "write_csv" else "")
                file.writelines(parts)
            return None
        case "collect":
            return checksum([row for part in parts for row in part])
        case "count" | "sum":
            return sum(parts)
        case "distinct":
            return len({pair for part in parts for pair in part})
    sums: Counter[str] = Counter()
    for part in parts:
        sums.update(part)
    return sums
