"""What all tests share: signals as a terminal leaves them, and no history in the user's home.

A shell starts what it puts into the background with Ctrl-C ignored, and every process started from there
inherits that.  Commands honour it, as they should: so what tests of interruptions send would be ignored too,
and they would wait for ever.
"""

from __future__ import annotations

import gc
import os
import signal

import pytest

os.environ["RINGREDUCE_HISTORY"] = "off"

for number, handler in ((signal.SIGINT, signal.default_int_handler), (signal.SIGHUP, signal.SIG_DFL)):
    if signal.getsignal(number) is signal.SIG_IGN:
        signal.signal(number, handler)


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Hide the collected tests from the garbage collector: they are half a million objects that all stay."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


def pytest_make_parametrize_id(val: object, argname: str) -> str | None:
    """Name bytes by their argument: gzip data holds the time, and all workers must collect the same ids."""
    return argname if isinstance(val, bytes) else None


@pytest.fixture(autouse=True)
def _each_test_is_warned_anew():
    from mapreduce.system.warning_lines import forget_warnings

    forget_warnings()
