"""Returns the hosts on which an `up` has failed to the state that they had before it."""

from __future__ import annotations

import copy

from p2p.extensions.hosts.fleet import Fleet, Host
from p2p.extensions.hosts.login import HostFailed
from p2p.extensions.hosts.ssh_access import SshAccess
from p2p.transport.saved_ring import SavedHost


class Undoing:
    """Undoes a failed `up`. Make it before the command changes any setting.

    Attributes:
        before: It maps each saved host's name to its settings before the command.
    """

    def __init__(self, fleet: Fleet, access: SshAccess) -> None:
        self._fleet = fleet
        self._access = access
        self.before = {host.name: host for host in copy.deepcopy(fleet.saved.hosts)}

    def roll_back(self, host: Host) -> None:
        """Start a peer with the software and arguments that it had."""
        before = self.before.get(host.saved.name)
        started = host.facts["started"]
        if before is None or not started:
            return
        try:
            self._fleet.open(host)
            host.saved.address = before.address
            host.call("start", **started, join=self._fleet.saved.seeds_for(before.address))
        except HostFailed as error:
            self._fleet.warn(f"error: {before.name}: it does not start as before either: {error}")
        else:
            self._fleet.warn(f"{before.name}: started as before, at {before.address}")

    def undo_failures(self) -> None:
        """Take back what the command has noted or placed for the hosts that have failed."""
        for host in self._fleet.hosts:
            if host.failure:
                host.saved.at_boot = host.saved.name in self.before and self.before[host.saved.name].at_boot
            if host.failure and not host.has_started:
                self._restore_settings(host.saved)
                if host.is_placed and not host.facts.get("has_data"):
                    self._forget_directory(host)

    def _restore_settings(self, saved: SavedHost) -> None:
        """A mistyped option must not be remembered: it would make every later command fail."""
        if (before := self.before.get(saved.name)) is not None:
            saved.jump = before.jump
            saved.python = before.python
            saved.fixed_ip = before.fixed_ip
            saved.port = before.port
            saved.options = before.options
            saved.nice = before.nice
            saved.sshd = before.sshd or saved.sshd
            if before.address:
                saved.address = before.address
                saved.target = before.target

    def _forget_directory(self, host: Host) -> None:
        """Undo a --remote-dir with which a new host has failed: it may be full, or mistyped."""
        saved = host.saved
        try:
            if saved.directory and saved in self._fleet.saved.hosts:
                self._fleet.open(host, is_any_version=True)
                host.call("stop")
                self._access.revoke(host)
                host.call("delete")
        except HostFailed:
            if saved.is_up or saved.sshd:  # `down` must find the peer or the key's line
                return
        saved.directory = ""
        saved.address = ""
        saved.is_up = False
