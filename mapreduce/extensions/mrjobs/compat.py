"""Look up Hadoop properties by their old or new names.

Shell: reads the environment.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from typing import Any

from mapreduce.extensions.streaming.properties import names_of, new_name

__all__ = ["jobconf_from_dict", "jobconf_from_env", "translate_jobconf"]


def jobconf_from_env(variable: str, default: Any = None) -> Any:
    """Return a property of the running task, e.g. of `mapreduce.map.input.file`."""
    for name in (variable, *names_of(variable)):
        value = os.environ.get(re.sub(r"[^0-9A-Za-z]", "_", name))
        if value is not None:
            return value
    return default


def jobconf_from_dict(jobconf: Mapping[str, Any], name: str, default: Any = None) -> Any:
    """Return a property that a dict has under any of its names."""
    return next((jobconf[known] for known in (name, *names_of(name)) if known in jobconf), default)


def translate_jobconf(variable: str, version: str) -> str:
    """Return what a release of Hadoop calls a property."""
    known = names_of(variable)
    return new_name(variable) if int(version.partition(".")[0]) >= 2 else known[-1]
