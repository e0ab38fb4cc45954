"""``python -m tools.simulation mutants``: makes small bugs and says which test noticed each."""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from tools.checks.mutation import strict
from tools.checks.mutation.bugs import Bug, BugError, drawn, from_patch
from tools.checks.mutation.core import safety_core
from tools.checks.mutation.history import changed_lines, related_tests
from tools.checks.mutation.nearness import Distance, Selection
from tools.checks.mutation.resident import CannotTest
from tools.checks.mutation.rounds import verdicts
from tools.checks.mutation.sample import sampled
from tools.checks.mutation.trial import Budget, Verdict

INTERRUPTED = 130
ROOT = Path(__file__).parents[3]


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the command's arguments."""
    parser.add_argument(
        "modules",
        nargs="*",
        metavar="MODULE",
        help="files such as membership/consensus/acceptor.py, or folders; the safety core",
    )
    parser.add_argument(
        "--since", metavar="COMMIT", help="only lines changed since then, and only quick tests near them"
    )
    parser.add_argument(
        "--strict", action="store_true", help="with --since: exit with 1 unless each survivor has a reason"
    )
    parser.add_argument(
        "--limit-s", type=_positive, default=1140, metavar="S", help="--strict fails after so long; 1140"
    )
    parser.add_argument("--seed", type=int, default=0, help="draws the bugs; 0")
    parser.add_argument("--count", type=_positive, default=20, metavar="N", help="how many bugs; 20")
    parser.add_argument("--patch", type=Path, nargs="+", default=[], metavar="FILE", help="bugs as patches")
    parser.add_argument("--at-least", type=int, metavar="N", help="exit with 1 if fewer are noticed")
    parser.add_argument("--jobs", type=_positive, default=1, metavar="N", help="bugs tried at a time; 1")
    parser.add_argument(
        "--tests-s", type=float, default=30.0, metavar="S", help="CPU for a bug's tests in each round; 30"
    )
    parser.add_argument(
        "--seeds", type=int, metavar="N", help="simulator seeds for each bug; 20, or 0 with --since"
    )
    parser.add_argument(
        "--wide",
        action=argparse.BooleanOptionalAction,
        help="look at what all tests enter, not only those near the modules; default without --since",
    )
    parser.add_argument("--gate", action="store_true", help="only the tests of .ci/run, and no further seeds")
    parser.add_argument(
        "--tests", type=Path, nargs="+", default=[], metavar="PATH", help="only these test files or folders"
    )
    parser.add_argument("--save", type=Path, metavar="DIR", help="write the unnoticed bugs there, as patches")
    parser.add_argument("--list", action="store_true", help="only print the bugs")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")


def run(parsed: argparse.Namespace, root: Path = ROOT) -> int:
    """Make the bugs, try each, and report.

    Args:
        parsed: the arguments.
        root: the project's directory.

    Returns:
        The exit code: 1 if fewer than `--at-least` were noticed or `--strict` fails, 2 for bad usage, else 0.
    """
    if parsed.strict:
        return _run_strict(parsed, root)
    if missing := [str(path) for path in parsed.tests if not (root / path).exists()]:
        print(f"--tests: no such file or folder: {', '.join(missing)}", file=sys.stderr)
        return 2
    try:
        bugs = [from_patch(root, patch) for patch in parsed.patch]
        if parsed.modules or not bugs:
            bugs += _draw(parsed, root)
        selection = _selection(parsed, root, bugs)
    except BugError as error:
        print(error, file=sys.stderr)
        return 2
    if parsed.list:
        _list(bugs)
        return 0
    known: list[Verdict] = []
    began = time.monotonic()
    try:
        for verdict in verdicts(root, bugs, _budget(parsed), selection, jobs=parsed.jobs, said=_say):
            known.append(verdict)
            if not parsed.json:
                print(_line(verdict), flush=True)
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
    except CannotTest as error:
        print(error, file=sys.stderr)
        return 2
    unnoticed = [verdict.bug for verdict in known if not verdict.by]
    noticed = len(known) - len(unnoticed)
    if parsed.save is not None:
        _save(parsed.save, unnoticed)
    if parsed.json:
        print(json.dumps([_as_json(verdict) for verdict in known], indent=2))
    else:
        for bug in unnoticed:
            print(f"\nnobody noticed {bug.name}\n{bug.diff}", end="")
        print(f"\n{noticed} of {len(known)} bugs were noticed, in {time.monotonic() - began:.0f} s")
    if len(known) < len(bugs):
        return INTERRUPTED
    return 1 if parsed.at_least is not None and noticed < parsed.at_least else 0


def _run_strict(parsed: argparse.Namespace, root: Path) -> int:
    deadline = time.monotonic() + parsed.limit_s
    others = (parsed.patch, parsed.tests, parsed.save, parsed.json, parsed.gate, parsed.wide, parsed.seeds)
    if parsed.since is None or any(others) or parsed.at_least is not None:
        print("--strict needs --since, and takes --seed, --count, --jobs, --limit-s, --list", file=sys.stderr)
        return 2
    try:
        lines = changed_lines(root, parsed.since)
        if named := {module for name in parsed.modules for module in _modules(root, name)}:
            lines = {module: lines[module] for module in named.intersection(lines)}
        sample = sampled(root, lines, parsed.count, parsed.seed)
        if parsed.list:
            _list([planted.bug for planted in sample])
            return 0
        return 0 if strict.check(root, parsed.since, sample, jobs=parsed.jobs, deadline=deadline) else 1
    except BugError as error:
        print(error, file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
        return INTERRUPTED


def _list(bugs: Sequence[Bug]) -> None:
    for bug in bugs:
        print(f"{bug.name}: {bug.what}\n{bug.diff}")


def _draw(parsed: argparse.Namespace, root: Path) -> list[Bug]:
    named = [module for name in parsed.modules for module in _modules(root, name)]
    if parsed.since is None:
        return drawn(root, named or safety_core(root), parsed.count, parsed.seed)
    lines = changed_lines(root, parsed.since)
    modules = [module for module in named or sorted(lines) if module in lines]
    return drawn(root, modules, parsed.count, parsed.seed, lines)


def _selection(parsed: argparse.Namespace, root: Path, bugs: Sequence[Bug]) -> Selection:
    if parsed.since is None:
        return Selection(
            suite="gate" if parsed.gate else "all",
            farthest=Distance.HELPED if parsed.wide is False else Distance.WIDE,
            only_below=parsed.tests,
        )
    modules = {change.path for bug in bugs for change in bug.changes}
    return Selection(
        suite="gate" if parsed.gate else "quick",
        farthest=Distance.WIDE if parsed.wide or parsed.tests else Distance.RELATED,
        only_below=parsed.tests,
        related=frozenset(related_tests(root, parsed.since, modules)),
    )


def _budget(parsed: argparse.Namespace) -> Budget:
    if parsed.gate:
        return Budget(parsed.tests_s, seeds=0)
    if parsed.seeds is not None:
        return Budget(parsed.tests_s, parsed.seeds)
    return Budget(parsed.tests_s) if parsed.since is None else Budget(parsed.tests_s, seeds=0)


def _say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def _line(verdict: Verdict) -> str:
    bug = f"{verdict.bug.name}: {verdict.bug.what}"
    if not verdict.by:
        return (
            f"NOBODY   {bug}\n         {verdict.tests} tests, {verdict.seeds} seeds, {verdict.wall_s:.0f} s"
        )
    how = "by a hang of" if verdict.hung else "by"
    return f"noticed  {bug}\n         {how} {verdict.by}, {verdict.wall_s:.0f} s"


def _as_json(verdict: Verdict) -> dict[str, object]:
    return {
        "bug": verdict.bug.name,
        "what": verdict.bug.what,
        "diff": verdict.bug.diff,
        "noticed_by": verdict.by or None,
        "hung": verdict.hung,
        "tests": verdict.tests,
        "seeds": verdict.seeds,
        "wall_s": round(verdict.wall_s, 1),
    }


def _save(folder: Path, bugs: Sequence[Bug]) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for bug in bugs:
        name = bug.name.replace("/", "-").replace(":", "-").replace(" ", "-")
        (folder / f"{name}.patch").write_text(bug.diff, encoding="utf-8")


def _modules(root: Path, name: str) -> list[str]:
    """Take `membership/ring.py`, `membership.ring` and `membership/swim`."""
    folder = (root / name).resolve()
    if folder.is_relative_to(root) and (files := sorted(folder.rglob("*.py"))):
        return [str(file.relative_to(root)) for file in files]
    path = name if name.endswith(".py") else f"{name.replace('.', '/')}.py"
    resolved = (root / path).resolve()
    if not resolved.is_file() or not resolved.is_relative_to(root):
        raise BugError(f"{name}: there is no such module")
    return [str(resolved.relative_to(root))]


def _positive(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from 1 on")
    return int(text)
