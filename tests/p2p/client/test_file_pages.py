"""A client finds the borders of a ring's CSV file from a few verified pages of it."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import pytest
import xxhash

from mapreduce.plan import Split
from mapreduce.records.inputs.distant_files import offered
from mapreduce.records.readers import Csv, row_borders, tables
from mapreduce.records.readers.row_borders import cut_at_rows
from p2p.answers import part_reads
from p2p.answers.part_reads import PartReads
from p2p.client.file_reading import FileReader
from p2p.client.files import block_segment
from p2p.client.sending import file_pages
from p2p.messages.entries import Entry
from p2p.messages.files import AskExcerpt, Excerpt
from p2p.storage.store import Store
from tests.mapreduce.records.readers.test_row_borders import drawn_file, whole_file

pytestmark = pytest.mark.usefixtures("scratch")


@pytest.fixture
def scratch(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(row_borders, "_remembered", {})


class Holders(FileReader):
    """A client without a network, whose peers each store their own version of one file."""

    def __init__(self, data: bytes, block_bytes: int, **copies: bytes) -> None:
        self.file_id = xxhash.xxh3_128_hexdigest(data).ljust(40, "0")
        self.entry = Entry(
            name="in.csv",
            file=self.file_id,
            size_bytes=len(data),
            block_bytes=block_bytes,
            digests=b"".join(map(xxhash.xxh3_128_digest, blocks_of(data, block_bytes))),
            version=1,
            replicas=2,
        )
        self._stores = {name: self._store(name, copy) for name, copy in (copies or {"sound": data}).items()}
        self._silent = set()
        self.rounds = 0
        self.sent_bytes = 0
        self.doubted: set[str] = set()

    def _store(self, name: str, data: bytes) -> Store:
        folder = Path(name, self.file_id).absolute()
        folder.mkdir(parents=True)
        store = Store(str(folder))
        for number, block in enumerate(blocks_of(data, self.entry.block_bytes)):
            header, body = block_segment(self.file_id, number, block, b"", b"")
            incoming = store.receive(header, own=True)
            incoming.write(body)
            incoming.finish()
        return store

    def holders_of_blocks(self, entry: Entry) -> list[tuple[str, ...]]:
        return [tuple(self._stores)] * entry.blocks

    def gather(self, questions: Sequence[tuple[str, AskExcerpt]], *_: Any) -> Any:
        answers: list[Excerpt] = []
        for address, question in questions:
            PartReads(self._stores[address], lambda _, one: answers.append(one)).excerpt(question, None)
        self.rounds += 1
        self.sent_bytes += sum(len(one.data) + len(one.odd_pages) for one in answers)
        return answers

    def _learn(self, address: str) -> None:
        pass

    def _report_damage(self, address: str, *_: Any) -> None:
        self.doubted.add(address)

    def starts(self, reader: Csv, count: int) -> list[int]:
        """Return where the ranges begin. The local `in.csv` stands for the file's fetched beginning."""
        whole = Split("in.csv", "ring:in.csv", size_bytes=self.entry.size_bytes, version=self.file_id)
        with offered({whole.path: partial(file_pages.file_pages, self, self.entry, str(Path.cwd()))}):
            return [one.start for one in cut_at_rows(reader, whole, count)]


def blocks_of(data: bytes, block_bytes: int) -> list[bytes]:
    return [data[at : at + block_bytes] for at in range(0, len(data), block_bytes)]


def local_starts(reader: Csv, data: bytes, count: int) -> list[int]:
    return [one.start for one in cut_at_rows(reader, whole_file(data), count)]


def check_drawn_files(seeds: range, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tables, "HEADER_BYTES", 16)
    monkeypatch.setattr(row_borders, "DISTANT_BATCH_BYTES", 6)
    for module in (file_pages, part_reads):
        monkeypatch.setattr(module, "PAGE_BYTES", 7)
    for seed in seeds:
        draw = Random(seed)
        monkeypatch.setattr(row_borders, "ANCHOR_WITHIN_BYTES", draw.choice((0, 1 << 20)))
        reader, data = drawn_file(draw)
        count = draw.choice((2, 7, 20))
        expected = local_starts(reader, data, count)
        assert Holders(data, draw.choice((300, 499))).starts(reader, count) == expected, seed


def test_a_ring_file_gets_the_borders_of_a_local_one(monkeypatch: pytest.MonkeyPatch) -> None:
    check_drawn_files(range(3), monkeypatch)


@pytest.mark.slow
def test_so_do_many_more_files(monkeypatch: pytest.MonkeyPatch) -> None:
    check_drawn_files(range(3, 200), monkeypatch)


def large(row: bytes) -> bytes:
    return b"n,text\n" + row * ((3 << 20) // len(row))


@pytest.mark.parametrize("row", [b"17,no quotes\n", b'17,"a\nb"\n', b'177,""\n'])
def test_little_of_a_file_travels_in_few_rounds_and_only_once(row: bytes) -> None:
    data = large(row)
    expected = local_starts(Csv(), data, 4)
    holders = Holders(data, 7 * 60_000)
    assert holders.starts(Csv(), 4) == expected
    assert len(expected) == 4
    assert holders.sent_bytes < 200_000
    assert holders.rounds <= 4
    holders.rounds = 0
    assert (holders.starts(Csv(), 4), holders.rounds) == (expected, 0)


def test_a_file_that_would_have_to_travel_stays_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_pages, "LEAST_ALLOWED_BYTES", 50_000)
    monkeypatch.setattr(row_borders, "ANCHOR_WITHIN_BYTES", 100)
    data = large(b'17,5"\n')  # odd runs, but no anchor
    whole_file(data)
    holders = Holders(data, 1 << 20)
    assert holders.starts(Csv(), 4) == [0]
    assert holders.sent_bytes < 250_000


@pytest.mark.slow
def test_a_damaged_copy_is_reported_and_decides_no_border() -> None:
    data = b"n,text\n" + b"1,a\n" * 30_000 + b'2,"\n' + b"3,b\n" * 30_000 + b'"\n' + b"4,c\n" * 100
    damaged = data.replace(b'"', b"'")
    expected = local_starts(Csv(), data, 4)
    holders = Holders(data, 1 << 16, damaged=damaged, sound=data)
    assert (holders.starts(Csv(), 4), holders.doubted) == (expected, {"damaged"})
    assert Holders(data, 1 << 16, only=damaged).starts(Csv(), 5) == [0]


def test_long_ranges_begin_just_behind_runs_of_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(row_borders, "DEFAULT_SPLIT_BYTES", 100_000)
    data = b"n,text\n" + b'17,"a"\n' * 50_000
    whole_file(data)
    starts = Holders(data, 100_000).starts(Csv(), 3)
    assert [start // 20 * 20 for start in starts] == [0, 100_000, 200_000, 300_000]
