"""Builds the wheel and the source distribution, and tests them as installed packages.

packages   twine check --strict; then docs/tour.ipynb from top to bottom
minimum    tests on the oldest Python with the lowest allowed version of every dependency
3.N        tests on that Python, which is taken from pyenv, the PATH or micromamba
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tools.release.environments import PROJECT, PYPROJECT, ROOT, environment, lowest, requirements, run

PYTHONS = re.findall(r"Python :: (3\.\d+)", " ".join(PROJECT["classifiers"]))
CHECKS = ("packages", "minimum", *PYTHONS[1:])
# `python -m tools.checks.engines --minimum` covers the two engines.
EXTRAS = sorted(PROJECT["optional-dependencies"].keys() - {"test", "docs", "bench", "dask", "ray"})
BUILD_TOOLS = ("build", "twine", *PYPROJECT["build-system"]["requires"])
TESTS = (
    "tests/test_installation.py",
    "tests/mapreduce/extensions/backends/test_lock_use.py",
    "tests/mapreduce/records/inputs/test_s3_time_limits.py",
    "tests/mapreduce/records/inputs/test_store_requests.py",
)
_MICROMAMBA = threading.Lock()  # its calls share one cache of packages
NOT_SOURCE = shutil.ignore_patterns(".*", "__pycache__", "*.egg-info", "*.so", "build", "dist")


def find_python(version: str, scratch: Path) -> str:
    """Return a working interpreter of a version such as "3.12". If none is found, install it in `scratch`."""
    if version == sysconfig.get_python_version():
        return sys.executable
    pyenv = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv"))
    for path in (*pyenv.glob(f"versions/{version}.*/bin/python"), shutil.which(f"python{version}")):
        if (
            path
            and subprocess.run([path, "-c", "import ssl"], capture_output=True, check=False).returncode == 0
        ):
            return str(path)
    if not shutil.which("micromamba"):
        sys.exit(f"Python {version} is missing: put python{version} or micromamba on the PATH")
    prefix = scratch / f"python{version}"
    with_gil = f"python_abi=*=*_cp{version.replace('.', '')}"
    channel = ("--override-channels", "-c", "conda-forge")
    with _MICROMAMBA:
        run("micromamba", "create", "-q", "-y", "-p", prefix, *channel, f"python={version}", with_gil)
    return str(prefix / "bin" / "python")


def check(name: str, tree: Path, tools: Path, tests: list[str]) -> str:
    """Run one check in a tree that has `dist/` but no importable sources; return its verdict."""
    (wheel,), (archive,) = tree.glob("dist/*.whl"), tree.glob("dist/*.tar.gz")
    if name == "packages":
        run(tools, "-m", "twine", "check", "--strict", wheel, archive)
        with environment(sys.executable, str(wheel), "nbclient", "ipykernel") as python:
            env = {**os.environ, "HOME": str(tree), "PATH": f"{python.parent}:{os.environ['PATH']}"}
            run(python.with_name("jupyter-execute"), "--timeout=300", "docs/tour.ipynb", cwd=tree, env=env)
        return "twine check passed, the notebook ran"
    version = PYTHONS[0] if name == "minimum" else name
    base = find_python(version, tree.parent)
    packages = lowest(requirements(*EXTRAS)) if name == "minimum" else []
    # The wheel has the compiled core for this Python only.
    package = wheel if version == sysconfig.get_python_version() else archive
    with environment(base, str(package), "pytest", "hypothesis", *packages) as python:
        run(python, "-m", "pytest", "-q", "-p", "no:cacheprovider", *tests, cwd=tree)
    return "passed"


def main() -> None:
    """Run the checks named on the command line; exit with 1 if one fails."""
    parser = argparse.ArgumentParser(
        prog="python -m tools.release", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--only", nargs="+", choices=CHECKS, default=CHECKS)
    parser.add_argument("--tests", nargs="+", default=TESTS, metavar="PATH", help="run these tests instead")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, environment(sys.executable, *BUILD_TOOLS) as tools:
        tree = Path(shutil.copytree(ROOT, Path(directory, "tree"), ignore=NOT_SOURCE))
        # This builds the wheel from the source distribution.
        run(tools, "-m", "build", "--quiet", "--no-isolation", cwd=tree)
        for source in ("mapreduce", "membership", "p2p", "ringreduce.egg-info"):
            shutil.rmtree(tree / source)
        with ThreadPoolExecutor(2) as threads:
            verdicts = list(
                threads.map(lambda name: check(name, tree, tools, arguments.tests), arguments.only)
            )
    for name, verdict in zip(arguments.only, verdicts, strict=True):
        print(f"{name}: {verdict}")


if __name__ == "__main__":
    main()
