"""The ring of a program that names none; see `mapreduce.interfaces.sessions.default_engine`."""

from __future__ import annotations

import os

from mapreduce.system.collector import many_lasting_objects


class DefaultSwarm:
    """What `Swarm()` reaches."""

    def connect(self) -> object:
        """Return the ring."""
        with many_lasting_objects():
            from p2p.client.swarm import Swarm

        return Swarm()

    def host_count(self) -> int:
        """Return on how many hosts `up` has started peers; 0 if that is not known."""
        if not _may_have_ring():
            return 0
        from p2p.errors import PeerError
        from p2p.transport import saved_ring
        from p2p.transport.key_source import KeySource

        try:
            return len(saved_ring.load(KeySource.from_environment(os.environ).path).addresses)
        except PeerError:  # a program that needs no ring does not fail over one
            return 0


def _may_have_ring() -> bool:
    """Skip the imports that read a ring if the user has none: they take as long as a small job."""
    state = os.environ.get("XDG_STATE_HOME", "")
    if not state.startswith("/"):
        state = os.path.expanduser("~/.local/state")
    default = os.path.join(state, "ringreduce", os.environ.get("RINGREDUCE_CLUSTER") or "default")
    return os.path.exists(os.path.join(os.environ.get("RINGREDUCE_KEYS") or default, "ring.json"))
