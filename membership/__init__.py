"""Membership, key ownership and consensus, as pure state machines without sockets, clocks or files.

The names below are imported lazily, so that using `Member` does not load the failure detector.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from membership.bounds import NodeId
    from membership.swim.config import LAN, LOCAL, WAN, SwimConfig
    from membership.swim.swim import Swim
    from membership.view import Member, Status, View

__all__ = ["LAN", "LOCAL", "WAN", "Member", "NodeId", "Status", "Swim", "SwimConfig", "View"]

_HOME = {
    "LAN": "swim.config",
    "LOCAL": "swim.config",
    "WAN": "swim.config",
    "SwimConfig": "swim.config",
    "Swim": "swim.swim",
}


def __getattr__(name: str) -> Any:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    import importlib

    value = getattr(importlib.import_module(f"membership.{_HOME.get(name, 'view')}"), name)
    globals()[name] = value
    return value
