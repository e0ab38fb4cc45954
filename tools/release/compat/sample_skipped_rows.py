"""The user's script of `sample_fallbacks.py`: its rows are CSV rows and a sentinel.

`python sample_skipped_rows.py trial|all` fills a cache, and prints its rows as JSON. With `shuffled` or
`dealt`, it runs a job on a ring, one of whose calls waits during the recording.
"""

import json
import os
import sys
import time
from pathlib import Path
from typing import Any

import ringreduce as rr

RECORDING_VARIABLE = "RINGREDUCE_SAMPLES_WAIT"
RING_JOBS = ("shuffled", "dealt")
SKIP = object()


def label(row: Any) -> Any:
    """Return a label, and whether it was made during the recording."""
    if row["city"] == "Bern":
        return SKIP
    return os.environ["SAMPLE_MODEL"], RECORDING_VARIABLE in os.environ


def skipped(row: Any) -> Any:
    """Replace one row by the sentinel."""
    return SKIP if row["city"] == "Bern" else row


def described(row: Any) -> str:
    """Say what a row has arrived as."""
    if row is SKIP:
        return "skipped"
    if row["city"] == "Rome":
        if RECORDING_VARIABLE in os.environ:
            Path(os.environ[RECORDING_VARIABLE], "waiting").touch()
            time.sleep(3600)
        raise ValueError("no answer")
    return f"{type(row).__name__}:{row['city']}"


if __name__ == "__main__":
    if sys.argv[1] in RING_JOBS:
        options: dict[str, Any] = {"threads": True, "concurrency": 2} if sys.argv[1] == "dealt" else {}
        with rr.session(on="ring", pickled=True):
            rows = rr.read_csv("ring:cities.csv").map(skipped).repartition(1)
            rows.map(described, fallback=lambda *_: "fallback", **options).write(sys.argv[1])
    else:
        with rr.session(on="local"):
            labels = rr.read_csv("cities.csv").map(label, cache="labels")
            found = labels.take(1) if sys.argv[1] == "trial" else labels.collect()
            print(json.dumps(["skipped" if one is SKIP else one for one in found]))
