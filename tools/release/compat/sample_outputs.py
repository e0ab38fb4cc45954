"""Outputs whose writers were interrupted, and Parquet tables as written since release 0.11.0.

The interrupted runs of the tables add only new folders. The state of an old one holds its inode or its time,
which no archive restores.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

from mapreduce import items, read, read_csv, read_parquet, session
from mapreduce.errors import OutputError
from mapreduce.records.outputs.growing import GrowingDirectory
from tools.release.compat import sample_urls

FOLDER = "outputs"
RING_TABLE = "ring:table"
BY_DAY: dict[str, Any] = {"partition_by": "day", "replace_partitions": True}
# Without their recorded types, the days would be read as integers, and the tips as floats.
FIRST_DAY = {"day": "01", "item": "tea", "tip": None}
LATER_DAYS = [{"day": "02", "item": "ink", "tip": 2}, {"day": "03", "item": "jam", "tip": 3}]

_URL_OUTPUT = "mapreduce.records.outputs.remote_outputs.RemoteOutput"


def store(source: Path, data: Path) -> None:
    """Write the outputs that need no ring."""
    directory = data / FOLDER
    directory.mkdir()
    with _inline_session(data):
        for table, kind in zip(
            _tables(data), ("local_tables.LocalTable", "url_tables.UrlTable"), strict=True
        ):
            first_day(source).write_parquet(table, **BY_DAY)
            with _interrupted_at(f"mapreduce.records.outputs.{kind}._apply"):
                items(LATER_DAYS).write_parquet(table, **BY_DAY)
        for name, method in ("journal", "_mark_complete"), ("stamp", "_clean_up"):
            items(["old"]).write(f"dir://{name}")
            with _interrupted_at(f"{_URL_OUTPUT}.{method}"):
                items(["new"]).write(f"dir://{name}", overwrite=True)
    with GrowingDirectory(str(directory / "each")) as output:
        output.publish({"complete": output.stage([b"1"])})
        output.finish()
    with GrowingDirectory(str(directory / "each"), appends=True) as output:
        output.publish({"provisional": output.stage([b"2"])})


def missing(data: Path) -> list[str]:
    """Complete those outputs as later jobs do, and return the ones that are wrong."""
    found = []
    with _inline_session(data):
        for table in _tables(data):
            read_parquet(table).filter(lambda _: False).write_parquet(table, **BY_DAY)
            rows = read_parquet(table).select(*FIRST_DAY).collect()
            if repr(rows) != repr([FIRST_DAY, *LATER_DAYS]):
                found.append(f"the rows of {table}")
        for name in "journal", "stamp":
            url = f"dir://{name}"
            if not _is_refused(read(url).write, url, overwrite=True) or read(url).collect() != ["new"]:
                found.append(f"the {name} of an output")
    with GrowingDirectory(str(data / FOLDER / "each"), appends=True) as output:
        if (output.old, output.provisional) != ({"complete", "provisional"}, {"provisional"}):
            found.append("the results of a stopped `each`")
    return found


def first_day(source: Path) -> Any:
    """Return the dataset of `FIRST_DAY`, in which the type of the tips is a guess."""
    (source / "day.csv").write_text("day,item,tip\n01,tea,\n", encoding="ascii")
    return read_csv(source / "day.csv", types={"day": str})


def store_on_ring(swarm: Any) -> None:
    """Write a table, and update it by a job whose client leaves its stamps."""
    with session(on=swarm, on_message=lambda _: None):
        items(LATER_DAYS).write_csv(RING_TABLE, **BY_DAY)
        with patch("p2p.client.receiving.ring_tables.remove_stamps"):
            read_csv(RING_TABLE, folder_columns=True).write_csv(RING_TABLE, **BY_DAY)


def missing_on_ring(swarm: Any) -> list[str]:
    """Repeat that update, which the stamps must stop."""
    with session(on=swarm, on_message=lambda _: None):
        rows = read_csv(RING_TABLE, folder_columns=True)
        return [] if _is_refused(rows.write_csv, RING_TABLE, **BY_DAY) else ["the stamps of a ring's table"]


def _tables(data: Path) -> tuple[str, str]:
    return str(data / FOLDER / "table"), "dir://table"


@contextmanager
def _inline_session(data: Path) -> Iterator[None]:
    """Run datasets in this process, with the URLs of `sample_urls.py`."""
    with (
        patch.dict("fsspec.config.conf", dir=json.loads(sample_urls.variables(data)["FSSPEC_DIR"])),
        session(on="local", inline=True, on_message=lambda _: None),
    ):
        yield


@contextmanager
def _interrupted_at(method: str) -> Iterator[None]:
    try:
        with patch(method, side_effect=KeyboardInterrupt):
            yield
    except KeyboardInterrupt:
        return
    raise RuntimeError(f"the writer has not called {method}")


def _is_refused(write: Any, output: str, **options: Any) -> bool:
    try:
        write(output, **options)
    except OutputError as error:
        return "already been applied" in str(error)
    return False
