"""Find the interpreter of a script: the one in its #! line, or our own Python if that Python is missing.

Scripts ask for `python`, `python2` or /usr/bin/python2.7, which few systems have, and many of them run under
any Python.  In scripts from Windows, a carriage return or a byte order mark breaks the #! line.
On a file system that is mounted noexec, only its interpreter can start a script.

`python` meant Python 2 when many of these scripts were written.  A script that asks for it and is not valid
Python 3 gets Python 2, if that is installed and can compile it.

`python` may be the shim script of a version manager.  It is resolved once, because it can take longer to
start than a task takes to run.

Shell: searches for programs and runs shims.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import warnings
from codecs import BOM_UTF8
from collections.abc import Sequence
from contextlib import suppress
from functools import lru_cache

_PYTHON = re.compile(r"python[0-9.]*")
_PYTHON_2 = ("python2", "python2.7")
_COMPILE = "import sys; compile(sys.stdin.read(), 'script', 'exec')"


def resolve_interpreter(words: Sequence[str], search_path: str, directory: str) -> list[str]:
    """Return the command with an interpreter that exists, if possible.

    Args:
        words: They are the program and its arguments.
        search_path: Programs are looked for in these folders, written as in `PATH`.
        directory: The command will run in this directory.
    """
    program = words[0]
    if _is_python(program):
        script = next((word for word in words[1:] if not word.startswith("-")), "")
        return [_python(program, os.path.join(directory, script), search_path), *words[1:]]
    if not os.path.isfile(program):
        return list(words)
    with open(program, "rb") as file:
        line = file.readline(256)
    is_from_windows = line.startswith(BOM_UTF8) or line.endswith(b"\r\n")
    line = line.removeprefix(BOM_UTF8)
    if not line.startswith(b"#!"):
        return list(words)
    text = line[2:].decode(errors="replace").strip()
    interpreter = text.split()
    # The kernel passes all that follows the interpreter as one argument.
    started = list(words) if os.access(program, os.X_OK) else [*text.split(maxsplit=1), *words]
    if interpreter and os.path.basename(interpreter[0]) == "env":
        del interpreter[0]
    if not interpreter or interpreter[0].startswith("-"):
        return started
    if _is_python(interpreter[0]):
        return [_python(interpreter[0], program, search_path), *interpreter[1:], *words]
    return [*interpreter, *words] if is_from_windows else started


def _is_python(program: str) -> bool:
    return _PYTHON.fullmatch(os.path.basename(program)) is not None


def _python(name: str, script: str, search_path: str) -> str:
    """Choose the interpreter of a script that asks for the Python `name`; fall back to our own."""
    asked = os.path.basename(name)
    if asked == "python" and os.path.isfile(script):
        with open(script, "rb") as file:
            if old := _python_2_for(file.read(), name, search_path):
                return old
    names = (name, *_PYTHON_2) if asked.startswith("python2") else (name,)
    return next(filter(None, (_installed(one, search_path) for one in names)), sys.executable)


@lru_cache(maxsize=8)
def _python_2_for(source: bytes, name: str, search_path: str) -> str | None:
    """For source that is not valid Python 3, return an interpreter that compiles it, preferably `name`."""
    with suppress(SyntaxError, ValueError), warnings.catch_warnings(action="ignore"):
        compile(source, "script", "exec", dont_inherit=True)
        return None
    for python in filter(None, (_installed(one, search_path) for one in (name, *_PYTHON_2))):
        probe = subprocess.run([python, "-c", _COMPILE], input=source, capture_output=True, check=False)
        if probe.returncode == 0:
            return python
    return None


@lru_cache
def _installed(name: str, search_path: str) -> str | None:
    """Return the path of a Python interpreter; None if it is missing, or a shim that leads nowhere."""
    found = shutil.which(name, path=search_path) or shutil.which(os.path.basename(name), path=search_path)
    if found is None:
        return None
    with open(found, "rb") as file:
        if file.read(2) != b"#!":
            return found
    command = [found, "-c", "import sys; print(sys.executable)"]
    probe = subprocess.run(command, capture_output=True, text=True, check=False)
    return probe.stdout.strip() or None
