"""Builds ringreduce's C extensions on a host where the laptop's builds do not load.

The agent runs this module with the peer's Python. A host has no setuptools, so the compiler is called
directly. The flags in `sysconfig` are of no use: for a Python that was sent, they describe another machine.

If the host is left without the compiled core, the exit code is 1 and the last error line gives the reason.
"""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

BUILD_LIMIT_S = 80.0  # both builds must end within `p2p.extensions.hosts.login.ANSWER_LIMIT_S`


class BuildFailed(Exception):
    """An extension cannot be built here; the text is for the user."""


@dataclass(frozen=True, slots=True)
class Extension:
    """An entry of `ext-modules` in `pyproject.toml`.

    Attributes:
        sources: This pattern matches the source files, below site-packages.
        check: This Python code fails unless the extension is usable.
    """

    module: str
    sources: str
    check: str


CORE = Extension(
    module="mapreduce.records.compiled._core",
    sources="mapreduce/records/compiled/[!.]*.c",
    check="from mapreduce.records.compiled import core, status; raise SystemExit(0 if core else status)",
)
STACKS = Extension(
    module="mapreduce.reports.traces._stacks",
    sources="mapreduce/reports/traces/stacks.c",
    check="import mapreduce.reports.traces._stacks",
)


def provide(extension: Extension, packages: Path) -> None:
    """Build an extension in the directory `packages`, unless it is usable already.

    Raises:
        BuildFailed: a compiler or the headers are missing, or the result does not load.
    """
    check = [sys.executable, "-E", "-c", extension.check]
    try:
        _run(check, packages)
    except BuildFailed:
        _build(extension, packages)
        _run(check, packages)


def _build(extension: Extension, packages: Path) -> None:
    compiler = _compiler()
    headers = Path(sysconfig.get_path("include"))
    if not (headers / "Python.h").exists():
        raise BuildFailed(f"Python's headers are not in {headers}")
    flags = ["-shared", "-fPIC", "-O3", "-fwrapv", "-DNDEBUG", f"-I{headers}"]
    if sys.platform == "darwin":  # its linker would look for Python's symbols
        flags += ["-undefined", "dynamic_lookup"]
    sources = sorted(map(str, packages.glob(extension.sources)))
    target = packages / (extension.module.replace(".", "/") + sysconfig.get_config_var("EXT_SUFFIX"))
    # A running peer must never load half a file, nor must one that starts after a power cut.
    with tempfile.TemporaryDirectory(dir=packages, prefix=".build-") as scratch:
        built = Path(scratch, target.name)
        _run([*compiler, *flags, *sources, "-o", str(built)], packages)
        with built.open("rb") as file:
            os.fsync(file.fileno())
        built.replace(target)


def _compiler() -> list[str]:
    if chosen := shlex.split(os.environ.get("CC", "")):
        return chosen
    for name in ("cc", "gcc", "clang"):
        if shutil.which(name):
            return [name]
    raise BuildFailed("it has no C compiler")


def _run(command: list[str], directory: Path) -> None:
    program = os.path.basename(command[0])
    try:
        subprocess.run(command, cwd=directory, capture_output=True, timeout=BUILD_LIMIT_S, check=True)
    except OSError as error:
        raise BuildFailed(f"{program} does not start: {error.strerror}") from None
    except subprocess.TimeoutExpired:
        raise BuildFailed(f"{program} took more than {BUILD_LIMIT_S:g} s") from None
    except subprocess.CalledProcessError as error:
        lines = error.stderr.decode(errors="replace").splitlines() or [f"exit code {error.returncode}"]
        reason = next((line for line in lines if "error" in line), lines[-1])
        raise BuildFailed(f"{program} failed: {reason}") from None


def main() -> None:
    """Provide both extensions in the installation that holds this module."""
    os.environ.pop("RINGREDUCE_PURE_PYTHON", None)  # the peer does not inherit it either
    packages = Path(__file__).parents[3]
    try:
        provide(CORE, packages)
    except BuildFailed as error:
        sys.exit(str(error))
    if sys.platform == "linux":
        with suppress(BuildFailed):  # it needs internal headers, and only sharpens profiles
            provide(STACKS, packages)


if __name__ == "__main__":
    main()
