"""The release check: the gate, all slow tests, and the longer checks. It resumes where it has stopped.

    python -m tools.release.check                  # required before a release
    python -m tools.release.check tests            # all slow tests
    python -m tools.release.check chaos tests/p2p  # only these parts
    python -m tools.release.check --list           # each part's verdict, and whether it still holds

A part that has passed runs again only after a change of the files that it covers, or with `--again`. A failed
part does not stop the others. Several run at a time, since most use one core or wait for peers.
"""

from __future__ import annotations

import argparse
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tools.release.environments import ROOT
from tools.release.parts import PARTS, Part, slow_tests
from tools.release.verdicts import Verdict, Verdicts

AT_A_TIME = 3


class Check:
    """Runs parts in a checkout, and keeps their logs and verdicts in `build/release`."""

    def __init__(self, root: Path, parts: Mapping[str, Part]) -> None:
        self._root = root
        self._parts = parts
        self._verdicts = Verdicts(root, root / "build" / "release")

    def missing(self) -> list[str]:
        """Return the parts that have not passed on the files as they are now."""
        _, tree = self._verdicts.present()
        return [name for name in self._parts if not self._holds(name, tree)]

    def run(self, names: Sequence[str]) -> list[str]:
        """Run these parts, and return those that have failed."""
        has_passed = {name: self._run_part(name) for name in names if self._parts[name].is_alone}
        others = sorted((name for name in names if name not in has_passed), key=self._shortness)
        with ThreadPoolExecutor(AT_A_TIME) as threads:
            has_passed.update(zip(others, threads.map(self._run_part, others), strict=True))
        return [name for name in names if not has_passed[name]]

    def print_list(self) -> None:
        """Print each part with its last verdict and its command."""
        missing = self.missing()
        for name, part in self._parts.items():
            state = "not run"
            if last := self._verdicts.last(name):
                verdict = "passed" if last.has_passed else "FAILED"
                changed = ", but has changed since" if last.has_passed and name in missing else ""
                state = f"{verdict} at {last.commit[:9]} in {last.seconds:.0f} s{changed}"
            print(f"{name}: {state}\n    {shlex.join(part.command)}")

    def _holds(self, name: str, tree: str) -> bool:
        part, last = self._parts[name], self._verdicts.last(name)
        if last is None or not last.has_passed or last.command != list(part.command):
            return False
        return self._verdicts.are_equal(last.tree, tree, part.covers)

    def _shortness(self, name: str) -> float:
        """Start with new and long parts, so that no core idles at the end."""
        last = self._verdicts.last(name)
        return -last.seconds if last else -float("inf")

    def _run_part(self, name: str) -> bool:
        """Run a part with its output in a log, and print and record its verdict."""
        variables = {**os.environ, "CI": "true"}  # Hypothesis then sets no deadlines
        variables.pop("PYTHONDONTWRITEBYTECODE", None)  # each of thousands of processes would compile all
        variables.pop("PYTHONUNBUFFERED", None)  # a test that needs it would fail in a newcomer's shell
        command = list(self._parts[name].command)
        self._verdicts.forget(name)
        commit, tree = self._verdicts.present()
        log_path = self._verdicts.path(name, ".log")
        log_path.unlink(missing_ok=True)  # a part of a killed check may still write to it
        began_at = time.monotonic()
        with log_path.open("wb") as log:
            exit_code = subprocess.call(
                command, cwd=self._root, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        seconds = time.monotonic() - began_at
        verdict = Verdict(
            command=command, commit=commit, tree=tree, has_passed=not exit_code, seconds=seconds
        )
        self._verdicts.record(name, verdict)
        print(f"{seconds:5.0f} s  {name}  {f'FAILED, see {log_path}' if exit_code else 'ok'}", flush=True)
        return verdict.has_passed


def chosen(parts: Mapping[str, Part], words: Sequence[str]) -> dict[str, Part]:
    """Return the parts that the words name, or all without words. A folder of tests includes those below it.

    Raises:
        KeyError: a word names no part.
    """
    names = set()
    for word in words or parts:
        named = {name for name in parts if name == word or name.startswith(f"{word.rstrip('/')}/")}
        if not named:
            raise KeyError(word)
        names |= named
    if "system" in parts and any(name.startswith("tests/") for name in names):
        names.add("system")  # without its programs, tests would be skipped
    return {name: part for name, part in parts.items() if name in names}


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the parts named on the command line; return 0 if all have passed on the present files."""
    parser = argparse.ArgumentParser(
        prog="python -m tools.release.check",
        description=__doc__,
        formatter_class=argparse.RawTextHelpFormatter,
    )
    names = f"{', '.join(PARTS)}, tests, or a folder of tests"
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{names}; default: all")
    parser.add_argument("--again", action="store_true", help="also run the parts that have passed")
    parser.add_argument("--list", action="store_true", help="only print the verdicts and commands")
    given = parser.parse_args(arguments)
    try:
        parts = chosen(PARTS | slow_tests(), given.parts)
    except KeyError as unknown:
        parser.error(f"there is no part {unknown}; choose from: {names}")
    check = Check(ROOT, parts)
    if given.list:
        check.print_list()
        return 0
    missing = list(parts) if given.again else check.missing()
    print(f"{len(parts) - len(missing)} of {len(parts)} parts have passed already", flush=True)
    began_at = time.monotonic()
    failed = check.run(missing)
    print(f"ended after {(time.monotonic() - began_at) / 60:.0f} min")
    left = check.missing()
    if failed:
        print(f"FAILED: {' '.join(failed)}")
    if changed := [name for name in left if name not in failed]:
        print(f"changed meanwhile: {' '.join(changed)}")
    return 1 if left else 0


if __name__ == "__main__":
    # Ctrl-C reaches the running parts too. Ending at once keeps the threads from starting further ones.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    sys.exit(main())
