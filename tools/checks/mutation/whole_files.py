"""Tries bugs on whole test files, within one limit on time: `verdicts_in_time`.

A sample has about one bug in a module. Tracing that module's tests would take longer than running them with
the bug, and would miss what runs in worker processes.
"""

from __future__ import annotations

import queue
import shlex
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import ExitStack, closing
from pathlib import Path

from tools.checks.mutation.bugs import Bug, BugError
from tools.checks.mutation.last_test import LAST_TEST_FILE
from tools.checks.mutation.trees import Tree
from tools.checks.mutation.trial import Verdict

_ROUNDS = ("not slow", "slow")
HANG_S = 60.0  # a test that takes longer has failed
_CPU_LIMIT_S = 600
_MAX_RUNS = 4  # of a round; each leaves out one more test that also fails without the bug
_PASSED = (0, 5)  # pytest ends with 5 if it has selected no test


class _OutOfTime(Exception):
    """The deadline has passed before a bug's verdict."""


def verdicts_in_time(
    root: Path, files: Mapping[Bug, Sequence[str]], *, jobs: int, deadline: float
) -> Iterator[Verdict]:
    """Yield what came out for each bug. Those that are undecided at the deadline get no verdict.

    Args:
        root: the project's directory.
        files: each bug's test files, in the order in which they run.
        jobs: how many bugs to try at a time.
        deadline: a value of `time.monotonic`.

    Raises:
        BugError: pytest does not start.
    """
    free: queue.SimpleQueue[Tree] = queue.SimpleQueue()

    def try_one(bug: Bug) -> Verdict:
        tree = free.get()
        began = time.monotonic()
        try:
            found = (_noticing_test(bug, tree, files[bug], marks, deadline) for marks in _ROUNDS)
            by = next(filter(None, found), "") if files[bug] else ""  # without files, pytest would run all
            return Verdict(bug, by, wall_s=time.monotonic() - began)
        finally:
            free.put(tree)

    with ExitStack() as stack:
        trees = [stack.enter_context(closing(Tree(root))) for _ in range(min(jobs, len(files)))]
        pool = ThreadPoolExecutor(len(trees))
        stack.callback(pool.shutdown)
        for tree in trees:
            free.put(tree)
            stack.callback(tree.stop)
        stack.callback(pool.shutdown, wait=False, cancel_futures=True)
        for done in as_completed([pool.submit(try_one, bug) for bug in files]):
            if not isinstance(done.exception(), _OutOfTime):
                yield done.result()


def _noticing_test(bug: Bug, tree: Tree, files: Sequence[str], marks: str, deadline: float) -> str:
    """Return a test that fails with the bug and passes without it, or ""."""
    arguments = [*files, "-m", marks]
    for _ in range(_MAX_RUNS):
        with tree.bug(bug):
            failed = _failure(tree, arguments, deadline)
        if failed is None:
            return ""
        if _failure(tree, [failed] if failed else arguments, deadline) is None:
            return failed or "a crash of pytest"
        if not failed:
            raise BugError(f"even without a bug, this fails before any test: pytest {shlex.join(arguments)}")
        if "::" in failed:
            arguments += ["--deselect", failed]
        elif failed in arguments and len(set(files).intersection(arguments)) > 1:
            arguments.remove(failed)  # it cannot be imported
        else:
            return ""
    return ""


def _failure(tree: Tree, arguments: Sequence[str], deadline: float) -> str | None:
    """Return the first test or file that fails, "" if pytest names none, or None if all pass."""
    last_test = tree.scratch / "last-test"
    last_test.write_text("", encoding="utf-8")

    def is_over() -> bool:
        return time.monotonic() >= deadline or tree.is_stopped

    def must_end() -> bool:
        return is_over() or time.time() - last_test.stat().st_mtime > HANG_S

    options = ("-qx", "--tb=no", "-p", "tools.checks.mutation.last_test", f"--basetemp={tree.scratch}/t")
    variables = {LAST_TEST_FILE: str(last_test)}
    if not is_over():
        ended = tree.run(["-m", "pytest", *options, *arguments], _CPU_LIMIT_S, variables, must_end=must_end)
        if not is_over():
            return None if ended.code in _PASSED else last_test.read_text(encoding="utf-8")
    raise _OutOfTime
