"""Lets each simulated byte stand for many, so that a sort of gigabytes takes seconds.

Inputs, links and the product's thresholds shrink by one factor, and times stay true. Headers of segments and
the framing of runs do not shrink, so the bytes come out a few per cent too high. Rows are random bytes.
A run costs CPU time by the message, so a block is as long as a split. Windows must shrink too:
they decide how long the queues on full links are.
"""

from __future__ import annotations

import sys

from p2p import blocks
from p2p.peer import loop
from p2p.transfers import pace
from tools.simulation.peers.interception import Interception

_PACKAGES = ("p2p.", "mapreduce.engines.ring.", "mapreduce.packing.specs.job_sizes")
# Besides these, all speeds shrink: the constants whose names end in BYTES_PER_S.
_SIZES = {
    "AFTER_BYTES",
    "ALL_WINDOWS_BYTES",
    "BYTES_AT_A_TIME",
    "FIRST_CREDIT_BYTES",
    "FIRST_PADDING_BYTES",
    "GRANT_BYTES",
    "LARGE_BYTES",
    "LEAST_BUDGET_BYTES",
    "LEAST_CREDIT_BYTES",
    "LEAST_MEASURED_BYTES",
    "LEAST_VAGUE_BYTES",
    "MOST_CHUNK_BYTES",
    "MOST_CREDIT_BYTES",
    "MOST_RESENT_BYTES",
    "QUIET_BYTES",
    "ORDER_BYTES",
    "PRIMER_BYTES",
    "RUN_BYTES",
    "SMALL_BYTES",
    "WINDOW_BYTES",
}


def scale_down(interception: Interception, scale: int, block_bytes: int) -> None:
    """Divide the product's sizes and speeds, in every module that names them."""
    modules = [module for name, module in sys.modules.items() if name.startswith(_PACKAGES)]
    modules.remove(loop)  # control frames have their true size
    for module in modules:
        for name, value in list(vars(module).items()):
            if name in _SIZES or name.endswith("BYTES_PER_S"):
                interception.replace(module, name, value // scale)
    windows = {
        "first_bytes": pace.FIRST_WINDOW_BYTES // scale,
        "least_bytes": pace.LEAST_WINDOW_BYTES // scale,
    }
    defaults = pace.Pace.__init__.__kwdefaults__ or {}
    interception.replace(pace.Pace.__init__, "__kwdefaults__", defaults | windows)
    interception.replace(blocks, "LEAST_BLOCK_BYTES", block_bytes // scale)
