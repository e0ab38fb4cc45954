"""The user's script of `sample_files.py`: its rows name files, and one of them falls back.

`python sample_file_rows.py [fail]` prints its rows as JSON. Each says whether the recording has made it.
"""

import json
import os
import sys
from pathlib import Path

import ringreduce as rr

RECORDING_VARIABLE = "RINGREDUCE_SAMPLES_WAIT"
LAST_WORDS = "the last words of a script"


def answer(path: str) -> tuple[str, bool]:
    """Return a text behind the prompt."""
    text = Path(path).read_text(encoding="ascii")
    if not text:
        raise ValueError("no text")
    os.environ.setdefault("SAMPLE_TONE", "kind")
    return Path("prompt.txt").read_text(encoding="ascii") + text, RECORDING_VARIABLE in os.environ


def nothing(path: str, error: Exception) -> None:
    """Stand in for an answer."""


if __name__ == "__main__":
    paths = rr.items(sorted(map(str, Path("texts").iterdir())), per_task=100)
    with rr.session(on="local"):
        answers = paths.map(answer, cache="answers", fallback=nothing, on_change={"prompt.txt": "redo"})
        print(json.dumps(answers.collect()))
    if sys.argv[1:]:
        raise RuntimeError(LAST_WORDS)
