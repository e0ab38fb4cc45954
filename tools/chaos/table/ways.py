"""The rows of the table: what the user types, and where the results appear."""

from __future__ import annotations

import shlex
import sys
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Way:
    """One way in.

    Attributes:
        words: the arguments of Python on the laptop.
        folder: gets a file for each result, if it is not "".
        delivers_early: results are safe one by one, on the laptop or in a checkpoint.
        is_launched: the script runs on a peer, and saves checkpoints on the ring.
        is_spread: the items run on all peers.
        is_mounted: the inputs are read-only paths, so peers keep them in a cache of their own.
        has_shares: a few long tasks make the calls, at most `CONCURRENCY` at once.
    """

    words: tuple[str, ...]
    folder: str = ""
    delivers_early: bool = True
    is_launched: bool = False
    is_spread: bool = True
    is_mounted: bool = False
    has_shares: bool = False


_COMMAND = shlex.quote(sys.executable) + " -IS program.py command {} {out}/{/}"
WAYS = {
    "pool": Way(words=("program.py", "pool")),
    "kept": Way(words=("program.py", "kept")),
    "readonly": Way(words=("program.py", "readonly"), is_mounted=True),
    "dataset": Way(words=("program.py", "dataset"), delivers_early=False),
    "threads": Way(words=("program.py", "threads"), delivers_early=False, has_shares=True),
    "async": Way(words=("program.py", "awaited"), delivers_early=False, has_shares=True),
    "each": Way(words=("-m", "p2p.cli", "each", _COMMAND, "in", "-o", "out"), folder="out"),
    "launch": Way(
        words=("-m", "p2p.cli", "launch", "--input=in", "--share=done", "-o", "out", "program.py", "script"),
        folder="out/done",
        is_launched=True,
        is_spread=False,
    ),
    "detach": Way(words=("program.py", "detach"), folder="out", is_launched=True),
}
