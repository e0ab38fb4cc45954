"""The environment variables that describe a machine or a login, rather than a job.

They differ between any two machines, so sending or comparing them would do harm. But some names, like
`TEMP` or `LANG`, can also be a setting of the user's. The table therefore says what each group is exempt
from. A name that ends in `*` is a prefix.

The user adds a name with `--env peers:NAME`. That travels as an empty variable, `PEERS_OWN` and the name.
So does `--env peers:PATH`, with `PEERS_OWN_PATH` and the path in hexadecimal: a value would be masked.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterable
from enum import Flag, auto
from functools import lru_cache

PEERS_OWN = "RINGREDUCE_PEERS_OWN_"
PEERS_OWN_PATH = f"{PEERS_OWN}PATH__"


class Exempt(Flag):
    """What does not apply to a variable."""

    SENDING = auto()  # `each` does not send it when a command names it
    OWN_WARNING = auto()  # it is not compared if the user's code reads it on a worker
    LIBRARY_WARNING = auto()  # nor if a library does
    REUSE = auto()  # a kept task depends on it only if the user's code asks for it by name
    WARNINGS = OWN_WARNING | LIBRARY_WARNING


_TABLE = {
    # The process.
    Exempt.SENDING | Exempt.WARNINGS | Exempt.REUSE: "_ HOSTNAME PATH PWD RINGREDUCE_* TERM TMPDIR",
    # The account, the devices and the current file, on which results can depend.
    Exempt.SENDING | Exempt.WARNINGS: "CUDA_* EACH_* HOME LOGNAME SHELL USER",
    # The login.
    Exempt.WARNINGS | Exempt.REUSE: "SLURM_* SSH_* TMP XDG_*",
    # The standard library reads these for Windows.
    Exempt.WARNINGS: "TEMP USERNAME",
    # The terminal, the shell and the tool that has started Python.
    Exempt.LIBRARY_WARNING | Exempt.REUSE: (
        "_* COLOR* COLUMNS DBUS_* DISPLAY FORCE_COLOR JPY_* LINES LS_COLORS NO_COLOR OLDPWD PS1 PYTEST_* "
        "PYTHON* SHLVL TERM* TMUX* VIRTUAL_ENV* VSCODE_* WAYLAND_* WINDOWID"
    ),
    # The locale and the installed libraries, on which results can depend.
    Exempt.LIBRARY_WARNING: "ARROW_* CONDA_* KMP_* LANG LANGUAGE LC_* LD_* MPLBACKEND OPENBLAS_*",
}
_OF_MACHINE = (
    r"(?i)^(?:BROWSER|CI|EDITOR|PAGER|VISUAL)$|^(?:SSL|TQDM)_|CACHE"
    r"|_(?:BUNDLE|CERTS|DATA|DIR|HOME|PARALLELISM|PATH|PROXY|ROOT|THREADS)$"
)
_SETTINGS = ("PYTHONTZPATH",)  # these match a prefix of the table, but choose what a program computes


@lru_cache(4096)  # a task may read a variable for every record
def is_exempt(name: str, exemption: Exempt) -> bool:
    """Whether a variable belongs to the machine in this respect."""
    groups = (patterns.split() for exemptions, patterns in _TABLE.items() if exemption in exemptions)
    return name not in _SETTINGS and any(_matches(name, pattern) for group in groups for pattern in group)


def describes_machine(name: str) -> bool:
    """Whether a variable is one of the login, or names a machine's folder, proxy or number of threads."""
    return is_exempt(name, Exempt.LIBRARY_WARNING) or re.search(_OF_MACHINE, name) is not None


def is_peers_own(name: str, variables: Container[str]) -> bool:
    """Whether a job with these variables means each peer's own value of one."""
    return PEERS_OWN + name in variables


def peers_own_variable(given: str) -> str:
    """Return the variable that says that a name, or a path with a slash, is each peer's own."""
    return (
        PEERS_OWN_PATH + given.encode("utf-8", "surrogateescape").hex() if "/" in given else PEERS_OWN + given
    )


def peers_own_paths(variables: Iterable[str]) -> list[str]:
    """Return the paths that a job with these variables means as each peer's own."""
    written = (name.removeprefix(PEERS_OWN_PATH) for name in variables if name.startswith(PEERS_OWN_PATH))
    return [bytes.fromhex(digits).decode("utf-8", "surrogateescape") for digits in written]


def _matches(name: str, pattern: str) -> bool:
    return name.startswith(pattern[:-1]) if pattern.endswith("*") else name == pattern
