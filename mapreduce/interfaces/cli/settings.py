"""Where a command's settings come from.

The order is  flag, then environment (`RINGREDUCE_SPLIT_SIZE` for `--split-size`), then `ringreduce.toml`
in the current directory, then the default.  In the file each command has a table of its own name, and
the few settings that all commands share may stand above the tables:

    peers = "10.0.0.7:7700"

    [run]
    workers = 4
    split-size = "64MiB"
    param = { rounds = 20 }

`peers` is every command's --peer: a file cannot hold both a setting and a table called peer.

A name that no option has is an error: a misspelt setting that is silently dropped is found hours later.

Shell: reads the settings file.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from mapreduce.errors import UsageError
from mapreduce.system.settings_file import SETTINGS_FILE, read_settings
from mapreduce.system.spelling import closest

ENVIRONMENT_PREFIX = "RINGREDUCE_"

# What may stand above the tables of the settings file; a command without such an option ignores it.
SHARED = frozenset(
    {"cluster", "data", "exclude", "keep_in", "keys", "on", "peers", "quiet"}
    | {"readonly", "share", "temp_dir", "traceback", "via"}
)
# A table has the name of a command. `job.main()` reads the file too, and knows no command but `run`.
TABLES = frozenset(
    [
        "attach",
        "cancel",
        "chaos",
        "completion",
        "dashboard",
        "demo",
        "df",
        "down",
        "drain",
        "each",
        "finish-output",
        "forget-absent",
        "get",
        "health",
        "history",
        "init",
        "jobs",
        "kept",
        "keys",
        "launch",
        "logs",
        "ls",
        "members",
        "monitor",
        "mrjob",
        "new",
        "peer",
        "profile",
        "put",
        "python",
        "report",
        "restart",
        "result",
        "rm",
        "run",
        "scrub",
        "status",
        "streaming",
        "submit",
        "swarm",
        "tasks",
        "token",
        "trash",
        "up",
        "where",
        "why",
    ]
)
_OPTION_OF = {"peers": "peer"}


def environment_variable(option: str) -> str:
    """Return the variable that stands for an option, e.g. RINGREDUCE_SPLIT_SIZE for split_size."""
    return ENVIRONMENT_PREFIX + option.upper().replace("-", "_")


def from_file(command: str, options: Collection[str], path: str = SETTINGS_FILE) -> dict[str, Any]:
    """Read a command's settings from the settings file.

    Args:
        command: The table of this name is read.
        options: The table may have these names. They are spelt with '_', but the file may write '-' instead.
        path: A missing file counts as one without settings.

    Returns:
        {option: value}: each value a text, as it would stand on a command line, or a list of such texts;
        a table {K: V} becomes the list ["K=V", ...].

    Raises:
        UsageError: the file is no TOML, or names a setting that does not exist.
    """
    document = read_settings(path)
    shared = {key: value for key, value in document.items() if not isinstance(value, dict)}
    for table in document.keys() - shared.keys():
        if table not in TABLES:
            raise UsageError(f"{path}: there is no command for the table [{table}]{closest(table, TABLES)}")
    own = {} if command in shared else document.get(command, {})  # "keys" is a setting and a command
    shared = _renamed(shared, path, SHARED, "above the tables")
    shared = {_OPTION_OF.get(key, key): value for key, value in shared.items()}
    found = {
        **{key: value for key, value in shared.items() if key in options},
        **_renamed(own, path, options, f"in [{command}]"),
    }
    return {key: _as_written(value) for key, value in found.items()}


def _renamed(table: Mapping[str, Any], path: str, known: Collection[str], where: str) -> dict[str, Any]:
    renamed = {}
    for key, value in table.items():
        name = key.replace("-", "_")
        if name not in known:
            raise UsageError(f"{path}: there is no setting {key!r} {where}{closest(name, known)}")
        renamed[name] = value
    return renamed


def _as_written(value: Any) -> str | list[str]:
    # As text every value meets the checks of the command line: 2.5 workers are refused, not rounded.
    if isinstance(value, dict):
        return [f"{key}={_text(item)}" for key, item in value.items()]
    return list(map(_text, value)) if isinstance(value, list) else _text(value)


def _text(value: Any) -> str:
    import json

    return value if isinstance(value, str) else json.dumps(value, default=str)
