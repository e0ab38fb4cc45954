"""How a client asks a peer for its machine's own files (`mapreduce.records.inputs.machine_files`)."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta, Struct

from mapreduce.packing.specs.bounds import Hex, Int64, LongText
from membership.bounds import Few, Many, MemberId, Text, UInt
from p2p.messages.roles import Role
from p2p.messages.wire import exchange

_Bytes = Annotated[bytes, Meta(max_length=64 << 10)]
"""Paths travel as the file system has them: not all are text."""


class ListOwnFiles(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask for the files that match, from number `first` on. Questions with one `listing` share its result."""

    number: UInt
    listing: Hex
    pattern: _Bytes
    hidden: bool | Literal["_"]
    first: UInt
    split_bytes: UInt = 0
    with_digests: bool = False


class OwnFileRow(Struct, frozen=True, kw_only=True, array_like=True):
    """As `mapreduce.records.inputs.machine_files.OwnFile`. It has a `digest` if the client has asked."""

    path: _Bytes
    size_bytes: UInt
    inode: UInt
    modified_ns: Int64
    sample: Hex
    place: _Bytes
    head: _Bytes
    changed_ns: Int64 = 0
    digest: Hex = ""


class MachineRow(Struct, frozen=True, kw_only=True, array_like=True):
    """A peer's machine, which the ring expects unless the row `is_released`; see `p2p.files.machines`."""

    node: MemberId
    address: Text = ""
    host: Text = ""
    incarnation: UInt = 0
    is_released: bool = False


class RemarkRow(Struct, frozen=True, kw_only=True, array_like=True):
    """How many names of a kind (`mapreduce.records.inputs.remarks.Remark`) were left out, and one of them."""

    kind: Text
    count: UInt
    example: LongText


class OwnFilesAre(Struct, frozen=True, kw_only=True, array_like=True):
    """Some of `total` files. `is_pending`: ask again. `problem`: why there is no listing.

    The first page also has the `machines` that the peer knows of.
    """

    number: UInt
    node: MemberId
    host: Text
    is_pending: bool = False
    problem: LongText = ""
    total: UInt = 0
    rows: Many[OwnFileRow] = ()
    remarks: Few[RemarkRow] = ()
    machines: Many[MachineRow] = ()


OWN_FILE_KINDS = exchange(210, ListOwnFiles, OwnFilesAre, Role.SUBMIT)
