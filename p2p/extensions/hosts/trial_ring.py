"""Keeps an earlier `up localhost` from holding up the real hosts, which often cannot reach a laptop.

Its peer joins them if it can. Otherwise it is stopped: it would go on as a second ring with the same keys.
"""

from __future__ import annotations

from collections.abc import Collection

from p2p.extensions.hosts.fleet import Fleet, Host
from p2p.extensions.hosts.login import is_local
from p2p.transport.addresses import parse_address
from p2p.transport.saved_ring import SavedHost


def mark_trial_ring(fleet: Fleet, named: Collection[str]) -> None:
    """Let the command leave out a peer on loopback, if it names other hosts."""
    for host in fleet.working:
        saved = host.saved
        was_alone = bool(saved.address) and parse_address(saved.address).is_loopback
        host.is_expendable = is_local(saved) and was_alone and bool(named) and saved.name not in named


def leave_out_trial_ring(fleet: Fleet) -> list[SavedHost]:
    """Stop that peer if it has failed a step that others have passed, and return its host."""
    left_out: list[SavedHost] = []

    def stop(host: Host) -> None:
        fleet.open(host, is_any_version=True)
        host.call("never_at_boot")
        host.call("stop")
        host.is_running = host.saved.is_up = False
        left_out.append(host.saved)
        fleet.warn(
            f"warning: localhost cannot join the others, so its peer is stopped ({host.failure});"
            f" its data stays in {host.saved.directory}"
        )

    for host in [one for one in fleet.hosts if one.is_expendable]:
        host.is_expendable = False
        if host.failure and fleet.working:
            fleet.each(stop, [host])
        if host.failure and host.saved not in left_out:
            reason, host.failure = host.failure, ""
            fleet.fail(host, reason)
    return left_out
