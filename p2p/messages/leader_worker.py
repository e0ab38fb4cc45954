"""The wire table for leader and worker messages, and the encoding of a job's record.

Messages go through `p2p.messages.wire` and are listed in `JOB_KINDS`, with tags 60 to 89. A record is not a
message but a register's payload, stored in votes; see `p2p.messages.stored`.
"""

from __future__ import annotations

from mapreduce.engines.protocol import lock_protocol
from mapreduce.engines.protocol import messages as m
from mapreduce.engines.protocol.record import JobRecord, RecordHead
from membership.bounds import MAX_PAGED_BYTES
from p2p.messages.paged_records import PagedRecord, WinnerPages, is_large, paged, whole
from p2p.messages.stored import Stored, format_of
from p2p.messages.wire import among_peers

MAX_RECORD_BYTES = 512 << 10  # without pages
RECORD_FORMAT = 1
PAGED_FORMAT = 2

JOB_KINDS = among_peers(
    (60, m.Beat),
    (61, m.Offer),
    (62, m.Grant),
    (63, m.Revoke),
    (64, m.Settled),
    (65, m.CopyOrder),
    (66, m.AskInventory),
    (67, m.DropOutputs),
    (68, m.Dissolve),
    (69, m.AskRest),
    (70, m.AskOffer),
    (71, m.Claim),
    (72, m.Working),
    (73, m.Finished),
    (74, m.Failed),
    (75, m.Returned),
    (76, m.Inventory),
    (77, m.Copied),
    (78, m.Missing),
    (79, m.AskFate),
    (80, lock_protocol.WantLocks),
    (81, lock_protocol.HasLocks),
)


_RECORDS = Stored(JobRecord, "a job's record", RECORD_FORMAT, MAX_RECORD_BYTES)
_PAGED = Stored(PagedRecord, "a job's record", PAGED_FORMAT, MAX_PAGED_BYTES)
_HEADS = Stored(RecordHead, "a job's record", PAGED_FORMAT, MAX_PAGED_BYTES)


def pack_record(record: JobRecord, pages: WinnerPages | None = None) -> bytes:
    """Encode a record: the payload of the job's register.

    Args:
        pages: It saves work if many versions of a record are encoded or decoded.
    """
    if not is_large(record):
        data = _RECORDS.pack(record)
        if len(data) <= MAX_RECORD_BYTES:
            return data
    return _PAGED.pack(paged(record, pages or WinnerPages()))


def unpack_record(data: bytes, pages: WinnerPages | None = None) -> JobRecord:
    """Decode and check a record.

    Raises:
        NewerFormat: a later release wrote it.
        MalformedFrame: for any bytes that are not a valid record.
    """
    if format_of(data) < PAGED_FORMAT:
        return _RECORDS.unpack(data)
    return whole(_PAGED.unpack(data), pages or WinnerPages())


def unpack_head(data: bytes) -> RecordHead:
    """Decode and check the first fields of a record; raises as `unpack_record`."""
    return _HEADS.unpack(data)
