"""The user's script of `sample_edits.py`. Each result says whether it was made during the recording.

`python sample_edited_rows.py PROMPT IDS [TEXT [ID]]` prints its rows as JSON. It passes TEXT as
`ignore_edits`, and computes the row ID again.
"""

import json
import os
import shutil
import sys
from pathlib import Path

import ringreduce as rr

RECORDING_VARIABLE = "RINGREDUCE_SAMPLES_WAIT"
PROMPT = sys.argv[1]


def label(row: dict[str, int]) -> tuple[int, str, bool]:
    """Label a row, and copy the file that shows whose turn it is."""
    is_recorded = RECORDING_VARIABLE in os.environ
    if is_recorded:
        top = Path(os.environ[RECORDING_VARIABLE])
        for turn in top.glob(".ringreduce/caches/*.turn"):
            shutil.copy(turn, top)
    return row["id"], PROMPT, is_recorded


if __name__ == "__main__":
    text = sys.argv[3] if sys.argv[3:] else ""
    redone = [int(word) for word in sys.argv[4:]]
    redo = (lambda result: result[0] in redone) if redone else None
    with rr.session(on="local", side_files=["model.txt"]):
        rows = rr.items([{"id": number} for number in json.loads(sys.argv[2])])
        print(json.dumps(rows.map(label, cache="labels", ignore_edits=text or False, redo=redo).collect()))
