"""The script's `sys.argv`, warning filters and logging levels, and how a worker takes them over.

A process that `multiprocessing` spawns gets these by running the top of the script again. Workers do not run
the script, so the values travel in front of the job's pickle
(`mapreduce.packing.user_code.inherited.preamble`).

ringreduce's own commands send nothing. Their arguments may hold a token, and workers run a job file's top
level themselves.

Shell: reads and changes the settings of this process.
"""

from __future__ import annotations

import sys
from types import FrameType, ModuleType
from typing import NamedTuple

from mapreduce.packing.user_code.inherited.logging_setup import LoggingSetup
from mapreduce.packing.user_code.inherited.warning_filters import Filter, present_filters, set_filters

_COMMANDS = ("mapreduce.interfaces.cli.", "mapreduce.extensions.mrjobs.", "p2p.cli.")


class ScriptSetup(NamedTuple):
    """What workers inherit, as plain values."""

    argv: list[str]
    filters: list[Filter]
    logging: LoggingSetup


UNCONFIGURED = LoggingSetup(levels={}, handlers={}, unpropagated=[])


def present_setup() -> ScriptSetup | None:
    """Return the setup of this process, or None within a command of ringreduce."""
    if _is_in_command():
        return None
    logging_setup = UNCONFIGURED
    if "logging" in sys.modules:
        from mapreduce.packing.user_code.inherited.loggers import present_logging

        logging_setup = present_logging()
    return ScriptSetup([str(argument) for argument in sys.argv], present_filters(), logging_setup)


def adopt(setup: ScriptSetup, *, is_loaded: bool, script: ModuleType | None = None) -> None:
    """Give this worker the script's setup.

    Call it before the job is loaded, since modules may read arguments while they are imported. Call it again
    afterwards, since they may set filters and levels that the script has overridden.
    """
    sys.argv[:] = setup.argv
    set_filters(setup.filters, None if script is None else script.__name__, is_loaded=is_loaded)
    if setup.logging != UNCONFIGURED or "logging" in sys.modules:  # the import would slow a small job down
        from mapreduce.packing.user_code.inherited.loggers import adopt_logging

        adopt_logging(setup.logging, is_loaded=is_loaded)


def _is_in_command() -> bool:
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        if f"{frame.f_globals.get('__name__')}.".startswith(_COMMANDS):
            return True
        frame = frame.f_back
    return False
