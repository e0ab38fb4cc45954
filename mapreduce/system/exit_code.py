"""Lets an exit handler make the process fail."""

from __future__ import annotations


def set_exit_code(code: int) -> None:
    """Have the C library call `_exit(code)` after Python has ended.

    Python ignores `SystemExit` from an exit handler. `os._exit` would skip the other handlers, and lose what
    the script's open files have buffered.
    """
    import ctypes

    libc = ctypes.CDLL(None)
    at_exit = libc["__cxa_atexit"]  # calls its functions in reverse order, each with one argument
    at_exit(libc["_exit"], ctypes.c_void_p(code), None)
    at_exit(libc["fflush"], None, None)
