"""Sends a writable `numpy.memmap`, or a view of one, as its file's name to workers on this machine.

Shell: maps files, and reads the mappings of this process.
"""

from __future__ import annotations

import os
import sys
from importlib import import_module
from mmap import mmap
from typing import Any, NamedTuple

_MAPPINGS = "/proc/self/maps"


class _Region(NamedTuple):
    path: str
    inode: int
    offset_bytes: int
    size_bytes: int


def memmap_reduction(array: Any) -> tuple[Any, ...] | None:
    """Return how to map a writable array again; None if no file holds it under a name."""
    numpy = sys.modules["numpy"]
    if type(array) not in (numpy.ndarray, numpy.memmap) or array.dtype.hasobject or not array.size:
        return None
    whole = array
    while isinstance(whole.base, numpy.ndarray):
        whole = whole.base
    if not isinstance(whole.base, mmap) or getattr(whole, "filename", None) is None:
        return None
    path = os.path.realpath(whole.filename)
    if not os.access(path, os.W_OK) or not _is_mapped_at(path, whole.ctypes.data):
        return None
    region = _Region(path, os.stat(path).st_ino, whole.offset, whole.nbytes)
    start = array.ctypes.data - whole.ctypes.data
    layout = {"shape": array.shape, "dtype": array.dtype, "offset": start, "strides": array.strides}
    return _mapped_again, (region, type(array), layout)


def _is_mapped_at(path: str, address: int) -> bool:
    """Whether a path still names the mapped file, as far as the system tells."""
    if not os.path.exists(_MAPPINGS):
        return True
    with open(_MAPPINGS, "rb") as mappings:
        for line in mappings:
            start, end = line.partition(b" ")[0].split(b"-")
            if int(start, 16) <= address < int(end, 16):
                return line.endswith(b" " + os.fsencode(path) + b"\n")
    return False


def _mapped_again(region: _Region, kind: type, layout: dict[str, Any]) -> object:
    numpy = import_module("numpy")
    if os.stat(region.path).st_ino != region.inode:
        raise OSError(f"the memory map {region.path} was replaced after the call was submitted")
    whole = numpy.memmap(region.path, mode="r+", offset=region.offset_bytes, shape=region.size_bytes)
    array = numpy.ndarray.__new__(kind, buffer=whole, **layout)
    if kind is numpy.memmap:
        array.__array_finalize__(whole)  # gives it `filename` and `flush`
    return array
