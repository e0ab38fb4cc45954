"""What peers and clients of different releases may say to each other. A ring runs one release.

Theory
------
The protocol version in each frame is the level of its sender's code (`membership.features`). Releases 0.2 to
0.14 all used `COMMON_VERSION`. Clients still use that one to ask a peer of another release.

=================================  ==========================================================================
a peer gets                        and it
=================================  ==========================================================================
a frame of its own version         takes it
any other frame from a peer        refuses it in its own version, and names the sender (`p2p.peer.cut_off`)
a client's common frame, no work   answers in the common version
any other frame from a client      refuses it in the common version, and says which side to upgrade
=================================  ==========================================================================

=================================  ==========================================================================
a client is refused by             and it
=================================  ==========================================================================
a peer of another release          tries the other peers. If none answers, the next rows apply
an earlier one, but has met ours   waits or fails as if that peer were off
any other, and has sent work       fails, and says which side to upgrade
any other, and has sent no work    asks that peer again in the common version
=================================  ==========================================================================

Why it is safe
--------------
1. *No peer hears a peer of another release.* The refusal comes before a frame is decoded, and every release
   since 0.1 has it. So to both sides the other one is absent, as in a network partition. The arguments for
   partitions apply: no vote, name or copy of the other side is counted, and none is dropped because of it.
2. *An older peer that returns late blocks nothing.* The ring goes on as it did while that host was off. The
   older peer hears a higher version, so while it is alone it takes no jobs and no files; 0.2 to 0.14 do
   that too. Once it is upgraded, it returns like any peer after a reboot, with its copies and votes.
3. *No work crosses releases.* A client sends work only in its own version, which earlier peers refuse unread.
   Clients up to 0.14 send theirs in the common version, and our peers refuse that. They then refuse the
   connection's questions too: a pool reports refusals only while no peer answers it.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from typing import Final

from p2p.errors import WrongVersion
from p2p.messages.questions import Refused
from p2p.messages.roles import Role
from p2p.messages.wire import WireFormat

COMMON_VERSION: Final = 3

LATER_RELEASE: Final = "later_release"
"""The kind of refusal by a later peer. An earlier one uses that of `WrongVersion`."""

UPGRADE_PEERS: Final = "run 'ringreduce up', or upgrade the peers that you started"
UPGRADE_CLIENT: Final = "upgrade ringreduce on this computer"

ENDINGS: Final = frozenset({"AskDrain", "CancelJob", "ForgetAbsent", "RestartJob"})
"""What it takes to end the work of a ring before an upgrade. By name, as clients import few messages."""


def is_work(message: object, wire: WireFormat) -> bool:
    """Whether a client's message needs a peer of the same release: all but questions and `ENDINGS`."""
    return wire.least_role(message) > Role.OBSERVE and type(message).__name__ not in ENDINGS


def in_version(frame: bytes, version: int) -> bytes:
    """Return the same frame under another version."""
    return b"%b%c%b" % (frame[:2], version, frame[3:])


def refusal_of_client(theirs: int, ours: int) -> Refused:
    """Return a peer's answer to a client of another release."""
    if theirs < ours:
        text = f"it runs a later release than this client: {UPGRADE_CLIENT}"
        return Refused(number=0, kind=LATER_RELEASE, text=text)
    text = f"it runs an earlier release than this client: {UPGRADE_PEERS}"
    return Refused(number=0, kind=WrongVersion.kind, text=text)
