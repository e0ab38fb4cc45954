"""A ring file as planning reads it: a `mapreduce.records.inputs.distant_files.DistantFile`.

Theory
------
Planning needs a few KiB of a file here and there: around the borders of CSV rows, or a footer. It must also
know where a CSV file has no quotes, which only a look at every byte can tell. So a holder reads the block,
and sends an `Excerpt`: the wanted pages, a bit for each page with an odd run of quotes, and the digest of
all that it has read. An excerpt is used only if that is the digest in the file's entry (G5).

Readers open the pages as `mapreduce.records.inputs.partial_files.Pieces` of a temporary file.

Asks peers, and makes a temporary file.
"""

from __future__ import annotations

import tempfile
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import cached_property
from itertools import islice
from typing import IO

import xxhash

from mapreduce.bitmaps import bitmap_from
from mapreduce.errors import EnvironmentFailed, InputError
from mapreduce.records.inputs.partial_files import Gap, Piece, pieces_path, supplied
from p2p.blocks import block_count
from p2p.client.file_reading import FileReader
from p2p.errors import PeerError
from p2p.messages.entries import Entry
from p2p.messages.files import MAX_EXCERPT_PAGES, PAGE_BYTES, AskExcerpt

# Reads that were not foreseen fetch at most so much, and this share of the file.
LEAST_ALLOWED_BYTES = 4 << 20
ALLOWED_SHARE = 0.01
FIRST_READ_PAGES = 3
# The holders read so much for one round of questions, which a slow disk does well within the timeout.
ROUND_BYTES = 128 << 20


@contextmanager
def file_pages(client: FileReader, entry: Entry, directory: str, quote: bytes) -> Iterator[FilePages]:
    """Lend a file, whose pages are stored in this directory meanwhile."""
    with tempfile.NamedTemporaryFile(dir=directory) as stored:
        pages = FilePages(client, entry, stored, quote)
        with supplied({pages.path: pages.supply}):
            yield pages


class FilePages:
    """The pages of one file that have been fetched. They are numbered through all blocks."""

    def __init__(self, client: FileReader, entry: Entry, stored: IO[bytes], quote: bytes) -> None:
        self.path = pieces_path([], entry.size_bytes, entry.name, stored.name.replace("/", "-"))
        self._client = client
        self._entry = entry
        self._stored = stored
        self._quote = quote
        self._block_pages = block_count(entry.block_bytes, PAGE_BYTES)
        self._blocks_per_round = max(1, ROUND_BYTES // entry.block_bytes)
        self._pieces: dict[int, Piece] = {}  # by page
        self._odd_pages: dict[int, int] = {}  # by block, a bitmap of its pages
        self._last_read = range(0)  # the pages that `supply` has fetched last
        self._allowed_bytes = LEAST_ALLOWED_BYTES + ALLOWED_SHARE * entry.size_bytes

    def prefetch(self, ranges: Iterable[range]) -> None:
        """See `DistantFile`."""
        ends = ((self._page_of(max(0, one.start)), self._page_of(one.stop - 1)) for one in ranges if one)
        self._fetch(page for first, last in ends for page in range(first, last + 1))

    def even_until(self, start: int, end: int) -> int:
        """See `DistantFile`. An odd run that spans blocks is odd in one of them."""
        block_bytes = self._entry.block_bytes
        position = start
        while self._quote and position < min(end, self._entry.size_bytes):
            block, within = divmod(position, block_bytes)
            if block not in self._odd_pages:
                self._look_from(block)
            page = within // PAGE_BYTES
            if later := self._odd_pages[block] >> page:
                page += (later & -later).bit_length() - 1
                return min(end, max(start, block * block_bytes + page * PAGE_BYTES))
            position = (block + 1) * block_bytes
        return min(position, end)

    def supply(self, gap: Gap) -> Sequence[Piece]:
        """Return the page of a gap. Fetch more each time while reading is sequential."""
        if gap.unreadable:
            raise EnvironmentFailed(f"{gap.unreadable}: cannot be read: {gap.reason}")
        page = self._page_of(gap.position)
        if page not in self._pieces:
            is_sequential = page == self._last_read.stop > 0
            count = min(MAX_EXCERPT_PAGES, 2 * len(self._last_read)) if is_sequential else FIRST_READ_PAGES
            self._allowed_bytes -= count * PAGE_BYTES
            if self._allowed_bytes < 0:
                raise InputError(f"{self._entry.name}: planning would fetch too much of it")
            self._last_read = range(page, page + count)
            self._fetch(self._last_read)
        return [self._pieces[page]]

    def _page_of(self, position: int) -> int:
        block, within = divmod(position, self._entry.block_bytes)
        return block * self._block_pages + within // PAGE_BYTES

    def _look_from(self, first: int) -> None:
        """Learn where a block has quotes, and the next ones too, whose holders can look at the same time."""
        unknown = (block for block in range(first, self._entry.blocks) if block not in self._odd_pages)
        self._ask([(block, ()) for block in islice(unknown, self._blocks_per_round)])

    def _fetch(self, pages: Iterable[int]) -> None:
        last = self._page_of(self._entry.size_bytes - 1)
        by_block: defaultdict[int, list[int]] = defaultdict(list)
        for page in sorted(set(pages)):
            if page <= last and page not in self._pieces:
                by_block[page // self._block_pages].append(page % self._block_pages)
        wanted = [
            (block, tuple(own[at : at + MAX_EXCERPT_PAGES]))
            for block, own in by_block.items()
            for at in range(0, len(own), MAX_EXCERPT_PAGES)
        ]
        for at in range(0, len(wanted), self._blocks_per_round):
            self._ask(wanted[at : at + self._blocks_per_round])

    def _ask(self, wanted: Sequence[tuple[int, tuple[int, ...]]]) -> None:
        """Get excerpts, given the block of each and its pages in that block."""
        questions = [
            AskExcerpt(number=0, file=self._entry.file, block=block, pages=pages, quote=self._quote)
            for block, pages in wanted
        ]
        try:
            excerpts = self._client.excerpts(self._entry, questions, self._holders)
        except PeerError as error:
            raise EnvironmentFailed(str(error)) from error
        for (block, pages), excerpt in zip(wanted, excerpts, strict=True):
            self._odd_pages[block] = bitmap_from(excerpt.odd_pages)
            for number, page in enumerate(pages):
                self._store(block, page, excerpt.data[number * PAGE_BYTES : (number + 1) * PAGE_BYTES])
        self._stored.flush()

    @cached_property
    def _holders(self) -> Sequence[Sequence[str]]:
        return self._client.holders_of_blocks(self._entry)

    def _store(self, block: int, page: int, data: bytes) -> None:
        offset = self._stored.tell()
        self._stored.write(data)
        self._pieces[block * self._block_pages + page] = Piece(
            at=block * self._entry.block_bytes + page * PAGE_BYTES,
            length=len(data),
            path=self._stored.name,
            offset=offset,
            body_offset=offset,
            body_length=len(data),
            digest=xxhash.xxh3_128_digest(data),
        )
