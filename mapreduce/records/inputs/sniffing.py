"""Detects from a file's first bytes whether it is compressed, has a byte order mark, or is binary.

Text readers ask this of every file that is not plain text at first sight, because names mislead: a rotated
log is `access.log.gz.1`, a download has no ending, a pipe has no name.  One table holds the signatures;
`sniff` goes through it from top to bottom.

A signature made of characters that text may begin with ("ORC", "x^") counts only if control characters
follow: no text has those.
"""

from __future__ import annotations

import os
import re
from dataclasses import dataclass

TAR_BLOCK_BYTES = 512


@dataclass(frozen=True, slots=True)
class Packed:
    """A compressed stream; `codec` is a name that `mapreduce.records.inputs.compression` knows."""

    codec: str


@dataclass(frozen=True, slots=True)
class Encoded:
    """Text in an encoding that a byte order mark names; `codec` is Python's name of it."""

    codec: str


@dataclass(frozen=True, slots=True)
class Refused:
    """A file that is not text, and so is refused.

    Attributes:
        kind: It names the format in a message, as in "a Parquet file".
        remedy: It tells the user what to do. `{name}` stands for the file.
        archive: It is "tar" or "zip" for an archive whose members can be read.
    """

    kind: str
    remedy: str
    archive: str = ""


Content = Packed | Encoded | Refused


def _by_reader(kind: str, library: str) -> Refused:
    return Refused(kind, f"read it with a function marked @reader that uses {library}")


def _unpack_with(kind: str, command: str) -> Refused:
    return Refused(kind, f"unpack it in a pipe: {command} {{name}} | ringreduce run JOB -")


_ZIP = Refused("a zip archive", "", "zip")
_WORKBOOK = Refused(
    "an Excel workbook", "save it as CSV UTF-8, or read it with a function marked @reader that uses openpyxl"
)
_PICTURE = _by_reader("an image", "Pillow")
_MEDIA = Refused("an audio or video file", "read it with WholeFile() or a function marked @reader")

# What a file is that begins with these bytes, or with one of them. No text does, but see `_fits`.
_SIGNATURES: dict[bytes | tuple[bytes, ...], Content] = {
    b"\x1f\x8b\x08": Packed("gzip"),
    b"\x28\xb5\x2f\xfd": Packed("zstd"),
    b"BZh": Packed("bz2"),
    b"\xfd7zXZ\0": Packed("xz"),
    b"\x5d\0\0": Packed("xz"),  # .lzma
    (b"\xff\xfe\0\0", b"\0\0\xfe\xff"): Encoded("utf-32"),
    (b"\xff\xfe", b"\xfe\xff"): Encoded("utf-16"),
    b"\xef\xbb\xbf": Encoded("utf-8"),
    (b"\x04\x22\x4d\x18", b"\x02\x21\x4c\x18"): _unpack_with("lz4 data", "lz4 -dc"),
    b"\xff\x06\0\0sNaPpY": _unpack_with("snappy data", "snzip -dc"),
    b"\x82SNAPPY\0": _by_reader("snappy data", "python-snappy"),
    (b"\x1f\x9d", b"\x1f\xa0"): _unpack_with("compress (.Z) data", "uncompress -c"),
    b"\x1f\x1e": _unpack_with("pack (.z) data", "gzip -dc"),
    b"LZIP\x01": _unpack_with("lzip data", "lzip -dc"),
    b"\x89LZO\0\r\n\x1a\n": _unpack_with("lzop data", "lzop -dc"),
    b"7z\xbc\xaf\x27\x1c": _unpack_with("a 7-Zip archive", "7z x -so"),
    b"Rar!\x1a\x07": _unpack_with("a RAR archive", "unrar p -inul"),
    b"MSCF\0\0\0\0": _unpack_with("a cabinet archive", "cabextract -p"),
    b"version https://git-lfs.github.com/spec/": Refused(
        "a Git LFS pointer", "fetch the file with git lfs pull"
    ),
    b"PAR1": Refused("a Parquet file", "read it with reader=Parquet()"),
    b"PARE": _by_reader("an encrypted Parquet file", "pyarrow"),
    b"Obj\x01": _by_reader("an Avro file", "fastavro"),
    b"ORC": _by_reader("an ORC file", "pyarrow"),
    b"ARROW1": _by_reader("an Arrow file", "pyarrow"),
    b"FEA1": _by_reader("a Feather file", "pyarrow"),
    b"\xff\xff\xff\xff": _by_reader("an Arrow stream", "pyarrow"),
    (b"SEQ\x04", b"SEQ\x05", b"SEQ\x06"): _by_reader("a Hadoop SequenceFile", "a library for it"),
    b"RCF\x01": _by_reader("a Hive RCFile", "a library for it"),
    b"SQLite format 3\0": _by_reader("an SQLite database", "sqlite3"),
    b"DUCK": _by_reader("a DuckDB database", "duckdb"),
    b"\x89HDF\r\n\x1a\n": _by_reader("an HDF5 file", "h5py"),
    (b"CDF\x01", b"CDF\x02"): _by_reader("a NetCDF file", "netCDF4"),
    b"\x93NUMPY": _by_reader("a NumPy array", "numpy"),
    b"%PDF-": _by_reader("a PDF document", "pypdf"),
    b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1": Refused("an old Office file (.xls, .doc)", "save it as CSV or text"),
    (b"\x89PNG\r\n\x1a\n", b"\xff\xd8\xff", b"II*\0", b"MM\0*"): _PICTURE,
    b"GIF8": _PICTURE,
    (b"RIFF", b"OggS", b"fLaC"): _MEDIA,
    b"ftyp": _MEDIA,
    (b"\x7fELF", b"\xca\xfe\xba\xbe"): Refused("a program", "remove it from the inputs"),
    (b"PK\x03\x04", b"PK\x05\x06", b"PK\x07\x08"): _ZIP,  # see _of_zip
}
_OFFSETS: dict[object, int] = {b"ftyp": 4, b"DUCK": 8}
# Formats without a signature, by the endings of their names.
_ENDINGS = {
    ".snappy": _by_reader("snappy data", "python-snappy"),
    ".br": _unpack_with("brotli data", "brotli -dc"),
    ".lzo": _unpack_with("lzo data", "lzop -dc"),
    ".pickle": _by_reader("a Python pickle", "pickle, if you trust its source"),
    ".pkl": _by_reader("a Python pickle", "pickle, if you trust its source"),
    ".tfrecord": _by_reader("a file of TensorFlow records", "tensorflow"),
    ".pb": _by_reader("a Protocol Buffers message", "protobuf"),
    ".dbf": _by_reader("a dBase table", "dbfread"),
    ".dta": _by_reader("a Stata file", "pandas"),
    ".sav": _by_reader("an SPSS file", "pyreadstat"),
    ".sas7bdat": _by_reader("a SAS table", "pandas"),
    ".pcap": _by_reader("a packet capture", "dpkt"),
}
# Text may begin like these rows; a control character within the first bytes tells them from it.
_ALSO_TEXT = (
    b"ORC",
    b"ARROW1",
    b"FEA1",
    b"PAR1",
    b"PARE",
    b"DUCK",
    b"GIF8",
    (b"RIFF", b"OggS", b"fLaC"),
    b"ftyp",
)
_CONTROL = re.compile(rb"[\0-\x06\x0e-\x19\x1c-\x1f]")
_BZ2 = re.compile(rb"BZh[1-9](1AY&SY|\x17rE8P\x90)")
# A zstd frame that is skipped; lz4 has the same, but its files do not begin with one.
_SKIPPABLE = re.compile(rb"[\x50-\x5f]\x2a\x4d\x18")
_ZLIB = re.compile(rb"\x78[\x01\x5e\x9c\xda]")


def sniff(head: bytes) -> Content | None:
    """Tell what begins with these bytes; None for text in the reader's own encoding, or nothing known.

    Args:
        head: It holds a file's first 4 KiB, or all of a shorter file.
    """
    for magics, content in _SIGNATURES.items():
        if head.startswith(magics, _OFFSETS.get(magics, 0)) and _fits(magics, head):
            return _of_zip(head) if content is _ZIP else content
    if _SKIPPABLE.match(head):
        return Packed("zstd")
    if _ZLIB.match(head) and _is_zlib(head):
        return Packed("zlib")
    if _is_tar(head):
        return Refused("a tar archive", "", "tar")
    return None


def packed_with(head: bytes) -> str | None:
    """Return the codec that a file is compressed with, by its first bytes."""
    found = sniff(head)
    return found.codec if isinstance(found, Packed) else None


def refused_by_name(name: str) -> Refused | None:
    """Tell what a file without a known signature, and without the looks of text, is by its name."""
    return _ENDINGS.get(os.path.splitext(name)[1].lower())


def _fits(magic: bytes | tuple[bytes, ...], head: bytes) -> bool:
    if magic == b"BZh":
        return _BZ2.match(head) is not None
    if magic == b"\x5d\0\0":  # properties, size of the dictionary, length (or -1), and a zero byte
        return len(head) > 13 and head[13] == 0 and head[12] in (0, 0xFF)
    return magic not in _ALSO_TEXT or _CONTROL.search(head) is not None


def _is_zlib(head: bytes) -> bool:
    """Tell whether this can be unpacked: two bytes alone say little."""
    import zlib

    try:
        return bool(_CONTROL.search(head)) and zlib.decompressobj().decompress(head) is not None
    except zlib.error:
        return False


def _of_zip(head: bytes) -> Refused:
    """Tell an Office file from other archives by the names that stand between its members."""
    if b"mimetypeapplication/vnd.oasis" in head:
        return Refused("an OpenDocument file", "save it as CSV or as text")
    # The header before a name ends in a zero byte, so "keyword/" is not taken for "word/".
    if b"\0xl/" in head or (b"docProps/" in head and b"word/" not in head and b"ppt/" not in head):
        return _WORKBOOK
    if b"\0word/" in head or b"\0ppt/" in head:
        return Refused("an Office document", "save it as plain text")
    if b"[Content_Types].xml" in head or b"_rels/.rels" in head:
        return _WORKBOOK
    if b".npy" in head[30:80]:
        return _by_reader("a file of NumPy arrays", "numpy")
    return _ZIP


def _is_tar(head: bytes) -> bool:
    """Tell a tar header by its checksum, which the oldest ones have too."""
    block = head[:TAR_BLOCK_BYTES]
    if len(block) < TAR_BLOCK_BYTES or b"\0" not in block:
        return False
    try:
        stored = int(block[148:156].strip(b" \0") or b"-", 8)
    except ValueError:
        return False
    return stored == sum(block[:148]) + sum(block[156:]) + 8 * 0x20
