"""The user's script of `nights`: it prints the label of each row as JSON, or null if it has fallen back."""

from __future__ import annotations

import json
import sys
from functools import partial

import ringreduce as rr

from tools.checks.services.clients import ask


def label(client: str, port: int, row: int) -> object:
    """Call the service. A job has one directory on each peer."""
    return ask(client, port, row, rr.task._directory)


def main(client: str, port: str, rows: str, way: str, on: str = "") -> None:
    """Label so many rows, in "slots" or "threads"."""
    with rr.session(on=on) if on else rr.session(workers=2):
        labels = rr.items(range(int(rows))).map(
            partial(label, client, int(port)),
            cache=client,
            fallback=lambda _row, _error: None,
            threads=way == "threads",
            concurrency=6,
        )
        print(json.dumps(labels.collect()))


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except rr.JobError as error:
        sys.exit(str(error))
