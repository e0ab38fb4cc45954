"""A finished job's result: reads its parts from their holders, and saves or prints them.

Parts are read several chunks at a time and verified against the digest in the job's record. If a holder is
gone or its bytes are wrong, the next one is tried. So a part becomes visible only when it is complete: by a
rename in a directory, or through a temporary file on its way to a stream.

Each form of output imports what it needs when it is used, which keeps a small `submit` fast.
"""

from __future__ import annotations

import io
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, BinaryIO

import xxhash

from mapreduce.errors import EnvironmentFailed, JobError, UsageError
from mapreduce.records.columns.layouts import without_layouts
from mapreduce.records.outputs.styles import CSV_HEADER, PARQUET, Style, style_of
from mapreduce.reports.report.result import Result
from mapreduce.system.machine import reuse_large_buffers
from mapreduce.system.output_syncs import sync_stream
from p2p.client.connection import SILENCE_S, VIA_HINT
from p2p.client.paced import PacedClient
from p2p.errors import NoPeerReached, PeerError
from p2p.messages import jobs as q
from p2p.storage.file_ranges import FileRange, read_here
from p2p.transfers.short_circuit import LEAST_OFFERED_BYTES, is_this_machine

if TYPE_CHECKING:
    from mapreduce.records.values.keys import Pair
    from mapreduce.reports.traces.trace import JobTrace
    from p2p.client.jobs import JobHandle
    from p2p.client.receiving.uploaded_parts import UploadedParts


COPIED_BYTES = 1 << 20
FETCH_ROUNDS = 3
MAX_PAIR_BYTES = 2 << 30


class ResultGone(JobError):
    """The job has no result: it did not succeed, or its time to live is over."""


class TemporaryFileFailed(EnvironmentFailed, OSError):
    """A fetched part could not be written to a temporary file on this machine."""


class SwarmResult(Result):
    """A finished job's output on a ring, to iterate, save or print. Each use fetches the parts again.

    If the job was submitted with `output`, `out_format`, `compress` or `by_key`, its parts are already
    formatted as files. You can then iterate only "jsonl" and "msgpack", which give the same types as the
    reader `Pairs`.
    """

    def __init__(self, handle: JobHandle, view: q.JobView) -> None:
        self._handle = handle  # keeps the connection open
        self._view = view
        self._name = f"job {view.job[:12]}"
        self._uploaded: UploadedParts | None = None
        self.counters: dict[str, int] = without_layouts(view.counters)

    def close(self) -> None:
        """Do nothing: the parts stay with the ring, and the connection is the handle's."""

    def __repr__(self) -> str:
        count = self._view.totals.output_records
        kept = f", {self._view.out_format} parts" if self._view.out_format else ""
        noun = "pair" if count == 1 else "pairs"
        return f"<SwarmResult of {self._view.name}, {self._name}: {count:,} {noun}{kept}>"

    def __iter__(self) -> Iterator[Pair]:
        """Yield (key, value) pairs, in part and key order.

        Raises:
            ResultGone: the parts are files in a format that does not keep the types of keys and values.
        """
        return self._noting_fetch(self._pairs())

    def _pairs(self) -> Iterator[Pair]:
        """Leave it to the caller to `note_fetch`, once it has stored the pairs."""
        if self._has_runs:
            return super().__iter__()
        if self._style.format not in ("jsonl", "msgpack"):
            raise self._only_bytes()
        return self._parsed_pairs()

    def _noting_fetch(self, pairs: Iterator[Pair]) -> Iterator[Pair]:
        yield from pairs
        note_fetch(self._handle, self._view)

    def report(self) -> dict[str, Any]:
        """Return the job's times, sizes and counters: the dict that `--report` writes as JSON."""
        return self._handle.report()

    def trace(self) -> JobTrace:
        """Return a record of each attempt, quantiles of each stage, and the heaviest keys."""
        return self._handle.trace()

    def save(
        self,
        path: str | os.PathLike[str],
        *,
        overwrite: bool = False,
        compress: str | None = None,
        tell: Callable[[str], object] = lambda _line: None,
    ) -> None:
        """Write the parts into a directory, below an fsspec URL or to `ring:NAME`, as `submit -o` does.

        They are text, unless the job was submitted with another `out_format`.

        Args:
            overwrite: True replaces an earlier job's output.
            compress: "gzip" or "zstd". The default is the job's.
            tell: It is called with a warning if the peers cannot write there, so that the parts must pass
                through this machine.

        Raises:
            UsageError: `path` holds files that may not be replaced, or the parts already have another
                compression.
            JobError, PeerError, OSError: a part cannot be fetched or written.
        """
        from p2p.client.receiving.direct_outputs import write_result

        stored = self._style
        style = style_of(str(self._style), compress)
        if style != stored and (stored.compress or stored.format == PARQUET):
            raise UsageError(
                f"{self._name} has parts of {stored}, which cannot be changed to {compress}: "
                "give compress= when you submit the job"
            )
        write_result(self, os.fspath(path), style, overwrite, tell=tell)
        self._note_delivery()

    def deliver(self, output: str, *, overwrite: bool, tell: Callable[[str], object]) -> None:
        """Like `save`, for the output that the job was submitted with. The peers may be writing it too."""
        from p2p.client.receiving.direct_outputs import write_result

        handle = self._handle
        write_result(
            self, output, None, overwrite, promised=handle.promised, download=handle.download, tell=tell
        )
        self._note_delivery()

    def write_to(self, stream: BinaryIO) -> None:
        """Write all parts to a binary stream in order, as `submit` does without `-o`.

        Raises:
            UsageError: the result's format needs a directory.
            JobError, PeerError, OSError: a part cannot be fetched or written.
        """

        style = self._style
        if style.in_folders:
            raise UsageError(f"{self._name} has a folder for each value: name a directory with -o")
        if style.by_key or style.format == "parquet":
            files = "a file for each key" if style.by_key else "Parquet files"
            raise UsageError(f"{self._name} has {files}: name a directory with -o")
        if style.dialect:
            self._write_finished(stream)
        elif style.format == CSV_HEADER:
            from mapreduce.records.outputs.printing import print_with_one_header

            print_with_one_header(self._files(), style.compress, stream)
        else:
            for file in self._files():
                if self._has_runs:
                    self._convert_part(file, stream, style)
                else:
                    while block := file.read(COPIED_BYTES):
                        stream.write(block)
        sync_stream(stream)
        self._note_delivery()

    def _write_finished(self, stream: BinaryIO) -> None:
        """Write the parts of a dataset's CSV, which get their common columns only in an output."""
        from pathlib import Path
        from shutil import copyfileobj

        from mapreduce.system.work_directory import WorkDirectory
        from p2p.client.receiving.direct_outputs import write_result

        with WorkDirectory() as directory:
            write_result(self, os.path.join(directory, "parts"), None, overwrite=False)
            for path in sorted(Path(directory, "parts").glob("part-*")):
                with path.open("rb") as file:
                    copyfileobj(file, stream)

    def _note_delivery(self) -> None:
        note_delivery(self._handle, self._view)

    @property
    def _style(self) -> Style:
        return style_of(self._view.out_format or "text")

    @property
    def _has_runs(self) -> bool:
        """Whether the parts are runs of pairs, which the client decodes."""
        return not self._view.out_format or self._style.by_key

    def _only_bytes(self) -> ResultGone:
        return ResultGone(
            f"{self._name} was submitted for {self._view.out_format} output: use save(); for pairs, "
            "submit it without output, out_format and compress"
        )

    def _blocks(self) -> Iterator[tuple[int, bytes]]:
        from mapreduce.records.shuffle.run_format import read_payloads

        if not self._has_runs:
            raise self._only_bytes()
        for file in self._files():
            yield from read_payloads(file, 0, file.seek(0, os.SEEK_END))

    def _parsed_pairs(self) -> Iterator[Pair]:
        from mapreduce.plan import Split
        from mapreduce.records.readers import Pairs
        from mapreduce.system.work_directory import WorkDirectory

        style = self._style
        reader = Pairs(format=style.format, max_record_bytes=MAX_PAIR_BYTES)
        with WorkDirectory() as directory:
            path = os.path.join(directory, f"part{style.ending}")
            for row in self._rows():
                self._save_part(row, path, style)
                split = Split(path=path, name=f"part {row.part} of {self._name}")
                for batch in reader.batches(split, COPIED_BYTES):
                    yield from batch.records

    def _save_part(self, row: q.PartRow, path: str, style: Style, fetched: str | None = None) -> None:
        """`fetched` is a file with the stored bytes, if they are here already."""
        if fetched is None:
            with open(path, "wb") as file:
                self._fetch(row, file)
        else:
            import shutil

            shutil.move(fetched, path, shutil.copyfile)  # it copies between two mounts of one disk
        if not style.is_divided and (style != self._style or not self._view.out_format):
            from mapreduce.records.outputs.formats import for_readers

            with open(path, "rb") as file, open(f"{path}.converted", "wb") as target, for_readers():
                self._convert_part(file, target, style)
            os.replace(f"{path}.converted", path)

    def _convert_part(self, file: BinaryIO, target: BinaryIO, style: Style) -> None:
        """Format a run, or compress a formatted part."""
        from mapreduce.records.outputs.part_writing import write_encoded, write_part

        if self._has_runs:
            write_part(str(style), target, _pairs_in(file))
        else:
            write_encoded(iter(lambda: file.read(COPIED_BYTES), b""), style.compress, target)

    def _files(self) -> Iterator[BinaryIO]:
        """Yield each part that is not empty as a temporary file."""
        for row in self._rows():
            if row.attempt and row.size_bytes:
                try:
                    with _temporary_file(row.size_bytes) as file:
                        self._fetch(row, file)
                        file.seek(0)
                        yield file
                except OSError as error:
                    raise TemporaryFileFailed(
                        f"cannot keep part {row.part} in a temporary file: {error.strerror}; set TMPDIR"
                    ) from error

    def _rows(self) -> list[q.PartRow]:
        return self._handle.client.parts(self._view.job)

    def _fetch(self, row: q.PartRow, file: BinaryIO) -> None:
        if row.is_uploaded and (uploaded := self._uploaded or self._find_uploaded()):
            uploaded.fetch(row, file)
        else:
            self._handle.client.write_part(self._view.job, row, file)

    def _find_uploaded(self) -> UploadedParts | None:
        """Look anew for the parts that tasks have uploaded; None if the job has no task folder."""
        if self._view.task_folder is not None:
            from p2p.client.receiving.uploaded_parts import UploadedParts

            self._uploaded = UploadedParts(
                self._handle, self._view.task_folder, self._style.ending, is_divided=self._style.is_divided
            )
        return self._uploaded


def note_delivery(handle: JobHandle, view: q.JobView) -> None:
    """Tell the peers that the whole result has arrived, so that it yields when they need the room."""
    if view.may_yield and not view.uses_locks:
        with suppress(PeerError):  # then it stays for its time to live
            handle.client.release(view.job, is_spare=True)
    else:
        note_fetch(handle, view)


def note_fetch(handle: JobHandle, view: q.JobView) -> None:
    """Tell the peers that a result need not wait for its reader any more. It stays for another hour."""
    if view.awaits_reader:
        with suppress(PeerError):  # then it goes on waiting
            handle.client.release(view.job, is_spare=True, stays=True)


def _pairs_in(file: BinaryIO) -> Iterator[Pair]:
    """Yield the pairs of a file that holds one run, or nothing."""
    from mapreduce.records.shuffle.run_format import read_blocks

    if size_bytes := file.seek(0, os.SEEK_END):
        for keys, _, values in read_blocks(file, 0, size_bytes):
            yield from zip(keys, values, strict=True)


def _temporary_file(size_bytes: int) -> BinaryIO:
    if size_bytes <= COPIED_BYTES:
        return io.BytesIO()
    import tempfile

    return tempfile.TemporaryFile()


class PartClient(PacedClient):
    """A client that reads parts; see `Client` for its arguments."""

    def read_part(self, job: str, row: q.PartRow, rounds: int = FETCH_ROUNDS) -> bytes:
        """Return the bytes of a part, whole; see `write_part` for large ones."""
        file = io.BytesIO()
        self.write_part(job, row, file, rounds)
        return file.getvalue()

    def read_small_parts(self, job: str, rows: Sequence[q.PartRow]) -> dict[int, bytes]:
        """Fetch the small ones of some parts, many with each request; leave out those that do not arrive."""
        batches: dict[tuple[str, str, int], list[q.PartRow]] = {}
        for row in rows:
            if row.attempt and row.holders and 0 < row.size_bytes <= q.SMALL_PART_BYTES and not row.ranges:
                holder = self._addresses[0] if self._addresses[0] in row.holders else row.holders[0]
                batches.setdefault((holder, row.job or job, row.stage), []).append(row)
        found: dict[int, bytes] = {}
        for (holder, owner, stage), batch in batches.items():
            while batch and holder not in self._silent:
                some, batch = batch[: q.SMALL_PARTS_AT_A_TIME], batch[q.SMALL_PARTS_AT_A_TIME :]
                first, *more = [row.attempt for row in some]
                read = q.ReadPart(number=0, job=owner, stage=stage, attempt=first, offset=0, more=tuple(more))
                if (chunk := self._ask_one(holder, read, q.PartChunk)) is None:
                    self._silent.add(holder)
                    continue
                for row, data in zip(some, (chunk.data, *chunk.more), strict=False):
                    if xxhash.xxh3_128_digest(data) == row.digest:
                        found[row.part] = data
                    elif data:
                        self._report_damage(holder, owner, row)
        return found

    def write_part(self, job: str, row: q.PartRow, file: BinaryIO, rounds: int = FETCH_ROUNDS) -> None:
        """Fetch a part.

        Args:
            row: It names the part and its holders.
            file: It must be empty, and is emptied again before another holder is tried.
            rounds: Silent holders are tried this many times.

        Raises:
            ResultGone: no holder has it.
            NoPeerReached: a holder that may have it does not answer.
        """
        for stored in row.stored:
            self._append_stored(job, stored, file, rounds)

    def _append_stored(self, job: str, row: q.PartRow, file: BinaryIO, rounds: int) -> None:
        if not row.attempt or not row.size_bytes:
            return
        job = row.job or job
        # The one we talk to already needs no new connection.
        holders = sorted(row.holders, key=lambda address: address != self._addresses[0])
        silent = self._silent_last(holders)
        for number in range(rounds):
            if number and silent:
                self._let_pass(SILENCE_S)  # one whose process is gone fails at once, and may be coming back
                self.outlast()
            for address in list(silent):
                had = self._append_from(address, job, row, file)
                if had:
                    return
                if had is not None:
                    silent.remove(address)
        if silent:
            raise NoPeerReached(
                f"part {row.part} of job {job[:12]}: {', '.join(silent)} does not answer; "
                f"'ringreduce result {job}' fetches it again; {VIA_HINT}"
            )
        raise ResultGone(
            f"part {row.part} of job {job[:12]}: none of its {len(holders)} holders delivers it; "
            "submit the job again, with RINGREDUCE_KEEP_RESULTS=1 if the result had been fetched before"
        )

    def _append_from(self, address: str, job: str, row: q.PartRow, file: BinaryIO) -> bool | None:
        """Append one holder's copy of a part, or nothing. Return whether it had one; None if it is silent."""
        start = file.tell()
        if row.size_bytes >= LEAST_OFFERED_BYTES and self._is_beside(address):
            copied = self._copied_from(address, job, row, file.write)
            if copied:
                return True
            file.truncate(file.seek(start))
            if copied is None:
                return None  # to wait for it once more would take as long again
            self._beside[address] = False  # what is wrong with one part is wrong with all
        had = self._read_from(address, job, row, file.write)
        if not had:
            file.truncate(file.seek(start))
        return had

    def _is_beside(self, address: str) -> bool:
        """Whether a peer is on this machine, and its files can be read."""
        if address not in self._beside:
            self._beside[address] = is_this_machine(address)
        return self._beside[address]

    def _copied_from(
        self, address: str, job: str, row: q.PartRow, write: Callable[[bytes], Any]
    ) -> bool | None:
        """Read a part from a local peer's disk. Returns like `_read_from`; False if that is not possible."""
        question = q.FindPart(number=0, job=job, stage=row.stage, attempt=row.attempt)
        found = self._ask_one(address, question, q.PartFound)
        if found is None:
            return None
        if not found.path:
            return False
        reuse_large_buffers()
        digest = xxhash.xxh3_128()
        chunks = read_here([FileRange(found.path, found.offset, row.size_bytes)], COPIED_BYTES)
        while True:
            try:
                data = next(chunks, b"")
            except OSError:
                return False
            if not data:
                return digest.digest() == row.digest
            digest.update(data)
            write(data)
