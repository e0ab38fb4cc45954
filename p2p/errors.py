"""What can go wrong between processes, sorted by whose fault it is.

Two families.  `WireError` is about one frame: a stranger, an old version or a broken peer sent it, it had
no effect, and the receiver counts it and goes on.  `PeerError` is about this process: the operator gets
`str(error)` as one line and the process ends with `exit_code` (2: the request or the machine's setting is
wrong; 3: no peer could be reached).

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

import re
from typing import ClassVar, Self

from mapreduce.errors import RingreduceError
from mapreduce.system.peer_names import named

__all__ = [
    "AddressInUse",
    "BadAddress",
    "BadConfig",
    "BlocksVanished",
    "DataDirectoryBusy",
    "DataDirectoryUnusable",
    "FileRefused",
    "IdentityTaken",
    "KeysMissing",
    "KeysUnsafe",
    "KeysUnusable",
    "LibraryTooOld",
    "MalformedFrame",
    "NameNotResolved",
    "NewerFormat",
    "NoPeerReached",
    "NotAllowed",
    "NotOurFrame",
    "OversizedFrame",
    "PeerError",
    "RequestRefused",
    "RingFull",
    "SelfTestFailed",
    "UnknownMessage",
    "WireError",
    "WrongCluster",
    "WrongVersion",
]


class WireError(RingreduceError):
    """A frame that is refused.  It reached no machine and changed nothing.

    `kind` names the counter under which the refusal appears.
    """

    kind: ClassVar[str] = "malformed"


class NotOurFrame(WireError):
    """The bytes do not begin as a frame of ours: garbage, or another program on our port."""

    kind = "garbage"


class MalformedFrame(WireError):
    """A frame of our version that does not fit its type; the text says which field and why."""

    @classmethod
    def of(cls, kind: type, error: Exception) -> Self:
        """The refusal of a value of a struct type, with the name of the field in place of its position."""

        def named(position: re.Match[str]) -> str:
            return f"{kind.__name__}.{kind.__struct_fields__[int(position[1])]}"  # type: ignore[attr-defined]

        text = re.sub(r"\$\[([0-9]+)\]", named, str(error), count=1)
        return cls(text if f"{kind.__name__}." in text else f"{kind.__name__}: {text}")


class UnknownMessage(WireError):
    """A message with a tag that this release does not know: a later one sent it."""

    kind = "unknown_message"

    def __init__(self, tag: int) -> None:
        super().__init__(f"this peer's release does not know messages of kind {tag}")


class OversizedFrame(WireError):
    """A frame larger than its limit, sent or received."""

    kind = "oversized"

    def __init__(self, size_bytes: int, limit_bytes: int) -> None:
        super().__init__(f"a frame of {size_bytes:,} bytes is larger than the limit of {limit_bytes:,} bytes")
        self.size_bytes = size_bytes
        self.limit_bytes = limit_bytes


class WrongVersion(WireError):
    """The sender speaks another protocol version; no part of the frame behind its header was read."""

    kind = "wrong_version"

    def __init__(self, theirs: int, ours: int) -> None:
        release = "an earlier" if theirs < ours else "a later"
        super().__init__(f"it runs {release} release, with protocol version {theirs} and not version {ours}")
        self.theirs = theirs
        self.ours = ours


class WrongCluster(WireError):
    """The sender belongs to another cluster."""

    kind = "wrong_cluster"

    def __init__(self, theirs: str, ours: str) -> None:
        super().__init__(f"it belongs to cluster {theirs!r}, this peer to {ours!r}")
        self.theirs = theirs
        self.ours = ours


class NotAllowed(WireError):
    """The sender's key does not give it the right to say this."""

    kind = "not_allowed"

    def __init__(self, message: str, role: str, needed: str) -> None:
        super().__init__(f"a key of role {role!r} may not send {message}: that needs role {needed!r}")


class NewerFormat(RingreduceError):
    """Stored data has the format of a later release. It is not damaged, so do not delete it."""

    def __init__(self, what: str, found: int, newest: int) -> None:
        super().__init__(
            f"{what} has format {found}, and this release reads formats up to {newest}:"
            " it was written by a later release"
        )


class PeerError(RingreduceError):
    """Base of the errors of a ring, its peers, keys and files; `str(error)` says what is wrong."""

    exit_code: ClassVar[int] = 2

    def __str__(self) -> str:
        return named(super().__str__())


class BadConfig(PeerError):
    """A setting is invalid, or two settings contradict each other."""


class BadAddress(PeerError):
    """An address is not of the form HOST:PORT, or this machine cannot listen on it."""


class AddressInUse(BadAddress):
    """Another process serves this address already."""


class NameNotResolved(PeerError):
    """A host name that the resolver does not know."""

    exit_code = 3


class DataDirectoryBusy(PeerError):
    """Another live peer works in this data directory."""


class DataDirectoryUnusable(PeerError):
    """The data directory cannot be made, written, or understood."""


class KeysMissing(PeerError):
    """This machine has no keys for the ring. `ringreduce init` creates or installs them."""


class KeysUnsafe(PeerError):
    """A key file that others may read or change."""


class KeysUnusable(PeerError):
    """A key file or a token that is damaged, or does not hold what is needed."""


class SelfTestFailed(PeerError):
    """The inbox let a random key in: the build of libzmq does not authenticate, and nothing is served."""


class LibraryTooOld(PeerError):
    """A library on this machine must be upgraded, because it has a bug that affects peers."""


class NoPeerReached(PeerError):
    """None of the given peers answered."""

    exit_code = 3


class RequestRefused(PeerError):
    """A peer refused the request: it has another ring or version, or your key's role does not allow it."""

    exit_code = 3


class FileRefused(PeerError):
    """The ring does not take the file; the text says why."""


class BlocksVanished(FileRefused):
    """The holders of a file's blocks were lost during its put."""


class RingFull(FileRefused):
    """No peer that is reached has room for a block."""


class IdentityTaken(PeerError):
    """Another live process of the cluster has our node id."""
