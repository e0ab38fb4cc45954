"""Why a reader cannot read a file. The reader says so once, by the error that it raises.

==============  ===========================================  ==============================================
reason          error                                        what helps
==============  ===========================================  ==============================================
damage          `damaged(...)`: cut off, or bytes changed    a sound copy, or `skip_damaged_files`
lack of memory  `InputNeedsMemory`, or another MemoryError   more memory; the task is retried, elsewhere
a failed read   `EnvironmentFailed`; see `failed_reads`      the task is retried
another format  any other `InputError`                       the reader or option that the message names
==============  ===========================================  ==============================================

Only damage may be skipped. It is a property of the file, so all machines agree on it, which they would not on
memory. And a job with the wrong reader would skip all its files.

A reader raises damage while its file is open. Closing the file replaces that verdict if a read was at fault.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from mapreduce.errors import Cause, InputError
from mapreduce.records.inputs.names import one_line, shown
from mapreduce.system.plain_text import counted

DAMAGED_FILES = "damaged files skipped"
"""The name of the counter."""
SKIPPED = "damaged file skipped"
"""Begins the reason of such a file in the list of bad records."""
# Compiled libraries raise one class for all their errors, so only their words tell: zstd, zlib, C++, Arrow.
_NO_MEMORY = re.compile(r"not enough memory|out of memory|insufficient memory|bad_alloc|alloc of size")


class InputNeedsMemory(MemoryError):
    """A reader has run out of memory, which says nothing about its file.

    Attributes:
        needed_bytes: The reader asked for this much memory. It is 0 if unknown.
    """

    def __init__(self, problem: str, needed_bytes: int = 0) -> None:
        super().__init__(problem)
        self.needed_bytes = needed_bytes


def damaged(problem: str) -> InputError:
    """Return the error for a damaged file. The problem begins with the file's name."""
    return InputError(problem).because(Cause.DAMAGED_INPUT)


def is_damage(error: BaseException) -> bool:
    """Whether an error says that a file is damaged."""
    return isinstance(error, InputError) and error.cause_code is Cause.DAMAGED_INPUT


@contextmanager
def ignoring_damage() -> Iterator[None]:
    """Like `contextlib.suppress`, for the errors of damaged files."""
    try:
        yield
    except InputError as error:
        if not is_damage(error):
            raise


def raise_if_out_of_memory(name: str, error: Exception, needed_bytes: int = 0) -> None:
    """Raise `InputNeedsMemory` if that is what a library's error means. Ask before calling it damage."""
    if isinstance(error, InputNeedsMemory):
        raise error
    if isinstance(error, MemoryError) or _NO_MEMORY.search(one_line(error)):
        raise InputNeedsMemory(f"{shown(name)}: not enough memory to read it", needed_bytes) from None


def with_remedy(error: InputError) -> InputError:
    """Name the option, if a job's input is damaged. Readers cannot: they also read side files."""
    if not is_damage(error):
        return error
    return damaged(f"{error}; to go on without damaged files, use --skip-damaged-files (skip_damaged_files=)")


def damage_warnings(counters: Mapping[str, int]) -> list[str]:
    """Return a line if a job has skipped files. It comes from the counter, so also for reused tasks."""
    if not (count := counters.get(DAMAGED_FILES)):
        return []
    skipped = counted(count, "damaged file")
    return [f"warning: the result lacks all rows of {skipped}; --bad-records FILE (bad_records=) lists each"]
