"""Which platform this machine is.

Shell: asks the system.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping
from functools import cache

PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
Platform = Mapping[str, str]
"""Decides which wheels run: `system`, `machine`, `libc`, and the `version` of libc or macOS."""
PROCESSORS = ("darwin-arm64", "darwin-x86_64", "linux-aarch64", "linux-x86_64")
"""The usual values of `own_processor`."""
_FIELDS = ("system", "machine", "libc", "version")


@cache
def own_platform() -> str:
    """Return this machine's platform as a part of file names, such as "linux-x86_64-glibc-2.36"."""
    import platform

    libc, version = platform.libc_ver()
    values = sys.platform, platform.machine(), libc, platform.mac_ver()[0] or version
    return "-".join(re.sub(r"[^\w.]", "_", value, flags=re.ASCII) for value in values)


def own_processor() -> str:
    """Return this machine's system and processor, such as "linux-x86_64"."""
    return "-".join(own_platform().split("-")[:2])


def markers_of(host: Platform) -> dict[str, str]:
    """Return the values on which a requirement's condition may differ between hosts (PEP 508)."""
    system = host["system"]
    return {"sys_platform": system, "platform_system": system.title(), "platform_machine": host["machine"]}


def parse_platform(text: str) -> Platform:
    """Read what `own_platform` returns; raises `ValueError`."""
    if not re.fullmatch(r"[\w.-]{1,100}", text, re.ASCII):
        raise ValueError(f"{text!r} is not a platform")
    return dict(zip(_FIELDS, text.split("-"), strict=True))
