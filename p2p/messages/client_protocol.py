"""What a client and a peer say to each other, as far as one client needs it.

Imports are most of what a short command does.  So a client names its topics, and imports nothing else: not
the other topics, and nothing that peers say among themselves (`p2p.peer.message_table` has all of it).
"""

from __future__ import annotations

from functools import cache
from importlib import import_module
from itertools import chain
from typing import Literal

from p2p.messages.pages import PAGE_KINDS
from p2p.messages.questions import COMMON_KINDS
from p2p.messages.wire import WireFormat

Topic = Literal[
    "ring",
    "jobs",
    "files",
    "restarts",
    "traces",
    "deliveries",
    "own_files",
    "kept",
    "calls",
    "shares",
    "caches",
]


# By the name of each topic's module in this package.
_TABLES: dict[Topic, str] = {
    "ring": "RING_KINDS",
    "jobs": "QUESTION_KINDS",
    "files": "FILE_QUESTION_KINDS",
    "restarts": "RESTART_KINDS",
    "traces": "TRACE_KINDS",
    "deliveries": "DELIVERY_KINDS",
    "own_files": "OWN_FILE_KINDS",
    "kept": "KEPT_KINDS",
    "caches": "CACHE_KINDS",
    "calls": "CALL_KINDS",
    "shares": "SHARE_KINDS",
}


@cache
def client_wire_format(topics: frozenset[Topic]) -> WireFormat:
    """The wire format of a client that asks about these topics."""
    tables = (getattr(import_module(f"p2p.messages.{topic}"), _TABLES[topic]) for topic in topics)
    return WireFormat(chain(COMMON_KINDS, PAGE_KINDS, *tables))
