"""Takes the fingerprints of a job's steps as its tasks will see them.

This process may hold an older version of a module than its file, as a notebook does, or may have changed its
globals. Tasks import the file. So a step that reaches such a module is walked in a new process, which loads
the job like a task's process. Its answer is JSON, never a pickle: user code has run there.

Shell: starts a process, and runs user code in it.
"""

from __future__ import annotations

import json
import os
import pickle
import subprocess
import sys
from collections.abc import Collection, Sequence
from dataclasses import fields

from mapreduce.job import Job, Step
from mapreduce.kept.files import Watched
from mapreduce.kept.fingerprints import Fingerprint, fingerprint
from mapreduce.loading.code import Code, unpack
from mapreduce.loading.pickles import opened
from mapreduce.tasks.secret_settings import without_secrets
from mapreduce.tasks.starting.process import PACKAGE_ROOT

__all__ = ["fingerprints_of"]

# Every other field counts, also one that is added later. Inputs count through the keys of tasks.
_WITHOUT_EFFECT = frozenset({"after", "inputs", "keep", "max_attempts", "task_timeout_s", "needs", "backups"})
_BOOT = f"import sys; sys.path.append({PACKAGE_ROOT!r}); from mapreduce.kept.probing import main; main()"


def fingerprints_of(
    job: Job, code: Code | None, steps: Sequence[str], asked: Collection[str], watched: Watched
) -> dict[str, Fingerprint]:
    """Return the fingerprints of some steps; without `code` their tasks run in this process.

    `asked` and `watched` are as in `mapreduce.kept.fingerprints.fingerprint`.
    """
    found = {name: _of_step(job.steps[name], asked, watched, sees_tasks_view=code is None) for name in steps}
    if left := [name for name in steps if found[name].needs_probe]:
        done = subprocess.run(
            [sys.executable, "-P", "-c", _BOOT],
            input=pickle.dumps((code, left, list(asked))),
            capture_output=True,
            env={**without_secrets(os.environ), "PYTHONHASHSEED": "0"},
            check=False,
        )
        try:
            answers, signatures = json.loads(done.stdout)
        except ValueError:  # tasks will fail in the same way, and say why
            return found | dict.fromkeys(left, Fingerprint(doubt="its code does not load in a new process"))
        watched.signatures.update({path: tuple(signature) for path, signature in signatures.items()})
        for name, (digest, doubt, names, absent) in zip(left, answers, strict=True):
            found[name] = Fingerprint(digest, doubt, frozenset(names), absent=frozenset(absent))
    return found


def _of_step(step: Step, asked: Collection[str], watched: Watched, *, sees_tasks_view: bool) -> Fingerprint:
    values = {one.name: getattr(step, one.name) for one in fields(step) if one.name not in _WITHOUT_EFFECT}
    values["values"] = step.keep.definitions if step.keep else ()
    return fingerprint(values, asked, watched, sees_tasks_view=sees_tasks_view)


def main() -> None:
    """Be the new process."""
    code, steps, asked = opened(sys.stdin.buffer.read())
    with open(os.dup(1), "w", encoding="ascii") as answer:
        os.dup2(2, 1)  # for what the job's modules print
        job, watched = unpack(code), Watched()
        found = [_of_step(job.steps[name], asked, watched, sees_tasks_view=True) for name in steps]
        rows = [(one.digest, one.doubt, sorted(one.names), sorted(one.absent)) for one in found]
        json.dump([rows, watched.signatures], answer)
    os._exit(0)  # without waiting for threads that the modules have started
