"""The client for reading ring files.

A block is read like a result part: from any holder, verified against the digest in the file's entry, and from
the next holder if it does not match. The first one is then told to verify its copy.

Waits for peers.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from itertools import takewhile
from typing import Any

import xxhash
from msgspec.structs import replace

from p2p.blocks import (
    attempt_of,
)
from p2p.client.file_lookups import FileLookups
from p2p.client.paced import bytes_of
from p2p.client.results import FETCH_ROUNDS, ResultGone
from p2p.errors import NoPeerReached, PeerError
from p2p.messages import files as f
from p2p.messages.entries import Entry
from p2p.messages.jobs import SMALL_PART_BYTES, PartChunk, PartRow, ReadPart
from p2p.packs import index_of, is_packed, pack_of
from p2p.storage.segments import FILE_STAGE, DamagedSegment

STREAMED_BLOCKS = 64


class FileLost(PeerError):
    """A block of the file is on no running peer, or is damaged everywhere."""

    exit_code = 1


class FileReader(FileLookups):
    """A client that fetches the blocks of files; see `Client` for its arguments."""

    def get(
        self, entry: Entry, write: Callable[[bytes], Any], on_progress: Callable[[int], Any] = lambda _: None
    ) -> None:
        """Fetch a file.

        Args:
            write: It receives the file's bytes in order. Each block is checked before any of it is written.
            on_progress: It is told how many more bytes are here.

        Raises:
            FileLost: a block is unavailable.
        """
        written = 0

        def write_next(data: bytes) -> None:
            nonlocal written
            write(data)
            on_progress(len(data))
            written += 1

        while written < entry.blocks:
            first = written
            if first + 1 < entry.blocks:
                self._stream_blocks(entry, first, write_next)
            if written == first:
                write_next(self.block(entry, first))

    def _stream_blocks(self, entry: Entry, first: int, write: Callable[[bytes], None]) -> None:
        """Write the intact blocks that one distant peer holds in a row, without a pause between them."""
        last = min(entry.blocks, first + STREAMED_BLOCKS)
        held = self.ask(f.AskHolders(number=0, file=entry.file, blocks=last, first=first), f.HoldersAre).rows
        candidates = [address for address in held[0].addresses if address not in self._silent]
        if not candidates or any(map(self._is_beside, candidates)):
            return
        address = candidates[0]
        self._learn(address)
        count = sum(1 for _ in takewhile(lambda row: address in row.addresses, held))
        rows = deque(_part_row(entry, number, ()) for number in range(first, first + count))
        block = bytearray()

        def take(data: bytes) -> None:
            block.extend(data)
            if len(block) == rows[0].size_bytes:
                if xxhash.xxh3_128_digest(block) != rows[0].digest:
                    raise DamagedSegment
                rows.popleft()
                write(bytes(block))
                block.clear()

        try:
            self._stream_from(address, entry.file, list(rows), take)
        except DamagedSegment:
            self._report_damage(address, entry.file, rows[0])

    def read(self, name: str) -> bytes:
        """Return a file's bytes; raises as `file` and `get` do."""
        entry = self.file(name)
        blocks: list[bytes] = []
        self.get(entry, blocks.append)
        return b"".join(blocks)

    def read_packed(self, entries: Iterable[Entry]) -> dict[str, bytes]:
        """Return the verified bytes of tiny packed files by id, as far as they arrive many at a time."""
        by_pack: dict[str, dict[int, Entry]] = {}
        for entry in entries:
            if is_packed(entry.file) and 0 < entry.size_bytes <= SMALL_PART_BYTES:
                by_pack.setdefault(pack_of(entry.file), {})[index_of(entry.file)] = entry
        found: dict[str, bytes] = {}
        for pack, files in by_pack.items():
            holders = tuple(self._silent_last(self._holders(pack, 0, everybody=False)))
            for address in holders:
                self._learn(address)
            rows = [
                replace(_part_row(entry, 0, holders), part=index, attempt=attempt_of(index))
                for index, entry in files.items()
            ]
            found.update(
                {files[index].file: data for index, data in self.read_small_parts(pack, rows).items()}
            )
        return found

    def block(self, entry: Entry, number: int) -> bytes:
        """Return a block's bytes.

        Raises:
            FileLost: no peer supplies it.
        """
        for is_last in (False, True):
            row = _part_row(entry, number, self._holders(entry.file, number, everybody=is_last))
            try:
                return self.read_part(entry.file, row, rounds=FETCH_ROUNDS if is_last else 1)
            except ResultGone:
                continue  # there may be a holder that the peer does not know yet
            except NoPeerReached:
                if is_last:
                    raise
        raise FileLost(
            f"{entry.name}: block {number} of {entry.blocks} is on no running peer; it comes back "
            "with a peer that holds it"
        )

    def head(self, file: str, size_bytes: int) -> bytes:
        """Return the first bytes of a file, by its id, as some holder has them; they are not checked.

        Raises:
            FileLost: no holder delivers them.
        """
        read = ReadPart(number=0, job=file, stage=FILE_STAGE, attempt=attempt_of(0), offset=0)
        for everybody in (False, True):
            for address in self._silent_last(self._holders(file, 0, everybody=everybody)):
                self._learn(address)
                may_compress = self._pace(address, is_inward=True).is_slow
                question = replace(read, most_bytes=size_bytes, may_compress=may_compress)
                chunk = self._ask_one(address, question, PartChunk)
                if chunk is not None and chunk.is_here:
                    return bytes_of(chunk)[:size_bytes]
        raise FileLost("the file's first block is on no running peer")

    def holders_of_blocks(self, entry: Entry) -> list[tuple[str, ...]]:
        """Return the addresses of each block's known holders."""
        holders: list[tuple[str, ...]] = []
        while len(holders) < entry.blocks:
            question = f.AskHolders(number=0, file=entry.file, blocks=entry.blocks, first=len(holders))
            holders += [row.addresses for row in self.ask(question, f.HoldersAre).rows]
        return holders

    def excerpts(
        self, entry: Entry, questions: Sequence[f.AskExcerpt], holders: Sequence[Sequence[str]]
    ) -> list[f.Excerpt]:
        """Return verified excerpts, given the `holders_of_blocks`. All questions are asked at once.

        Raises:
            FileLost: no holder of a block supplies its excerpt.
        """
        found: dict[int, f.Excerpt] = {}
        untried = {index: list(holders[question.block]) for index, question in enumerate(questions)}
        while untried:
            if not all(untried.values()):
                raise FileLost(f"{entry.name}: a block is on no running peer")
            asked = {index: self._silent_last(addresses)[0] for index, addresses in untried.items()}
            for address in dict.fromkeys(asked.values()):
                self._learn(address)
            answers = self.gather([(address, questions[at]) for at, address in asked.items()], f.Excerpt)
            for (index, address), answer in zip(asked.items(), answers, strict=True):
                block = questions[index].block
                untried[index].remove(address)
                if answer is None:
                    self._silent.add(address)
                elif answer.digest == entry.digest(block):
                    found[index] = answer
                    del untried[index]
                elif answer.digest:
                    self._report_damage(address, entry.file, _part_row(entry, block, ()))
        return [found[index] for index in range(len(questions))]

    def _holders(self, file: str, number: int, *, everybody: bool) -> tuple[str, ...]:
        if everybody:
            members = self.ask_members().members
            return tuple([member.address for member in members if member.status.in_ring])
        question = f.AskHolders(number=0, file=file, blocks=number + 1, first=number)
        return self.ask(question, f.HoldersAre).rows[0].addresses


def _part_row(entry: Entry, block: int, holders: tuple[str, ...]) -> PartRow:
    return PartRow(
        part=block,
        stage=FILE_STAGE,
        attempt=attempt_of(block),
        digest=entry.digest(block),
        size_bytes=min(entry.block_bytes, entry.size_bytes - block * entry.block_bytes),
        holders=holders,
    )
