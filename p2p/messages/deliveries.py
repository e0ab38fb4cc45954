"""A client asks a peer to copy a job's result to a URL or to ring files (`p2p.process.deliveries`).

For ring files, it mostly needs only a description of the parts (`p2p.answers.part_descriptions`). The client
repeats either request until the answer is final.
"""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta, Struct

from mapreduce.packing.specs.bounds import Hex, KnownNames, LongText, Path
from mapreduce.packing.specs.spec import RingOutput
from mapreduce.records.inputs.names import is_ring
from membership.bounds import Most, Text, UInt
from p2p.blocks import BLOCK_BYTES, DIGEST_BYTES
from p2p.bounds import MAX_BLOCKS
from p2p.messages.roles import Role
from p2p.messages.wire import Kind, exchange

PARTS_AT_A_TIME = 256


class Deliver(Struct, frozen=True, kw_only=True, array_like=True):
    """Stage some parts of a result, or, without `parts`, wait for the job and publish all of it.

    Attributes:
        delivery: It is a random id, so that a repeated request starts no second delivery.
        output: It is a URL or "ring:NAME".
        style: It names the files' format (`mapreduce.records.outputs.styles`). "" means the job's own.
        folder, token: See `mapreduce.records.outputs.staging.Staging`.
        is_detached: The peer continues even if the client stops polling.
        promised: It is set if this is the output that the job's spec names.
        table_digest: If given, the peer replaces folders of a table only while it has this digest.
        known_names: Unless they are empty, the delivery fails for notices that they cannot clear.
    """

    number: UInt
    delivery: Hex
    job: Hex
    output: Path
    style: Text = ""
    parts: Most[UInt] = ()
    folder: Text = ""
    token: Text = ""
    overwrite: bool = False
    is_detached: bool = False
    promised: RingOutput | None = None
    table_digest: Text = ""
    known_names: KnownNames = b""

    @property
    def stages_on_ring(self) -> bool:
        """Whether it only turns parts into ring files. Its process can then do another such delivery."""
        return bool(self.parts) and is_ring(self.output)


class HeldPart(Struct, frozen=True, kw_only=True, array_like=True):
    """A stored part as in its job's record, and the length of the blocks that it is to have."""

    job: Hex
    stage: UInt
    attempt: UInt
    digest: Annotated[bytes, Meta(max_length=DIGEST_BYTES)]
    size_bytes: UInt
    block_bytes: Annotated[int, Meta(ge=1, le=BLOCK_BYTES)]


class DescribeParts(Struct, frozen=True, kw_only=True, array_like=True):
    """Read these parts of this style. The answer is a `DeliveryIs`, and `delivery` is as in `Deliver`."""

    number: UInt
    delivery: Hex
    style: Text
    parts: Annotated[tuple[HeldPart, ...], Meta(max_length=PARTS_AT_A_TIME)]


class DeliveredPart(Struct, frozen=True, kw_only=True, array_like=True):
    """A staged or described part, see `mapreduce.records.outputs.staging.StagedPart`.

    A described one has the `digests` of `p2p.answers.part_descriptions`, or none if the peer has no sound
    copy.
    """

    size_bytes: UInt
    schema: Annotated[bytes, Meta(max_length=16)] = b""
    digests: Annotated[bytes, Meta(max_length=2 * DIGEST_BYTES * MAX_BLOCKS)] = b""


class DeliveryIs(Struct, frozen=True, kw_only=True, array_like=True):
    """The state of a delivery. Once it `is_over`, it has an `error`, or `parts` in the order asked for.

    With `is_final`, no peer would do better at another try. `warnings` holds lines for the user.
    """

    number: UInt
    is_over: bool = False
    error: LongText = ""
    parts: Most[DeliveredPart] = ()
    is_final: bool = False
    warnings: LongText = ""


class Publishing(Struct, frozen=True, kw_only=True, array_like=True):
    """The sender is writing a job's result to the ring, so other publishers can wait."""

    job: Hex


DELIVERY_KINDS: tuple[Kind, ...] = (
    *exchange(236, Deliver, DeliveryIs, Role.SUBMIT),
    Kind(tag=239, message=DescribeParts, role=Role.SUBMIT),
    Kind(tag=238, message=Publishing, role=Role.PEER),
)
