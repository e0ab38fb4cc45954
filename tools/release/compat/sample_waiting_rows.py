"""A user's script whose rows are dealt to threads. During the recording, the call of its last row waits."""

import os
import sys
import time
from pathlib import Path

import ringreduce as rr

RECORDING_VARIABLE = "RINGREDUCE_SAMPLES_WAIT"
ROWS = 12


def square(row: int) -> int:
    """Square a number."""
    if RECORDING_VARIABLE in os.environ and row == ROWS - 1:
        Path(os.environ[RECORDING_VARIABLE], "waiting").touch()
        time.sleep(3600)
    return row * row


if __name__ == "__main__":
    with rr.session(on="ring"):
        squares = rr.items(range(ROWS)).map(square, threads=True, concurrency=4, per_minute=6_000)
        squares.write(sys.argv[1])
