"""Tries whether a value can travel, where nothing shows that the job needs it.

Shell: runs the `__reduce__` of objects.
"""

from __future__ import annotations

import io
import os
from functools import partial
from typing import Any

from mapreduce.packing.user_code.by_reference import packed_value
from mapreduce.packing.user_code.pickles import new_stream

MAX_OBJECT_BYTES = 16 << 20  # of a value that is no data, such as a model


class _BoundedStream(io.BytesIO):
    def __init__(self, most_bytes: int) -> None:
        self._most_bytes = most_bytes

    def write(self, data: Any, /) -> int:
        if self.tell() + memoryview(data).nbytes > self._most_bytes:
            raise OverflowError
        return super().write(data)


def small_pickle(value: object, most_bytes: int = MAX_OBJECT_BYTES) -> bytes:
    """Return a value's pickle; b"" if it has none, or a larger one."""
    bounding = new_stream.set(partial(_BoundedStream, most_bytes))
    try:
        return packed_value(value)
    except Exception:  # whatever the object's own code raises
        return b""
    finally:
        new_stream.reset(bounding)


def is_small_and_public(value: object, most_bytes: int = MAX_OBJECT_BYTES) -> bool:
    """Whether a value has a `small_pickle` that holds none of this process's secrets."""
    from mapreduce.system.own_secrets import own_secrets

    pickled = small_pickle(value, most_bytes)
    return bool(pickled) and not any(os.fsencode(secret) in pickled for secret in own_secrets())
