"""What a ring lacks, as a part of answers to clients: peers, a majority, or copies of files."""

from __future__ import annotations

from msgspec import Struct

from membership.bounds import Few, MemberId, Most, Text, UInt
from p2p.bounds import FileName


def lost_names_text(node: str) -> str:
    """Say why a peer's names are in doubt, and what to do (`p2p.files.lost_names`)."""
    return (
        f"peer {node} has a damaged or unreadable file of names, so any folder may lack files. Start the "
        "absent peers, which restore them, or mend its disk and restart it. To give those names up instead, "
        "move the file that its log names out of its data directory, and put the missing files again"
    )


class PeerRow(Struct, frozen=True, kw_only=True, array_like=True):
    """A peer with its last address and host name. Both are "" if only its id is known."""

    node: MemberId
    address: Text = ""
    host: Text = ""


class FileCounts(Struct, frozen=True, kw_only=True, array_like=True):
    """The ring's files, by their copies on peers that answer.

    Attributes:
        total, size_bytes: These include hidden files, which the other fields leave out, as `ls` does.
        under_replicated: So many files have too few copies of some block, or none.
        unreadable: So many files have no copy of some block.
        examples: These are the first names of unreadable files.
    """

    total: UInt = 0
    size_bytes: UInt = 0
    under_replicated: UInt = 0
    unreadable: UInt = 0
    examples: Few[FileName] = ()


class Shortfall(Struct, frozen=True, kw_only=True, array_like=True):
    """What the ring lacks, as one peer sees it (`p2p.files.shortfall`).

    Attributes:
        lacks_majority: No file can be named or removed until peers return, or an operator forgets them.
        files: It is None unless the files were counted.
        is_counting: Asking again leads to a newer count (`p2p.files.shortfall`).
    """

    absent: Most[PeerRow] = ()
    lacks_majority: bool = False
    files: FileCounts | None = None
    is_counting: bool = False
