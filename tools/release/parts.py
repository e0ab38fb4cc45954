"""The parts of the release check: the command of each, and the files whose change makes it run again.

Most parts cover the whole product. Those that try another engine, platform or library cover only the code
that is particular to it, since the others run the rest.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from posixpath import basename, dirname

from tools.release.__main__ import TESTS
from tools.release.compat.releases import PREVIOUS_COMMIT
from tools.release.environments import ROOT


@dataclass(frozen=True, slots=True)
class Part:
    """One command of the release check.

    Attributes:
        command: It runs in the checkout, and passes with exit code 0.
        covers: Git's pathspecs of the files that it checks.
        is_alone: Whether it runs before the others, and beside none.
    """

    command: Sequence[str]
    covers: Sequence[str]
    is_alone: bool = False


_PYTHON = (sys.executable, "-m")
_PYTEST = ("bash", ".ci/on-quick-disk", *_PYTHON, "pytest", "-q", "-m", "slow", "--durations", "10")
_PRODUCT = ("membership", "mapreduce", "p2p", "pyproject.toml")
_COMPILED = ("*.c", "*.h", "mapreduce/records/compiled", "pyproject.toml")
_BACKENDS = ("mapreduce/extensions/backends", "tests/mapreduce/extensions/backends", "tools/checks/engines")
_MANUAL = ("docs", "README.md")
# It uses one core, and fails by itself before 20 minutes have passed.
_MUTANTS = ("mutants", "--since", PREVIOUS_COMMIT, "--strict", "--count", "40")
# These depend on bytecode, annotations, the standard pools, the C API, frames, forks or audit events.
_ON_NEWEST_PYTHON = (
    "tests/mapreduce/engines/kept",
    "tests/mapreduce/extensions/calls",
    "tests/mapreduce/extensions/stand_in",
    "tests/mapreduce/interfaces/datasets/test_changed_values.py",
    "tests/mapreduce/interfaces/datasets/test_dataset.py",
    "tests/mapreduce/interfaces/datasets/test_module_state.py",
    "tests/mapreduce/interfaces/datasets/test_row_state.py",
    "tests/mapreduce/interfaces/datasets/test_slices.py",
    "tests/mapreduce/packing",
    "tests/mapreduce/records/compiled",
    "tests/mapreduce/records/values",
    "tests/mapreduce/reports/traces",
    "tests/mapreduce/system/sharing",
    "tests/mapreduce/tasks",
    "tests/p2p/end_to_end/test_two_peers.py",
    "tests/p2p/public",
)

PARTS = {
    "gate": Part(("bash", ".ci/run"), ["."], is_alone=True),  # it makes the environment
    "system": Part(("bash", ".ci/system-packages"), [".ci/system-packages"], is_alone=True),
    "mutants": Part((*_PYTHON, "tools.simulation", *_MUTANTS), (*_PRODUCT, "tools/checks/mutation", "tests")),
    "newest": Part(
        ("bash", ".ci/newest-python", "-n", "0", "-m", "not slow or guarantee or pinned", *_ON_NEWEST_PYTHON),
        (*_PRODUCT, ".ci/newest-python", *_ON_NEWEST_PYTHON),
    ),
    "programs": Part((*_PYTHON, "tools.release.compat", "programs"), (*_PRODUCT, "tools/release/compat")),
    "table": Part((*_PYTHON, "tools.chaos", "table", "--runs", "1"), (*_PRODUCT, "tools/chaos")),
    "chaos": Part((*_PYTHON, "tools.chaos", "ci"), (*_PRODUCT, "tools/chaos")),
    "packages": Part((*_PYTHON, "tools.release"), (*_PRODUCT, "tools/release", *TESTS)),
    "spark": Part((*_PYTHON, "tools.checks.engines", "spark"), _BACKENDS),
    "ray": Part((*_PYTHON, "tools.checks.engines", "ray"), _BACKENDS),
    "dask": Part((*_PYTHON, "tools.checks.engines", "dask"), (*_PRODUCT, *_BACKENDS)),
    "services": Part(
        (*_PYTHON, "tools.checks.services"),
        ("mapreduce/tasks/calls", "mapreduce/system/http_errors.py", "tools/checks/services"),
    ),
    "races": Part(
        (*_PYTHON, "tools.checks.shares", "races"),
        ("p2p/extensions/shares", "mapreduce/system/sharing", "tools/checks/shares"),
    ),
    "arm": Part((*_PYTHON, "tools.checks.arm"), (*_COMPILED, "tools/checks/arm")),
    "mac": Part((*_PYTHON, "tools.checks.mac"), ("mapreduce/system", "p2p/client", "tools/checks/mac")),
    "manual": Part((*_PYTHON, "tools.release.manual"), (*_PRODUCT, "docs", "tools/release/manual.py")),
}


def slow_tests() -> dict[str, Part]:
    """Return the part `tests` as one part for each folder with slow tests, so that a kill loses little."""
    sources = {
        path.relative_to(ROOT).as_posix(): path.read_text("utf-8") for path in (ROOT / "tests").rglob("*.py")
    }
    imports = " ".join(re.findall(r"from tests\b.*", "".join(sources.values())))
    imported = {f"{name}.py" for name in re.findall(r"\btest_\w+", imports)}
    tests = {file for file in sources if basename(file).startswith("test_")}
    helpers = [file for file in sources if file not in tests or basename(file) in imported]
    shared = (*_PRODUCT, "tools", ":!tools/*.md", "tests/stored", "tests/scenarios", *sorted(helpers))
    folders: dict[str, list[str]] = {}
    for file in sorted(tests):
        if re.search(r"mark\.slow|import seeds", sources[file]):
            folders.setdefault(dirname(file), []).append(file)
    parts = {}
    for folder, files in sorted(folders.items(), key=lambda entry: -len(entry[1])):
        reads_manual = any(re.search(r'"docs\b|README', sources[file]) for file in files)
        covers = (*shared, f":(glob){folder}/*", *(_MANUAL if reads_manual else ()))
        parts[f"{folder}/"] = Part((*_PYTEST, *files), covers)
    return parts
