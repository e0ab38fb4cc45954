"""Files are told by their first bytes: each signature, and text that only begins like one."""

from __future__ import annotations

import bz2
import gzip
import io
import random
import tarfile
import zipfile
import zlib

import pytest
import zstandard

from mapreduce.records.inputs.compression import HEAD_BYTES
from mapreduce.records.inputs.sniffing import Packed, Refused, sniff
from mapreduce.records.inputs.streams import is_plain_text


def zipped(*names: str) -> bytes:
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w") as archive:
        for name in names:
            archive.writestr(name, "x")
    return file.getvalue()


@pytest.mark.parametrize(
    ("head", "kind"),
    [
        (b"PAR1\x15\x04", "a Parquet file"),
        (b"Obj\x01\x04\x14avro.codec", "an Avro file"),
        (b"ORC\n\x0b\n\x03\0", "an ORC file"),
        (b"ARROW1\0\0", "an Arrow file"),
        (b"SQLite format 3\0", "an SQLite database"),
        (b"%PDF-1.7\n", "a PDF document"),
        (b"version https://git-lfs.github.com/spec/v1\noid sha256:4d\n", "a Git LFS pointer"),
        (b"\x04\x22\x4d\x18\x64@\xa7", "lz4 data"),
        (b"\xff\x06\0\0sNaPpY", "snappy data"),
        (b"\x1f\x9d\x90", "compress (.Z) data"),
        (b"SEQ\x06\x19org.apache", "a Hadoop SequenceFile"),
        (zipped("[Content_Types].xml", "xl/workbook.xml"), "an Excel workbook"),
        (zipped("docProps/app.xml", "docProps/core.xml"), "an Excel workbook"),
        (zipped("[Content_Types].xml", "word/document.xml"), "an Office document"),
        (zipped("words.txt"), "a zip archive"),
        (zipped("keyword/a.txt", "xxl/b.txt"), "a zip archive"),
        (zipped(), "a zip archive"),
    ],
)
def test_what_is_no_text_is_refused_by_name(head: bytes, kind: str) -> None:
    found = sniff(head)
    assert isinstance(found, Refused)
    assert found.kind == kind
    assert found.archive or found.remedy
    assert not is_plain_text(head)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "a",
        "ORCID,name\n0000-0001,Ann\n",
        "PAR1,PAR2\n",
        "BZh9 is how bzip2 begins\n",
        "x^2 + y^2 = z^2\n",
        "PK is a unit\n",
        "GIF89a is a format\n",
        "]\n",
        "\x1b[31mred\x1b[0m\n",
        "name,city\nZoë,Zürich\n\x1a",
        "東京\0\n",
        "./a/b\0./a/bc\0./some/longer/name\0",
        "Dec 18 03:44:25 host kernel: " + "\0" * 300 + "\nDec 18 03:44:26 host kernel: up\n",
    ],
)
def test_text_is_text_whatever_it_begins_with(text: str) -> None:
    assert sniff(text.encode()[:HEAD_BYTES]) is None


def test_tar_is_known_by_its_checksum_though_old_ones_have_no_signature() -> None:
    header = bytearray(tarfile.TarInfo("a.txt").tobuf(tarfile.USTAR_FORMAT))
    assert sniff(bytes(header)) == Refused("a tar archive", "", "tar")
    header[257:265] = bytes(8)
    header[148:156] = b"%06o\0 " % (sum(header[:148]) + sum(header[156:]) + 256)
    assert sniff(bytes(header)) == Refused("a tar archive", "", "tar")
    header[0] ^= 1
    assert sniff(bytes(header)) is None


def test_zlib_data_and_zstd_behind_a_skipped_frame_are_packed() -> None:
    for level in (0, 1, 6, 9):
        assert sniff(zlib.compress(b"some words, some more words" * 20, level)) == Packed("zlib")
    assert sniff(b"\x50\x2a\x4d\x18\x04\0\0\0abcd\x28\xb5\x2f\xfd") == Packed("zstd")


def test_small_packed_files_are_not_taken_for_plain_text() -> None:
    for text in (b"", b"a", b"a\n", b"words and words\n"):
        for number in range(50):
            for pack in (bz2.compress, gzip.compress, zlib.compress, zstandard.ZstdCompressor().compress):
                assert not is_plain_text(pack(text * number))


def test_random_bytes_are_nothing_known() -> None:
    rng = random.Random(3)
    found = [sniff(rng.randbytes(HEAD_BYTES)) for _ in range(300)]
    assert [one for one in found if one is not None] == []
