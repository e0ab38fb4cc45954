"""Uses of `task.lock` are found before a job runs, and look-alikes are not."""

from __future__ import annotations

import pytest

from mapreduce import Job, task
from mapreduce.errors import UsageError
from mapreduce.extensions.backends.lock_use import refuse_locks


def job_of(source: str) -> Job:
    names = {"__name__": "__main__", "task": task}
    exec(source, names)
    return Job(names["mapper"])


@pytest.mark.parametrize(
    "source",
    [
        "def mapper(x): task.lock(x)",
        "t = task\ndef mapper(x): return [t.lock(y) for y in x]",
        "import mapreduce\ndef mapper(x): mapreduce.task.lock(x)",
        "def mapper(x):\n from mapreduce import task\n task.lock(x)",
        "def helper(): task.lock('a')\ndef mapper(x): helper()",
        "hold = task.lock\ndef mapper(x): hold(x)",
        "import functools\nmapper = functools.partial(lambda a, x: task.lock(a), 'a')",
        "class M:\n def a(self): task.lock('a')\n def __call__(self, x): self.a()\nmapper = M()",
        "from mapreduce import batch\n@batch\ndef mapper(x): task.lock('a')",
    ],
)
def test_a_use_is_refused(source: str) -> None:
    with pytest.raises(UsageError, match="not available on Dask, Ray or Spark"):
        refuse_locks(job_of(source))


@pytest.mark.parametrize(
    "source",
    [
        "def mapper(x): task.counters['task.lock'] += x.lock",
        "def mapper(task): task.lock()",
        "def unused(): task.lock('a')\ndef mapper(x): mapper(x)",
    ],
)
def test_a_look_alike_is_accepted(source: str) -> None:
    refuse_locks(job_of(source))
