"""``mutants --since COMMIT --strict``, the release check's part: every bug must be noticed or explained."""

from __future__ import annotations

import json
import time
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from tools.checks.mutation.bugs import Bug
from tools.checks.mutation.history import changed_tests, related_tests, tests_of_line
from tools.checks.mutation.nearness import Distance, Reach, Selection
from tools.checks.mutation.sample import SURVIVORS, Planted, Survivor, recorded_survivors
from tools.checks.mutation.trial import Verdict
from tools.checks.mutation.whole_files import verdicts_in_time

_MAX_FILES = 4  # of each kind, for one bug; a survivor runs them all


def check(root: Path, since: str, sample: Sequence[Planted], *, jobs: int, deadline: float) -> bool:
    """Try the bugs, print each verdict, and return whether all were noticed or have a reason.

    Raises:
        BugError: the recorded survivors or the history cannot be read, or pytest does not start.
    """
    began = time.monotonic()
    survivors = recorded_survivors(root)
    files = files_to_run(root, since, sample, survivors)
    verdicts = []
    for verdict in verdicts_in_time(root, files, jobs=jobs, deadline=deadline):
        verdicts.append(verdict)
        how = f"by {verdict.by}" if verdict.by else f"of {' '.join(files[verdict.bug]) or 'no test file'}"
        print(f"{'noticed' if verdict.by else 'NOBODY':<8} {verdict.bug.name}: {verdict.bug.what}")
        print(f"         {how}, {verdict.wall_s:.0f} s", flush=True)
    text, has_passed = summary(sample, verdicts, survivors)
    print(f"{text}, in {time.monotonic() - began:.0f} s")
    return has_passed


def files_to_run(
    root: Path, since: str, sample: Sequence[Planted], survivors: Mapping[str, Survivor]
) -> dict[Bug, list[str]]:
    """Return the test files for each bug, the likeliest to notice it first."""
    reach = Reach(root, Selection(suite="all", farthest=Distance.HELPED), [])
    changed = changed_tests(root, since)
    files = {}
    for planted in sample:
        path = planted.slip.path
        recorded = survivors.get(planted.key, Survivor()).noticed_by
        kinds = (
            [recorded] if recorded else [],
            _closest(tests_of_line(root, since, path, planted.slip.line), path, changed),
            _closest(reach.files([path], Distance.NEAR), path, changed),
            _closest(related_tests(root, since, [path]), path, changed),
            _closest(reach.files([path], Distance.HELPED), path, changed),
        )
        files[planted.bug] = list(dict.fromkeys(file for kind in kinds for file in kind))
    return files


def _closest(files: Collection[str], module: str, changed: Collection[str]) -> list[str]:
    """Prefer a file named after the module, then changed files, then those in its folders."""

    def rank(file: str) -> tuple[bool, bool, int, str]:
        shared_folders = set(Path(file).parent.parts) & set(Path(module).parent.parts)
        return Path(module).stem not in Path(file).stem, file not in changed, -len(shared_folders), file

    return sorted(files, key=rank)[:_MAX_FILES]


def summary(
    sample: Sequence[Planted], verdicts: Sequence[Verdict], survivors: Mapping[str, Survivor]
) -> tuple[str, bool]:
    """Return the report, and whether the check has passed."""
    missed = {verdict.bug for verdict in verdicts if not verdict.by}
    unexplained = [
        planted
        for planted in sample
        if planted.bug in missed and not survivors.get(planted.key, Survivor()).reason.strip()
    ]
    lines = []
    for planted in unexplained:
        lines.append(f"\nnobody noticed {planted.bug.name}\n{planted.bug.diff}")
        lines.append(f"Write a test, or add to {SURVIVORS}:")
        lines.append(f'[{json.dumps(planted.key, ensure_ascii=False)}]\nreason = ""')
    if untried := len(sample) - len(verdicts):
        lines.append(f"\nout of time: {untried} bugs have no verdict; raise --limit-s or lower --count")
    lines.append(
        f"\n{len(sample)} planted, {len(verdicts) - len(missed)} noticed, "
        f"{len(missed) - len(unexplained)} survived with a reason, {len(unexplained)} without"
    )
    return "\n".join(lines), bool(sample) and not unexplained and not untried
