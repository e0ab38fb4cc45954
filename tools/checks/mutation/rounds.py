"""Tries bugs in rounds: `verdicts`. Whatever notices a bug ends the search for it.

First come the tests that are nearest to the bugs, which are few and quick, last the simulator. So most bugs
cost a second, and nothing is looked at that no bug needs.
"""

from __future__ import annotations

import queue
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import ExitStack, closing
from pathlib import Path

from tools.checks.mutation.bugs import Bug
from tools.checks.mutation.nearness import Distance, Reach, Selection, Test
from tools.checks.mutation.trees import Tree
from tools.checks.mutation.trial import Budget, Verdict, try_seeds, try_tests, within

Trial = Callable[[Verdict, Tree], Verdict]


def verdicts(
    root: Path,
    bugs: Sequence[Bug],
    budget: Budget,
    selection: Selection,
    *,
    jobs: int,
    said: Callable[[str], None],
) -> Iterator[Verdict]:
    """Yield what came out for each bug, as soon as it is known.

    Args:
        root: the project's directory.
        bugs: what to try, each in a copy of the project.
        budget: how long to look.
        selection: which tests to run.
        jobs: how many to try at a time.
        said: takes lines about what takes long.
    """
    reach = Reach(root, selection, {change.path for bug in bugs for change in bug.changes})
    left = [Verdict(bug) for bug in bugs]
    with ExitStack() as stack:
        trees = [stack.enter_context(closing(Tree(root))) for _ in range(min(jobs, len(bugs)))]
        pool = stack.enter_context(ThreadPoolExecutor(len(trees)))
        for distance in Distance:
            if distance > selection.farthest:
                break
            changed = {change.path for verdict in left for change in verdict.bug.changes}
            reach.trace(trees[0], reach.files(changed, distance), said)
            chosen = {
                verdict.bug: within(budget.tests_s, reach.tests(verdict.bug.functions, distance))
                for verdict in left
            }
            if files := sorted({test.file for tests in chosen.values() for test in tests}):
                for tree in trees:
                    tree.collect(files)
                left = yield from _round(pool, trees, left, _on_tests(chosen))
        left = yield from _round(
            pool, trees, left, lambda verdict, tree: try_seeds(verdict, tree, budget.seeds)
        )
    yield from left


def _on_tests(chosen: Mapping[Bug, Sequence[Test]]) -> Trial:
    return lambda verdict, tree: try_tests(verdict, tree, chosen[verdict.bug])


def _round(
    pool: ThreadPoolExecutor, trees: Sequence[Tree], left: Sequence[Verdict], trial: Trial
) -> Generator[Verdict, None, list[Verdict]]:
    """Try all that are left; yield the noticed, return the others."""
    free: queue.SimpleQueue[Tree] = queue.SimpleQueue()
    for tree in trees:
        free.put(tree)

    def try_one(verdict: Verdict) -> Verdict:
        tree = free.get()
        try:
            return trial(verdict, tree)
        finally:
            free.put(tree)

    unnoticed = []
    under_way = [pool.submit(try_one, verdict) for verdict in left]
    try:
        for done in as_completed(under_way):
            verdict = done.result()
            if verdict.by:
                yield verdict
            else:
                unnoticed.append(verdict)
    except BaseException:
        for future in under_way:
            future.cancel()
        for tree in trees:
            tree.stop()
        raise
    return unnoticed
