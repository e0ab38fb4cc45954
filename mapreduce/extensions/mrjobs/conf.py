"""Read mrjob's configuration files, and combine settings as `mrjob.conf` does.

Shell: reads files.
"""

from __future__ import annotations

import importlib
import json
from argparse import Namespace
from collections.abc import Iterable, Mapping
from copy import copy
from typing import Any

from mapreduce.errors import UsageError
from mapreduce.extensions.mrjobs.options import has_no_effect

__all__ = ["combine_dicts", "combine_jobconfs", "combine_lists", "with_conf_files"]


def combine_dicts(*dicts: Mapping[Any, Any] | None) -> dict[Any, Any]:
    """Merge dicts; later ones win."""
    return {key: value for one in dicts if one for key, value in one.items()}


def combine_lists(*sequences: Any) -> list[Any]:
    """Concatenate sequences; a string, bytes, a dict or a number counts as one item."""
    return [item for one in sequences if one is not None for item in _items(one)]


def _items(value: Any) -> Iterable[Any]:
    return value if isinstance(value, Iterable) and not isinstance(value, str | bytes | dict) else [value]


def combine_jobconfs(*jobconfs: Mapping[str, Any] | None) -> dict[str, str]:
    """Merge Hadoop properties and format their values as Java does; None removes a property."""
    return {
        name: str(value).lower() if isinstance(value, bool) else str(value)
        for name, value in combine_dicts(*jobconfs).items()
        if value is not None
    }


def with_conf_files(options: Namespace) -> Namespace:
    """Return a job's options with the settings of its --conf-path files; the command line wins.

    Raises:
        UsageError: a file cannot be read, or has a setting that is not supported.
    """
    options = copy(options)
    for path in reversed(options.conf_paths or ()):
        for name, value in _settings(path, options.runner or "inline").items():
            given = getattr(options, name, None)
            if name in ("cmdenv", "jobconf") and isinstance(value, dict):
                setattr(options, name, combine_dicts(value, given))
            elif name in ("py_files", "upload_archives", "upload_dirs", "upload_files"):
                setattr(options, name, combine_lists(value or None, given))
            elif name in ("local_tmp_dir", "num_cores"):
                setattr(options, name, given or value)
            elif value and not has_no_effect("--" + name.replace("_", "-")):
                raise UsageError(f"{path}: the setting {name}: {value!r} is not supported")
    return options


def _settings(path: str, runner: str) -> dict[str, Any]:
    try:
        with open(path, encoding="utf-8") as file:
            text = file.read()
        try:
            conf = json.loads(text or "{}")
        except ValueError:
            conf = importlib.import_module("yaml").safe_load(text) or {}
        settings = dict((conf.get("runners") or {}).get(runner) or {})
        return {**settings, "include": conf.get("include")}
    except ImportError:
        raise UsageError(f"{path} is not JSON; to read YAML, run: pip install pyyaml") from None
    except Exception as error:  # PyYAML's errors have no common base with the others
        raise UsageError(f"{path}: cannot read the configuration: {error}") from None
