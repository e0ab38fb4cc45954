"""Gives an interpreter the libraries that some programs use, and leaves its own environment as it is.

They go into a temporary environment that also sees the interpreter's packages. In a folder on `PYTHONPATH`,
they could pass for the user's own code.
"""

from __future__ import annotations

import atexit
import functools
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from threading import Lock

from tools.release.environments import run

_LIBRARIES = ("datasketch", "httpx", "pandas", "requests", "scikit-learn", "tqdm")
_installing = Lock()


def with_libraries(python: str) -> str:
    """Return an interpreter that has the packages of `python`, and the libraries."""
    with _installing:
        return _extended(python)


@functools.cache
def _extended(python: str) -> str:
    directory = tempfile.mkdtemp(prefix="rr-")
    atexit.register(shutil.rmtree, directory)
    run(python, "-m", "venv", "--without-pip", directory)
    extended = str(Path(directory, "bin", "python"))
    link = f"import site; site.addsitedir({_packages_of(python)!r})\n"
    Path(_packages_of(extended), "inherited.pth").write_text(link, "utf-8")
    # Unlike uv, pip sees the inherited packages, and installs only the missing ones.
    pip = (sys.executable, "-m", "pip", "--disable-pip-version-check", "--python", extended)
    run(*pip, "install", "-qq", *_LIBRARIES)
    return extended


def _packages_of(python: str) -> str:
    command = [python, "-c", "import sysconfig; print(sysconfig.get_path('purelib'))"]
    return subprocess.check_output(command, text=True).strip()
