"""What a child process must hold before it can run an order: a job's code, and a step's settings.

A pool of children serves many jobs, and a load may be megabytes while an order is a few hundred bytes.  So a
load is packed once, is sent to a child only when its next order has another one than its last, and is told
from others by identity, not by its bytes.

Shell: packs what child processes load.
"""

from __future__ import annotations

import pickle
from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from mapreduce.system.masks import Mask
from mapreduce.system.own_secrets import own_mask

if TYPE_CHECKING:
    from mapreduce.packing.user_code.code import Code


@dataclass(frozen=True, slots=True, eq=False)
class Load:
    """What a child must hold to run an order; compared by identity, so make one and use it for all.

    Attributes:
        code: It is the job, as `packed_code` returns it. It is empty for orders that need none.
        setup: It is the pickled `StepSetup`. It is empty for orders that need none.
        work_dir: The step's files go into this directory.
        task_timeout_s: A task that runs longer is ended. None means no limit.
        is_fresh: Each order gets a process of its own, so no further order may be queued behind it.
        partitions: The step has this many reduce tasks.
    """

    code: bytes
    setup: bytes = b""
    work_dir: str = ""
    task_timeout_s: float | None = None
    is_fresh: bool = False
    partitions: int = 1


class MaskedCode(bytes):
    """The packed code of a job, with the mask for all that its children report."""

    mask: Mask


def packed_code(code: Code, stand_in: object = None, secrets: Iterable[str] = ()) -> bytes:
    """Return a job's code as children take it; one object for all loads of a job.

    Args:
        stand_in: It is sent instead of `code`, and must unpickle as `code`.
        secrets: The mask hides these, besides the job's variables and the secrets of this process.
    """
    packed = MaskedCode(pickle.dumps(pickle.dumps(stand_in or code)))
    packed.mask = own_mask(dict(code.environment.variables), secrets)
    return packed
