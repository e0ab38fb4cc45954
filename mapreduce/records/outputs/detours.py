"""Words the warning that data passes through this machine on its way from or to a store.

Shell: looks at the names of this process's variables.
"""

from __future__ import annotations

import os
from collections.abc import Collection

from mapreduce.system.next_command import Options, command_with

_OF_S3 = (
    *("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_ENDPOINT_URL"),
    *("AWS_REGION", "AWS_DEFAULT_REGION", "FSSPEC_S3"),
)
_OF_AZURE = ("AZURE_STORAGE_", "FSSPEC_ABFS")
# How the variables begin that say where a store is, and who asks. One that names a file would not help.
_PREFIXES = {"s3": _OF_S3, "s3a": _OF_S3, "abfs": _OF_AZURE, "az": _OF_AZURE, "hf": ("HF_TOKEN",)}


def detour_line(what: str, why: str, url: str, sent: Collection[str]) -> str:
    """Return the warning, with what avoids the detour. It holds no variable's value.

    Args:
        what: It names the data and its size.
        why: It says which machines cannot use the store, and quotes the store's error.
        url: Any URL in that store will do.
        sent: The job's option `env` sends these variables.
    """
    names = {text.partition("=")[0] for text in sent}
    return f"warning: {what} passes through this machine: {why.rstrip('.')}; {_remedy(url, names)}"


def _remedy(url: str, sent: Collection[str]) -> str:
    protocol = url.rpartition("::")[2].partition(":")[0]
    prefixes = _PREFIXES.get(protocol, (f"FSSPEC_{protocol.upper()}",))
    names = sorted(name for name in os.environ if name.startswith(prefixes) and name not in sent)
    has_keys = "AWS_ACCESS_KEY_ID" in {*names, *sent}
    if prefixes is _OF_S3 and not has_keys and "FSSPEC_S3_ANON" not in {*names, *sent}:  # they are in a file
        return f"to avoid that, export your keys and {_adding([*_OF_S3[:2], *names])}"
    if names:
        return f"to avoid that, {_adding(names)}"
    return "to avoid that, give the workers a route to it, and keys that it accepts"


def _adding(names: list[str]) -> str:
    if command := command_with(Options(env=tuple(names))):
        return f"run: {command}"
    return f"add {' '.join(f'--env {name}' for name in names)} (in Python, env=[…] takes these names)"
