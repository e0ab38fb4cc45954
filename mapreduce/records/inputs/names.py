"""What an input's path or URL says, and how messages show it."""

from __future__ import annotations

import re
from typing import Final

from mapreduce.system.masks import without_credentials
from mapreduce.system.plain_text import plain

# The prefix of paths that `mapreduce.records.inputs.partial_files` opens.
PIECES = "pieces://"
PEERS = "peers:"
CODECS = {".gz": "gzip", ".bz2": "bz2", ".xz": "xz", ".lzma": "xz", ".zst": "zstd"}
# Protocols of object stores: the first directory is a bucket, and the others are only prefixes of keys.
BUCKETS: Final = frozenset(
    {"s3", "s3a", "s3n", "gs", "gcs", "az", "abfs", "abfss", "adl", "oss", "cos", "cosn", "tos", "obs", "bos"}
)
_SERVERS: Final = BUCKETS | {"http", "https", "ftp", "sftp", "ssh", "smb", "hdfs", "webhdfs", "memory"}

_URL = re.compile(rf"(?!{PEERS})[A-Za-z][A-Za-z0-9+.-]*(://|::)")


def is_url(path: str) -> bool:
    """Tell whether a path is an fsspec URL (`s3://…`, `zip://…::…`); `file://` is one too."""
    return ":" in path and _URL.match(path) is not None


def is_shared_url(output: str) -> bool:
    """Whether an output is at a URL that other machines may reach."""
    return is_url(output) and not output.startswith(("file://", "local://", "memory://"))


def is_ring(path: object) -> bool:
    """Tell whether an output names files on the ring."""
    return isinstance(path, str) and path.startswith("ring:")


def ring_name(given: str) -> str:
    """Return a file's name on the ring, which may be written as jobs write it: ring:NAME."""
    return given.removeprefix("ring:")


def is_in_archive(path: str) -> bool:
    """Tell whether a URL names a member of an archive."""
    return path.startswith(("zip://", "tar://"))


def is_on_peers(given: str) -> bool:
    """Tell whether an input names each machine's own files."""
    return given.startswith(PEERS)


def is_remote(path: str) -> bool:
    """Tell whether a path leads to a server or into an archive, and not to files of this machine."""
    return is_url(path) and not path.startswith(PIECES)


def is_web(url: str) -> bool:
    """Tell whether a URL names a file on a web server, and not one in an archive or a cache."""
    return url.startswith(("http://", "https://"))


def links_of(url: str) -> list[str]:
    """Split a chain of URLs at `::`.  A server ends the chain, so `::` in its URL is part of a name."""
    links = url.split("::")
    for number, link in enumerate(links):
        protocol, found, _ = link.partition("://")
        if found and protocol in _SERVERS:
            return [*links[:number], "::".join(links[number:])]
    return links


def codec_of(path: str) -> str | None:
    """Return "gzip", "bz2", "xz" or "zstd" as the path's ending says, or None for plain bytes."""
    if is_url(path):
        path = next((link for link in links_of(path) if "://" in link), path)
        if is_web(path):
            path = path.split("?", 1)[0]
    dot = path.rfind(".")
    # A dot at the beginning of a name begins no ending.
    return CODECS.get(path[dot:].lower()) if dot > 0 and path[dot - 1] != "/" else None


def shown(name: str) -> str:
    """Return a file's name as a message may hold it: printable, on one line, without passwords."""
    if "://" in name:
        name = without_secrets(name)
    if name.isprintable():
        return name
    return name.encode("utf-8", "backslashreplace").decode().encode("unicode_escape").decode("ascii")


def without_secrets(text: str) -> str:
    """Return a text with `***` for the passwords, tokens and signatures in its URLs."""
    return without_credentials(text)


def one_line(error: BaseException) -> str:
    """Return an error's message on one line, without passwords and control characters."""
    return plain(without_secrets(" ".join(str(error).split())))
