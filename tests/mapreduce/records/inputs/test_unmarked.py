"""UTF-16 that nothing names is refused by every reader of text, and other zero bytes stay."""

from __future__ import annotations

import gzip
from itertools import permutations
from pathlib import Path

import pytest

from mapreduce import Csv, Json, JsonLines, Text, WholeFile
from tests.mapreduce.reading import read, refusal

WIDE = ["utf-16-le", "utf-16-be"]
READERS = [Text(), Text("cp1252"), Text("euc_jp"), Text(errors="replace"), Text(delimiter="\n")]
READERS += [Text("gbk", delimiter="\n"), Csv(), JsonLines(), Json(), WholeFile("utf-8")]


@pytest.mark.parametrize("reader", READERS, ids=range(len(READERS)))
@pytest.mark.parametrize(("name", "lines"), [("a", 0), ("a", 3), ("a", 900), ("a.gz", 900)])
def test_every_reader_refuses_lines_in_utf_16_wherever_they_stand(
    tmp_path: Path, reader, name, lines
) -> None:
    data = b"12345\r\n" * lines + "678\r\n".encode("utf-16-le")
    (tmp_path / name).write_bytes(gzip.compress(data) if name == "a.gz" else data)
    message = refusal(tmp_path / name, reader)
    assert "UTF-16" in message
    assert "encoding=, as in --encoding utf-16-le" in message


@pytest.mark.parametrize("reader", [Text(), Text(delimiter="\n")], ids=["lines", "delimited"])
@pytest.mark.parametrize(
    "tail",
    [
        *(text.encode(codec) for text in ("\r\n", "a\nb", "bad\n", "bad\r", "мир\n") for codec in WIDE),
        "a\n".encode("utf-16-le"),
    ],
)
def test_no_border_of_a_split_or_batch_hides_such_a_line_end(tmp_path: Path, reader, tail: bytes) -> None:
    (tmp_path / "a").write_bytes(b"all is well\nso far\n" + tail)
    for size in range(1, 28):
        assert "a line end in UTF-16" in refusal(tmp_path / "a", reader, split_bytes=size)
        assert "a line end in UTF-16" in refusal(tmp_path / "a", reader, batch_bytes=size)


def test_the_refusal_says_where_the_line_end_is(tmp_path: Path) -> None:
    (tmp_path / "a").write_bytes(b"fine\n" * 1000 + "bad\n".encode("utf-16-le"))
    for size in (64, 1 << 20):
        assert ", byte 5,006: " in refusal(tmp_path / "a", Text(), size, 50)


@pytest.mark.parametrize("codec", [*WIDE, "utf-32-le", "utf-32-be"])
@pytest.mark.parametrize("text", ["hi", "no line end", "Привет, мир", "राम राम\nराम", "一二三四\r\n京都一"])
def test_a_wide_file_without_a_mark_needs_its_encoding(tmp_path: Path, text: str, codec: str) -> None:
    (tmp_path / "a").write_bytes(text.encode(codec))
    for reader in (Text(errors="replace"), WholeFile("latin-1")):
        assert codec in refusal(tmp_path / "a", reader)
    assert read(tmp_path / "a", Text(codec)) == text.splitlines()


@pytest.mark.parametrize("reader", [Text("utf-16"), Json("utf-16"), WholeFile("utf-16")], ids=range(3))
def test_a_byte_order_is_not_guessed(tmp_path: Path, reader) -> None:
    (tmp_path / "a").write_bytes("12".encode("utf-16-be"))
    assert "choose the byte order" in refusal(tmp_path / "a", reader)


@pytest.mark.parametrize(
    "text",
    [
        "a\0b\n",
        "a C string\n\0another\n\0last\n",
        "ends so\0\nends so\0\n\0\0\0\0after a crash\n",
        "\0" * 50 + "\n" + "\0" * 50 + "rotated\n",
        "sleep\x005\0\nsleep\x006\0\n",
        "the user is a\0n\0n\0a\0 today\n",
    ],
)
def test_other_zero_bytes_stay_in_any_split(tmp_path: Path, text: str) -> None:
    (tmp_path / "a").write_text(text)
    for size in (*range(1, 20), 1000):
        for reader in (Text(), Text(delimiter="\n")):
            assert read(tmp_path / "a", reader, size, size) == text.removesuffix("\n").split("\n")


def test_records_that_end_with_zero_bytes_may_look_like_utf_16(tmp_path: Path) -> None:
    (tmp_path / "a").write_bytes(b"a\0b\0\n\0c\0")
    for encoding in ("utf-8", "gbk"):
        assert read(tmp_path / "a", Text(encoding, delimiter="\0")) == ["a", "b", "\n", "c"]


@pytest.mark.parametrize("reader", [Text, Json, WholeFile, lambda named: Csv(encoding=named)], ids=range(4))
@pytest.mark.parametrize(("stored", "named"), list(permutations([*WIDE, "utf-32-le", "utf-32-be"], 2)))
def test_lines_in_another_width_or_byte_order_than_the_named_one_are_refused(
    tmp_path: Path, reader, stored: str, named: str
) -> None:
    (tmp_path / "a").write_bytes("123\n456\n".encode(stored))
    assert f"--encoding {stored}" in refusal(tmp_path / "a", reader(named))


@pytest.mark.parametrize("codec", WIDE)
@pytest.mark.parametrize("text", ["\u3000" * 20 + "\u4e00", "ਸਤਿ ਸ੍ਰੀ ਅਕਾਲ", "你好 world"])
def test_named_text_stays_although_its_bytes_look_like_ascii(tmp_path: Path, codec: str, text: str) -> None:
    (tmp_path / "a").write_bytes(f"{text}\n".encode(codec))
    assert read(tmp_path / "a", Text(codec)) == [text]
