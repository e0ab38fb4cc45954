"""The reader of web crawls: records of WARC and ARC files, as warcio gives them.

warcio is an extra (`pip install warcio`).  Its records read from the file as long as they are the
latest; here each gets its content in memory, so that they can be retained, and every method of theirs works.

Shell: reads records of files.
"""

from __future__ import annotations

import io
from collections.abc import Iterator
from copy import copy
from dataclasses import dataclass
from itertools import count
from typing import Any, ClassVar

from mapreduce.errors import InputError, JobDefinitionError, JobError
from mapreduce.plan import Split
from mapreduce.records.inputs.damage import damaged
from mapreduce.records.inputs.failed_reads import watched
from mapreduce.records.inputs.names import one_line, shown
from mapreduce.records.inputs.streams import open_text
from mapreduce.records.readers.batches import Batch, FromStart, numbered_batch
from mapreduce.records.readers.file_checks import check_records
from mapreduce.records.readers.lines import MAX_RECORD_BYTES, check_positive

BATCH_RECORDS = 100


@dataclass(frozen=True, slots=True)
class Warc(FromStart):
    """The records of WARC and ARC files (web crawls), compressed or not, as objects of warcio.

        def mapper(record):
            if record.rec_type == "response":
                yield record.rec_headers.get_header("WARC-Target-URI"), len(record.content_stream().read())

    A file is read by one task.

    Attributes:
        max_record_bytes: A record with more content is an error.
    """

    max_record_bytes: int = MAX_RECORD_BYTES

    gives_pairs: ClassVar[bool] = False
    batch_kinds: ClassVar[tuple[str, ...]] = ("records",)

    @property
    def needed_modules(self) -> tuple[str, ...]:
        """What tasks import to read with it. Peers that lack these get them."""
        return ("warcio",)

    def __post_init__(self) -> None:
        check_positive("max_record_bytes", self.max_record_bytes)
        _records_of(io.BytesIO())

    def check_for_damage(self, split: Split) -> None:
        """Raise `InputError` if the file is damaged."""
        check_records(self, split)

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:
        """Yield a file's records, some `batch_bytes` at a time.

        Raises:
            InputError: the file cannot be read, is no web archive, or a record is too long.
        """
        records: list[Any] = []
        first = size_bytes = 0
        with open_text(split.path, split.name) as text, watched(text.file, split.name) as file:
            for record, content_bytes in self._records(file, shown(split.name)):
                records.append(record)
                size_bytes += content_bytes
                if len(records) >= BATCH_RECORDS or size_bytes >= batch_bytes:
                    yield numbered_batch(split.name, size_bytes, records, "record", first)
                    first, size_bytes, records = first + len(records), 0, []
        if records:
            yield numbered_batch(split.name, size_bytes, records, "record", first)

    def _records(self, file: Any, name: str) -> Iterator[tuple[Any, int]]:
        """Yield each record with its content in memory, and the length of that."""
        found = _records_of(file)
        for number in count(1):
            where = f"{name}, record {number:,}"
            try:
                if (record := next(found, None)) is None:
                    return
                content = record.raw_stream.read(self.max_record_bytes + 1)
            except (JobError, MemoryError):
                raise
            except Exception as error:  # warcio raises what its parsers raise
                reason = one_line(error) or type(error).__name__
                # A file whose first record is none has another format.
                mistake = InputError if number == 1 else damaged
                raise mistake(f"{where}: not a WARC or ARC record: {reason}") from None
            if _is_cut(record) and len(content) <= self.max_record_bytes:
                raise damaged(f"{where}: the file ends inside it; download or create the file again")
            if record.rec_type is None:
                raise InputError(
                    f"{where}: it has no WARC-Type; were the archive's line ends (\\r\\n) changed? Fetch the "
                    "file again as binary data"
                )
            if len(content) > self.max_record_bytes:
                remedy = "to allow it, raise Warc(max_record_bytes=…)"
                raise InputError(f"{where}: larger than {self.max_record_bytes:,} bytes; {remedy}")
            record = copy(record)  # warcio reads to the end of its own one
            record.raw_stream = io.BytesIO(content)
            yield record, len(content)


def _is_cut(record: Any) -> bool:
    """Whether a record that was read to its end is shorter than its header says. warcio accepts that."""
    return bool(getattr(record.raw_stream, "limit", 0))


def _records_of(file: Any) -> Iterator[Any]:
    try:
        from warcio.archiveiterator import ArchiveIterator  # type: ignore[import-not-found,import-untyped,unused-ignore]
    except ImportError:
        raise JobDefinitionError("Warc() needs warcio: pip install warcio") from None
    records: Iterator[Any] = iter(ArchiveIterator(file))
    return records
