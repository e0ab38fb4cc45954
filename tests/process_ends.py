"""Waiting for a process that is not our child, on Linux."""

from __future__ import annotations

import ctypes
import os

_SYS_PIDFD_OPEN = 434  # on x86 and ARM alike


def pidfd_open(pid: int) -> int:
    """Like `os.pidfd_open`, which a Python lacks if it was built for old kernels, as conda-forge's is."""
    descriptor = ctypes.CDLL(None, use_errno=True).syscall(_SYS_PIDFD_OPEN, pid, 0)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor
