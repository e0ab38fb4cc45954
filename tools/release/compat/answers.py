"""Runs a release's tests and examples against today's code, to find changed answers.

The release comes from git. Only tests that use public names take part (`tools.release.compat.public_tests`).
Its examples become the package `released_examples`, so that its tests run them instead of today's.

Most tests are the same in several releases. Each runs once, and not at all if today's tests have it too.

A test may fail only if `differences.toml` gives the reason.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterable, Sequence
from pathlib import Path

from tools.release.compat.fingerprints import Fingerprints
from tools.release.compat.later_release import ROOT
from tools.release.compat.public_tests import PublicTests
from tools.release.compat.releases import export

__all__ = ["check_answers", "select_new_tests"]

# The value of RINGREDUCE_COMPAT that a release's programs need.
_COMPAT = {"0.3.0": "0.3", "0.5.0": "0.5", "0.6.0": "0.6"}
_PRODUCT_TESTS = ("tests/mapreduce", "tests/membership", "tests/p2p")  # the others test the repository
_RENAMED = ('"_slots_for_slices"', '"slots_for_slices"')  # the tests of slices replace it, to play many slots
_IMPORT_OF_EXAMPLES = re.compile(r"\b(from|import) mapreduce\.examples\b")
# Old tests call `os.pidfd_open`, which some builds of Python lack.
_SUPPLY_PIDFD_OPEN = """
import os
from tests.process_ends import pidfd_open

vars(os).setdefault("pidfd_open", pidfd_open)
"""
# Given as arguments, the ids of a module that skips itself or fails to import would stop pytest.
_SELECT = """
def pytest_collection_modifyitems(items):
    chosen = {tests!r}
    items[:] = [item for item in items if "::".join(item.nodeid.partition("[")[0].split("::")[:2]) in chosen]
"""


def check_answers(releases: Iterable[str], pytest_options: Sequence[str], *, whole: bool = False) -> bool:
    """Run the public tests of releases; return whether each failure has an explanation.

    With `whole`, each release also runs the tests that it shares with others.
    """
    covered: set[bytes] = set()
    if not whole:
        today = Fingerprints(ROOT)
        for path in _test_files(ROOT):
            covered.update(today.of_tests_in(path).values())
    verdicts = [_check_release(release, pytest_options, set() if whole else covered) for release in releases]
    return all(verdicts)


def select_new_tests(suite: Path, covered: set[bytes]) -> list[str]:
    """Return the ids of a suite's tests whose fingerprints are not in `covered`, and add those to it."""
    fingerprints = Fingerprints(suite)
    new = {
        f"{path.relative_to(suite)}::{name}": fingerprint
        for path in _test_files(suite)
        for name, fingerprint in fingerprints.of_tests_in(path).items()
        if fingerprint not in covered
    }
    covered.update(new.values())
    return list(new)


def _test_files(suite: Path) -> list[Path]:
    return sorted(path for folder in _PRODUCT_TESTS for path in (suite / folder).rglob("test_*.py"))


def _check_release(release: str, pytest_options: Sequence[str], covered: set[bytes]) -> bool:
    print(f"== {release}", flush=True)
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        released = Path(directory, "released")
        suite = Path(directory, "suite")
        export(release, released)
        _write_suite(released, suite)
        tests = select_new_tests(suite, covered)
        if not tests:
            return True
        with (suite / "tests/conftest.py").open("a", encoding="utf-8") as conftest:
            conftest.write(_SELECT.format(tests=set(tests)))
        files = sorted({test.partition("::")[0] for test in tests})
        failed = _failures(release, suite, [*files, *pytest_options])
    reasons = {test: _listed_reason(release, test) for test in failed}
    for test, reason in reasons.items():
        print(f"expected  {test}: {reason}" if reason else f"CHANGED   {test}")
    return all(reasons.values())


def _listed_reason(release: str, test_id: str) -> str | None:
    """Return why a release's test fails today, if that is expected."""
    listed = tomllib.loads(Path(__file__).with_name("differences.toml").read_text("utf-8"))["difference"]
    name = test_id.partition("::")[2]
    for difference in listed:
        if release in difference["releases"] and name.startswith(tuple(difference["tests"])):
            return str(difference["reason"])
    return None


def _write_suite(released: Path, suite: Path) -> None:
    """Copy a release without its code, and without the tests that know the internals of that code."""
    shutil.copytree(released, suite)
    (suite / "mapreduce/examples").rename(suite / "released_examples")
    for package in ("mapreduce", "membership", "p2p", "tools"):
        shutil.rmtree(suite / package)
    public = PublicTests(released)
    for path in (released / "tests").rglob("*.py"):
        (suite / path.relative_to(released)).write_text(public.source(path), "utf-8")
    conftest = (ROOT / "tests/conftest.py").read_text("utf-8")  # it resets internal state between tests
    (suite / "tests/conftest.py").write_text(conftest + _SUPPLY_PIDFD_OPEN, "utf-8")
    shutil.copy(ROOT / "tests/process_ends.py", suite / "tests")
    for path in suite.rglob("*.py"):
        source = _IMPORT_OF_EXAMPLES.sub(r"\1 released_examples", path.read_text("utf-8"))
        path.write_text(source.replace(*_RENAMED), "utf-8")


def _failures(release: str, suite: Path, arguments: Sequence[str]) -> list[str]:
    """Run pytest on today's code, and return the ids of the tests that fail."""
    variables = {
        **os.environ,
        "PYTHONPATH": os.pathsep.join(map(str, (ROOT, ROOT / "p2p/public", suite))),
        "RINGREDUCE_COMPAT": _COMPAT.get(release, ""),
        "PYTHONUNBUFFERED": "",  # two standard workers could otherwise share a line of output
        # Old tests do not know of the saved ring and the caches of today's code, and must not use the user's.
        "XDG_STATE_HOME": str(suite.parent / "state"),
        "XDG_CACHE_HOME": str(suite.parent / "cache"),
    }
    command = [sys.executable, "-m", "pytest", "-q", "-rN", "--tb=short", "--continue-on-collection-errors"]
    exit_code = subprocess.run([*command, *arguments], cwd=suite, env=variables, check=False).returncode
    if exit_code == 0:
        return []
    if exit_code != 1:
        sys.exit(f"pytest could not run the tests of {release}: exit code {exit_code}")
    return sorted(json.loads((suite / ".pytest_cache/v/cache/lastfailed").read_bytes()))
