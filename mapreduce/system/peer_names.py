"""What people call the peers that this process has heard of.

Peers speak of each other by id, also in the texts that they send. A client learns the names of their hosts
(`p2p.client.host_names`), and whatever shows a text to people passes it through `named`. Data for programs
keeps the ids.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

SHORT_ID_CHARS = 8
MAX_NAMES = 10_000  # beyond so many, all are forgotten; those in use are soon learnt again
# Not as a part of a path or of a longer word.
_ID = r"(?<![\w/.-])[0-9a-f]{8}(?:[0-9a-f]{8})?(?![\w/-])"

_names: dict[str, str] = {}


def learn(names: Mapping[str, str]) -> None:
    """Note the names of peers, by id."""
    if len(_names) > MAX_NAMES:
        _names.clear()
    for node, name in names.items():
        _names[node] = _names[node[:SHORT_ID_CHARS]] = name


def name_of(node: str) -> str:
    """Return a peer's name, given its id or the short form of it; that id if it has no name."""
    return _names.get(node, node)


def named(text: str) -> str:
    """Replace the ids of known peers with their names."""
    return re.sub(_ID, lambda found: name_of(found[0]), text) if _names else text


def without_peers(text: str) -> str:
    """Leave out the id after each word "peer"."""
    return re.sub(f"peer {_ID}", "peer", text)
