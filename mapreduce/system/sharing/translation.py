"""Translates paths between the project on the client and its working folder on a peer.

Whatever is sent or stored holds the client's paths, so keys compare equal on all peers and kept rows outlive
the folder.  Only a worker translates: when it opens a pickle, and when it writes a pickle, a key or text.
The tables are empty in every other process (`mapreduce.system.sharing.working_folder` fills them).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

# By class of path: what the unpickler calls instead, and what gives the client's form of an object.
stand_ins: dict[type, type] = {}
to_client: dict[type, Callable[[Any], Any]] = {}


def for_unpickling(found: Any) -> Any:
    """Return what an unpickler should use for a class or function that a pickle names."""
    return stand_ins.get(found, found) if type(found) is type else found


def as_on_client(value: Any) -> Any:
    """Return the client's form of a path in the working folder, and any other value as it is."""
    translate = to_client.get(type(value))
    return value if translate is None else translate(value)
