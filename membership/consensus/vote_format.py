"""An acceptor's state for one key, and its encoding on disk.

A vote is a msgpack list followed by a digest. In all formats the list starts with the format number, so every
release can distinguish a damaged vote from one written by a later release:

    format 1   [1, promised, accepted, generation, epoch, members, sealed_to, terminal, payload]
    format 2   [2, {field of `Vote`: value}]
    format 3   [3, file, [[offset, length], ...]]

In format 2, unknown fields are ignored and missing fields get their defaults. A field that is needed to keep
a promise requires a new format. Format 3 says where the pages of a vote of format 2 are.
"""

from __future__ import annotations

from dataclasses import dataclass
from hashlib import blake2b
from typing import Final, NamedTuple

import msgspec

from membership.bounds import PAGE_BREAK
from membership.consensus.register import Ballot, GroupPlace, Record
from membership.errors import DamagedVote, MembershipError

FORMAT: Final = 2
PAGED_FORMAT: Final = 3
DIGEST_BYTES: Final = 8


class UnknownVote(MembershipError):
    """A vote is intact, but a later release wrote it in a format that this one cannot read.

    The vote is still binding, so this release must not answer for the acceptor.
    """


@dataclass(frozen=True, slots=True)
class Vote:
    """An acceptor's state of one key.

    Attributes:
        promised: Nothing below this ballot is accepted any more.
        accepted: The record was accepted at this ballot. It is `NO_BALLOT` for a record from a `Birth`.
        record: This record was accepted last. If the acceptor is not a member, only its group matters.
    """

    promised: Ballot
    accepted: Ballot
    record: Record

    @property
    def place(self) -> GroupPlace:
        """The generation and epoch of the record."""
        return self.record.place


def encode_vote(vote: Vote) -> bytes:
    """Return a vote as bytes for the disk."""
    body = msgspec.msgpack.encode((FORMAT, vote))
    return body + _digest(body)


def decode_vote(data: bytes) -> Vote:
    """Return the vote that these bytes hold.

    Raises:
        DamagedVote: they are not what any release wrote.
        UnknownVote: another release wrote them, in a form that this one does not read.
    """
    body = data[:-DIGEST_BYTES]
    if len(data) <= DIGEST_BYTES or _digest(body) != data[-DIGEST_BYTES:]:
        raise DamagedVote("a vote does not fit its digest: the disk has lost what this acceptor promised")
    # The digest matches, so some release wrote this; only the format is unknown.
    try:
        found, *fields = msgspec.msgpack.decode(body)
        match found:
            case 1:
                promised, accepted, *record = fields
                return msgspec.convert({"promised": promised, "accepted": accepted, "record": record}, Vote)
            case 2:
                return msgspec.convert(fields[0], Vote)
    except (msgspec.MsgspecError, ValueError, TypeError, IndexError) as error:
        raise UnknownVote(f"the vote has a form that this release does not know ({error})") from None
    raise UnknownVote(f"the vote has format {found}, and this release reads formats 1 to {PAGED_FORMAT}")


class PagedVote(NamedTuple):
    """Stands for the encoded vote that these ranges of a file make, each an (offset, length)."""

    file: str
    ranges: tuple[tuple[int, int], ...]


def has_pages(data: bytes) -> bool:
    """Whether an encoded vote's payload, which is its last field, has pages."""
    return data.endswith(PAGE_BREAK, 0, -DIGEST_BYTES)


def encode_paged_vote(vote: PagedVote) -> bytes:
    """Return the bytes to save instead of a vote whose pages are on disk."""
    body = msgspec.msgpack.encode((PAGED_FORMAT, *vote))
    return body + _digest(body)


def decode_paged_vote(data: bytes) -> PagedVote | None:
    """Undo `encode_paged_vote`; return None for any other bytes, which `decode_vote` judges."""
    body = data[:-DIGEST_BYTES]
    try:
        found, file, ranges = msgspec.msgpack.decode(body, type=tuple[int, str, msgspec.Raw])
        if found != PAGED_FORMAT or _digest(body) != data[-DIGEST_BYTES:]:
            return None
        return PagedVote(file, msgspec.msgpack.decode(ranges, type=tuple[tuple[int, int], ...]))
    except (msgspec.MsgspecError, ValueError, RecursionError):
        return None


def _digest(body: bytes) -> bytes:
    return blake2b(body, digest_size=DIGEST_BYTES).digest()
