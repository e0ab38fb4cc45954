"""The stamp of a local output: proof that an interrupted job has replaced it.

The publisher writes this file beside the output before the exchange, and removes it after the old output,
which can take long. It identifies the new `_SUCCESS`, so it counts only once the exchange has happened. Its
lock shows that the publisher is still at work. `mapreduce.records.outputs.repeats` says what a repeat does.

Shell: writes and locks a file.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from mapreduce.records.outputs.publishing import SUCCESS
from mapreduce.system.output_syncs import sync_output
from mapreduce.system.whole_files import discard


@contextmanager
def stamped(stamp: str, new_directory: str) -> Iterator[None]:
    """Keep a stamp for this complete directory until the block has succeeded."""
    with ExitStack() as stack:
        with suppress(OSError):  # a stamp is not worth a finished job
            file = stack.enter_context(open(stamp, "w+b", buffering=0))
            file.write(_identity(new_directory))
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        _sync(stamp)
        yield
        discard(stamp)
        _sync(stamp)  # or it would come back after a power cut, and stop the next job


def take_stamp(stamp: str, output: str) -> bool:
    """Remove the stamp of an interrupted publisher. Return whether the output is that publisher's."""
    with suppress(OSError), open(stamp, "r+b") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        except OSError:
            pass  # this file system has no locks
        identity = file.read()
        os.unlink(stamp)  # fails if its publisher has finished meanwhile
        return identity == _identity(output)
    return False


def _sync(stamp: str) -> None:
    with suppress(OSError):
        sync_output([stamp])


def _identity(directory: str) -> bytes:
    status = os.stat(os.path.join(directory, SUCCESS))
    return b"%d %d" % (status.st_ino, status.st_mtime_ns)
