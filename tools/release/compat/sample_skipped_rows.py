"""The user's script of `sample_fallbacks.py`: its rows are CSV rows and a sentinel.

`python sample_skipped_rows.py trial|all` fills a cache, and prints its rows as JSON.
"""

import json
import os
import sys
from typing import Any

import ringreduce as rr

RECORDING_VARIABLE = "RINGREDUCE_SAMPLES_WAIT"
SKIP = object()


def label(row: Any) -> Any:
    """Return a label, and whether it was made during the recording."""
    if row["city"] == "Bern":
        return SKIP
    return os.environ["SAMPLE_MODEL"], RECORDING_VARIABLE in os.environ


if __name__ == "__main__":
    with rr.session(on="local"):
        labels = rr.read_csv("cities.csv").map(label, cache="labels")
        found = labels.take(1) if sys.argv[1] == "trial" else labels.collect()
        print(json.dumps(["skipped" if one is SKIP else one for one in found]))
