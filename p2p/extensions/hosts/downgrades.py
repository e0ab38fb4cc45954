"""Keeps an `up` from an old environment from replacing a later release by accident."""

from __future__ import annotations

import re

from mapreduce.errors import UsageError
from mapreduce.system.plain_text import some_of
from membership.features import RELEASE
from p2p.extensions.hosts.fleet import Fleet


def check_downgrade(fleet: Fleet, *, is_wanted: bool) -> None:
    """Name the hosts whose peers run a later release, or last ran one. Call it before any host is changed.

    Raises:
        UsageError: there are some, and the user has not asked for a downgrade.
    """
    releases = {host.saved.name: host.facts.get("release", "") for host in fleet.working}
    later = [f"{name} ({found})" for name, found in releases.items() if _numbers(found) > _numbers(RELEASE)]
    if not later:
        return
    change = f"{some_of(later)} to ringreduce {RELEASE}, which may not read all data there"
    if not is_wanted:
        raise UsageError(
            f"this would downgrade {change}: upgrade ringreduce on this computer, or follow 'Going back' in"
            " the later release's docs/rings/upgrade.md and add --downgrade"
        )
    fleet.warn(f"warning: downgrading {change}")


def _numbers(release: str) -> list[int]:
    return [int(digits) for digits in re.findall(r"[0-9]{1,9}", release)[:3]]
