"""The exceptions of the membership package.

This module imports nothing from the project. The state machines never raise because of a peer's message: bad
input from the network is ignored, answered or announced. These exceptions always have a local cause.
"""

from __future__ import annotations

from typing import Any


class MembershipError(Exception):
    """Base of every error of this package."""


class InvalidConfig(MembershipError, ValueError):
    """Two settings contradict each other (the caller's fault; nothing has started)."""


class InvalidMember(MembershipError, ValueError):
    """A record no peer can start with, such as one without an id (the caller's fault; nothing started)."""


class SwimStopped(MembershipError):
    """The machine has left, or its identity was refused; it takes no more commands (the caller's fault)."""


class EmptyRing(MembershipError, LookupError):
    """A key was looked up in a ring without members (retry after someone has joined)."""


class InvalidGroup(MembershipError, ValueError):
    """A register's group is empty or has duplicates (the caller's fault; nothing was written)."""


class TooManyProposals(MembershipError):
    """A proposer's queue is full. The change had no effect, and the caller may retry later."""


class DamagedVote(MembershipError):
    """An acceptor's state cannot be read back (the environment's fault).

    Its promises are lost, so the acceptor must not reply again under the same disk id.
    """


class UnknownRegister(MembershipError, LookupError):
    """A key was used whose group this node does not know (the caller's fault: it must `learn` it first)."""


def check_config(config: Any, may_be_zero: tuple[str, ...], have_ranges: tuple[str, ...] = ()) -> None:
    """Raise `InvalidConfig` unless a configuration's other fields are positive and its `_relations` hold."""
    for name in config.__slots__:
        value = getattr(config, name)
        if name in may_be_zero and value < 0:
            raise InvalidConfig(f"{name} must not be negative, but is {value!r}")
        if name not in may_be_zero + have_ranges and not value > 0:
            raise InvalidConfig(f"{name} must be positive, not {value!r}")
    for holds, message in config._relations():
        if not holds:
            raise InvalidConfig(message)
