"""Gives each simulated machine a fixed share of a core, so that an added machine adds CPU time.

Each machine's processes run in a cgroup of their own. This module needs root and Linux's `cpu` controller.
"""

from __future__ import annotations

import errno
import os
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from tools.chaos.injectors.hosts import Host

CGROUPS = Path("/sys/fs/cgroup")
# A machine that has used its quota stops until the period ends. The usual 100 ms would delay its messages.
PERIOD_US = 20_000
EXIT_LIMIT_S = 60.0
_ENTER = 'echo $$ >"$0/cgroup.procs" && exec "$@"'


def _controller(cgroups: Path) -> Path | None:
    """Return the folder whose new subfolders have CPU quotas, in version 1 or 2 of cgroups."""
    if (cgroups / "cpu" / "cpu.cfs_quota_us").exists():
        return cgroups / "cpu"
    enabled = cgroups / "cgroup.subtree_control"
    return cgroups if enabled.exists() and "cpu" in enabled.read_text().split() else None


def why_no_quotas(cgroups: Path = CGROUPS) -> str:
    """Return what this computer lacks for CPU quotas, "" if nothing."""
    controller = _controller(cgroups)
    if controller is None or not os.access(controller, os.W_OK):
        return f"CPU quotas need a writable cpu controller in {cgroups}"
    return ""


class Quotas:
    """The cgroups of one run, each of `cores` cores. With 0 cores, there are neither cgroups nor limits."""

    def __init__(self, cores: float) -> None:
        self._quota_us = round(cores * PERIOD_US)
        self._groups: list[Path] = []

    def add(self, host: Host) -> Host:
        """Return the same machine, with a prefix that starts its commands in a new cgroup."""
        if not self._quota_us:
            return host
        controller = _controller(CGROUPS)
        if controller is None:
            raise OSError(why_no_quotas())
        group = tempfile.mkdtemp(prefix="ringreduce-", dir=controller)
        self._groups.append(Path(group))
        return replace(host, prefix=("sh", "-c", _ENTER, group, *host.prefix))

    @contextmanager
    def enforced(self) -> Iterator[None]:
        """Limit the machines within this block only, so that preparations and checks run at full speed."""
        self._set(self._quota_us)
        try:
            yield
        finally:
            self._set(None)

    def _set(self, quota_us: int | None) -> None:
        for group in self._groups:
            if (group / "cpu.max").exists():
                (group / "cpu.max").write_text(f"{quota_us or 'max'} {PERIOD_US}")
            else:
                (group / "cpu.cfs_period_us").write_text(str(PERIOD_US))
                (group / "cpu.cfs_quota_us").write_text(str(quota_us or -1))

    def close(self) -> None:
        """Remove the cgroups, as soon as their killed processes have exited."""
        deadline = time.monotonic() + EXIT_LIMIT_S
        while self._groups:
            try:
                self._groups[-1].rmdir()
            except OSError as error:
                if error.errno != errno.EBUSY or time.monotonic() > deadline:
                    raise
                time.sleep(0.05)
            else:
                self._groups.pop()
