"""Opening one input file, wherever it is stored and however it is compressed.

There are two ways.  `open_source` goes by the file's name, and serves readers of raw bytes.
`open_text` is for readers of text: what the first bytes say (`mapreduce.records.inputs.sniffing`) goes before
the name.

Shell: opens compressed files and URLs.
"""

from __future__ import annotations

import io
import os
from typing import TYPE_CHECKING, BinaryIO, NamedTuple, Self

from mapreduce.errors import InputError
from mapreduce.records.inputs.compression import HEAD_BYTES, READ_BYTES, decompressed
from mapreduce.records.inputs.input_errors import read_from, reading
from mapreduce.records.inputs.names import PIECES, codec_of, is_url, shown
from mapreduce.records.inputs.unmarked import check_beginning

if TYPE_CHECKING:
    from mapreduce.records.inputs.sniffing import Refused


# Files that are no text may begin with these, and go on without a control character.
_LIKE_TEXT = (b"version https://git-lfs", b"%PDF-", b"BZh")
# What text consists of: everything but control characters, of which \a to \r, Ctrl-Z and Escape occur in it.
_TEXT = bytes([*range(7, 14), 0x1A, 0x1B, *range(0x20, 0x100)])
# The deepest nesting of compressed streams that is decompressed.
MAX_LAYERS = 4
# So many uncompressed bytes show how well a file is compressed.
SAMPLE_BYTES = 2 << 20


def open_source(path: str, name: str | None = None) -> BinaryIO:
    """Open an input file for reading, decompressed if its ending says that it is compressed.

    Args:
        path: It is a local path, an fsspec URL, or a result of `partial_files.pieces_path`.
        name: Messages call the file by this name, or by its path if there is none.

    Returns:
        A binary file.  It can seek unless it is compressed (then `tell` counts uncompressed bytes).

    Raises:
        InputError: it cannot be opened.  Reading raises it too, when a compressed stream is damaged or
            ends early.
        EnvironmentFailed: the machine or a remote service said no.
    """
    name = name or path
    codec = codec_of(path)
    file = open_stored(path, name)
    return file if codec is None else decompressed(file, codec, name, is_sure=False)


def uncompressed_bytes(path: str, name: str, size_bytes: int, most_bytes: int = 0) -> int:
    """Estimate from its first bytes, or `most_bytes` of them, what a file with a codec's ending holds."""
    sample_bytes = min(SAMPLE_BYTES, most_bytes or SAMPLE_BYTES)
    with open_source(path, name) as file:
        sample = read_from(file, name, sample_bytes)
        if len(sample) < sample_bytes:
            return len(sample)
        return int(size_bytes / file.raw.stored_share())  # type: ignore[attr-defined]


def open_stored(path: str, name: str) -> BinaryIO:
    """Open a file for its bytes as they are stored, compressed or not.

    Args:
        path, name: They mean the same as in `open_source`.

    Raises:
        InputError, EnvironmentFailed: it cannot be opened.
    """
    with reading(name):
        if path.startswith(PIECES):
            from mapreduce.records.inputs.partial_files import Pieces

            return io.BufferedReader(Pieces(path), READ_BYTES)
        if is_url(path):
            from mapreduce.records.inputs.failed_reads import watched
            from mapreduce.records.inputs.remote import open_remote

            return watched(open_remote(path, name), name)
        return open(path, "rb")


class TextFile(NamedTuple):
    """A file opened by `open_text`.  Use it as a context manager.

    Attributes:
        file: It yields decompressed bytes, and is positioned at its start.
        codec: A byte order mark names this encoding. It is None without one.
        is_packed: The stored file is compressed, so `file` cannot seek.
    """

    file: BinaryIO
    codec: str | None
    is_packed: bool

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.file.close()


def open_text(path: str, name: str | None = None, declared: str = "", binary: bytes = b"") -> TextFile:
    """Open a file of text, unpacked and looked at, whatever it is called.

    Args:
        path, name: They mean the same as in `open_source`.
        declared: If given, a file without a mark is refused if it begins as UTF-16 and this codec is another.
        binary: A file with this signature is accepted too, since the reader knows that binary format.

    Raises:
        InputError: it cannot be opened, or its first bytes say that it is no text; the message names its form
            and what to do.
        EnvironmentFailed: the machine or a remote service said no.
    """
    name = name or path
    file = open_stored(path, name)
    named = codec_of(path)
    marked = None
    try:
        for layer in range(MAX_LAYERS + 1):
            with reading(name):
                head = file.peek(HEAD_BYTES)[:HEAD_BYTES]  # type: ignore[attr-defined]
            if is_plain_text(head) or (binary and head.startswith(binary)):
                break
            # Imported late, since most inputs are plain text.
            from mapreduce.records.inputs.sniffing import Packed, Refused, refused_by_name, sniff

            found = sniff(head)
            if found is None and not layer and not may_be_text(head):
                # Either damaged, which reading will report, or in a format without a signature.
                found = Packed(named) if named else refused_by_name(name)
            match found:
                case Packed(codec) if layer < MAX_LAYERS:
                    file = decompressed(file, codec, name, is_sure=codec != named)
                case Packed(codec):
                    raise InputError(f"{shown(name)}: {codec} data, compressed more than {MAX_LAYERS} times")
                case Refused():
                    raise InputError(f"{shown(name)}: {_refusal(found, name)}")
                case _:
                    marked = found.codec if found else None
                    break
        if marked is None and declared:
            check_beginning(head, name, declared)
        return TextFile(file, marked, layer > 0)
    except BaseException:
        file.close()
        raise


def small_file(path: str, name: str, size_bytes: int) -> bytes | None:
    """Return all of a small file at once; None if it needs a closer look.

    That is so if it is elsewhere, is longer or shorter than it was, or may be no plain text.
    """
    if is_url(path):
        return None
    try:
        # A file object would make three times as many system calls.
        file = os.open(path, os.O_RDONLY)
        try:
            data = os.read(file, size_bytes + 1)
        finally:
            os.close(file)
    except OSError:
        with reading(name):
            raise
    return data if len(data) == size_bytes and is_plain_text(data[:HEAD_BYTES]) else None


def may_be_text(head: bytes) -> bool:
    """Tell whether these bytes hold none of the control characters that text does not have."""
    return not head.translate(None, _TEXT)


def is_plain_text(head: bytes) -> bool:
    """Tell whether a file that begins so is certainly nothing else, without a closer look."""
    return head[:4].isascii() and may_be_text(head) and not head.startswith(_LIKE_TEXT)


def first_bytes(path: str) -> bytes:
    """Return how a file begins, as it is stored.

    Raises:
        InputError, EnvironmentFailed: it cannot be read.
    """
    with open_stored(path, path) as file, reading(path):
        return file.read(HEAD_BYTES)


def can_be_entered(path: str, codec: str) -> bool:
    """Tell whether a file of text can be entered midway: it is not compressed, and in this codec.

    A binary file cannot.  The task of the first split reports that, and also a file that cannot be read.
    """
    try:
        head = first_bytes(path)
    except InputError:
        return True
    if is_plain_text(head):
        return True
    from mapreduce.records.inputs.sniffing import Encoded, sniff

    found = sniff(head)
    return found is None or (isinstance(found, Encoded) and found.codec == codec)


def _refusal(found: Refused, name: str) -> str:
    """Say what a file is and what to do with it."""
    if not found.archive:
        return f"{found.kind}, not text; {found.remedy.replace('{name}', shown(name))}"
    if name == "-":
        unpack = "tar -xO" if found.archive == "tar" else "funzip"
        return f"{found.kind}; unpack it in a pipe: … | {unpack} | ringreduce run JOB -"
    if name.startswith("ring:"):
        return f"{found.kind}; unpack it and put its files on the ring"
    # fsspec takes a name of letters alone for a protocol.
    inner = f"./{name}" if name.isalpha() else name
    url = shown(f"{found.archive}://**::{inner}")
    return f"{found.kind}; to read the files in it, give '{url}' as the input"
