"""Records with a delimiter: none is lost or doubled, wherever splits and batches end.

The oracle is `str.split` on the whole file.
"""

from __future__ import annotations

import gzip
import io
import random
import subprocess
import sys
import tarfile
from contextlib import closing
from pathlib import Path

import pytest
import ringreduce as rr

from mapreduce import Text
from mapreduce.errors import InputError, JobDefinitionError, UsageError
from mapreduce.plan import Split
from mapreduce.records.inputs.split_planning import expand, plan_splits
from tests.mapreduce.reading import batches_of, places, refusal

DELIMITERS = [
    "\n\n",
    "aa",
    "aaa",
    "aba",
    "abab",
    "aabaa",
    "ab",
    "\n",
    "\r\n\r\n",
    "$$$$\n",
    "éé",
    "\0",
    "\x1e",
]


def plain_split(text: str, delimiter: str) -> list[str]:
    *records, last = text.split(delimiter)
    return [*records, last] if last else records


def text_for(delimiter: str, chance: random.Random, pieces: int) -> str:
    """Return a text that is full of delimiters, their parts and their overlaps."""
    choices = [delimiter, delimiter, *delimiter, delimiter[:-1], delimiter[1:], "x", "word ", "é"]
    return "".join(chance.choices(choices, k=pieces))


def records_of(path: Path, reader: Text, split_bytes: int = 1 << 20, batch_bytes: int = 1 << 20) -> list[str]:
    batches = batches_of(path, reader, split_bytes, batch_bytes)
    records = [record for batch in batches for record in batch.records]
    assert [record for batch in batches for record in batch.each()] == records
    return records


@pytest.mark.slow
@pytest.mark.parametrize("delimiter", DELIMITERS)
def test_any_split_size_gives_the_records_of_a_plain_split(tmp_path: Path, delimiter: str) -> None:
    chance = random.Random(delimiter)
    path = tmp_path / "in"
    for _ in range(25):
        text = text_for(delimiter, chance, chance.randrange(25))
        path.write_bytes(text.encode())
        for split_bytes in (1, 2, 3, 5, chance.randint(4, 40), 1000):
            found = records_of(path, Text(delimiter=delimiter), split_bytes, chance.choice([1, 3, 7, 1000]))
            assert found == plain_split(text, delimiter), (text, split_bytes)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "cp1252", "utf-16", "utf-32", "gb18030"])
@pytest.mark.parametrize("packs", [False, True])
def test_other_encodings_and_compression_give_the_same(tmp_path: Path, encoding: str, packs: bool) -> None:
    chance = random.Random(encoding)
    path = tmp_path / "in"
    for delimiter in ("\n\n", "aba", "éé"):
        for pieces in (0, 1, 30):
            text = text_for(delimiter, chance, pieces)
            path.write_bytes(gzip.compress(text.encode(encoding)) if packs else text.encode(encoding))
            reader = Text("utf-8" if encoding.startswith("utf") else encoding, delimiter=delimiter)
            assert records_of(path, reader, 3, 2) == records_of(path, reader) == plain_split(text, delimiter)


def test_a_byte_inside_another_character_is_no_delimiter(tmp_path: Path) -> None:
    assert b"|" in "ポ".encode("shift_jis")
    (tmp_path / "in").write_bytes("ポa|b".encode("shift_jis"))
    assert records_of(tmp_path / "in", Text("shift_jis", delimiter="|"), 1) == ["ポa", "b"]


def test_every_split_of_ordinary_paragraphs_has_its_share(tmp_path: Path) -> None:
    (tmp_path / "in").write_text("one\ntwo\n\n" * 100)
    reader = Text(delimiter="\n\n")
    splits = plan_splits(expand([str(tmp_path / "in")]), reader, 90)
    assert [sum(len(batch.records) for batch in reader.batches(one, 64)) for one in splits] == [10] * 10


def test_a_split_inside_a_run_of_delimiters_leaves_it_to_an_earlier_one(tmp_path: Path) -> None:
    (tmp_path / "in").write_text("a" + "\n" * 1001 + "b")
    reader = Text(delimiter="\n\n")
    assert not list(reader.batches(Split(str(tmp_path / "in"), "in", 500, 600), 64))
    assert records_of(tmp_path / "in", reader, 100) == ["a", *[""] * 499, "\nb"]


@pytest.mark.parametrize("encoding", ["utf-8", "gb18030"])
def test_an_undecodable_record_is_one_bad_record(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "in").write_bytes(b"a\nb\n\nc\xff\n\nd")
    each = [
        one for batch in batches_of(tmp_path / "in", Text(encoding, delimiter="\n\n")) for one in batch.each()
    ]
    assert (each[0], type(each[1]), each[2]) == ("a\nb", InputError, "d")
    assert "byte 6: not valid" in str(each[1])


def test_a_record_is_located_by_its_first_line(tmp_path: Path) -> None:
    (tmp_path / "in").write_text("a\nb\n\nc")
    assert places(batches_of(tmp_path / "in", Text(delimiter="\n\n"), 2))[1].endswith("line 4 (byte 5)")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_a_file_without_the_delimiter_does_not_fill_the_memory(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "in").write_text("line\n" * 100, encoding)
    reader = Text(max_record_bytes=50, delimiter="--")
    assert "do this file's records end with '--'?" in refusal(tmp_path / "in", reader, batch_bytes=10)


def test_a_delimiter_of_zero_bytes_does_not_hide_an_archive(tmp_path: Path) -> None:
    with tarfile.open(tmp_path / "in", "w") as archive:
        archive.addfile(tarfile.TarInfo("a"), io.BytesIO())
    assert "a tar archive" in refusal(tmp_path / "in", Text(delimiter="\0"))


@pytest.mark.parametrize("codec", ["utf-16", "utf-32"])
def test_a_delimiter_of_zero_bytes_does_not_hide_a_byte_order_mark(tmp_path: Path, codec: str) -> None:
    (tmp_path / "in").write_text("ab\0c\0", encoding=codec)
    assert records_of(tmp_path / "in", Text(delimiter="\0")) == ["ab", "c"]


@pytest.mark.parametrize("delimiter", ["", b"\n", "€"])
def test_an_impossible_delimiter_is_refused(delimiter: str) -> None:
    with pytest.raises(JobDefinitionError, match=r"Text\(delimiter="):
        Text("latin-1", delimiter=delimiter)


def test_jobs_and_datasets_take_a_delimiter(tmp_path: Path) -> None:
    (tmp_path / "in").write_text("a\nb\n\n\nc\n\na\nb")
    job = rr.Job(lambda record: [(record, 1)], lambda record, ones: [(record, sum(ones))])
    with closing(job.run(tmp_path / "in", record_delimiter="\n\n", split_bytes=2, inline=True)) as result:
        assert dict(result) == {"a\nb": 2, "\nc": 1}
    with rr.session(inline=True):
        paragraphs = rr.read(tmp_path / "in", Text(delimiter="\n\n"))
        assert paragraphs.collect() == ["a\nb", "\nc", "a\nb"]
        assert sorted(paragraphs.distinct()) == ["\nc", "a\nb"]


def test_the_option_leaves_the_delimiter_of_a_table_alone(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="reads with Csv, not Text"):
        rr.Job(lambda row: [], reader=rr.Csv()).run(tmp_path, record_delimiter=";", inline=True)


@pytest.mark.slow
def test_the_command_line_takes_escapes(tmp_path: Path) -> None:
    (tmp_path / "job.py").write_text("import ringreduce as rr\njob = rr.Job(lambda text: [(len(text), 1)])\n")
    (tmp_path / "in").write_text("a\nb\n\n\0cd")
    command = [sys.executable, "-m", "ringreduce", "run", "job.py", "in", "--record-delimiter", r"\n\n\0"]
    assert subprocess.run(command, cwd=tmp_path, capture_output=True, check=True).stdout == b"3\t1\n2\t1\n"
