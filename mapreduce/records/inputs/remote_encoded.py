"""Objects that GCS or Azure store with a `Content-Encoding`, as `gcloud storage cp -Z` makes them.

Their listed size is the packed one, and the client libraries unpack each reply, so a range means nothing.
Such an object is one stream.  It is downloaded whole into a temporary file without a name.

s3fs neither lists an encoding nor unpacks anything: there the bytes are read as they are stored.

Shell: downloads files.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any, BinaryIO

from mapreduce.errors import InputError
from mapreduce.records.inputs.compression import HEAD_BYTES, decompressed
from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.sniffing import packed_with
from mapreduce.records.inputs.web import CODEC_OF_ENCODING
from mapreduce.system.work_directory import WorkDirectory

# The field is free text, and often holds a character set by mistake.
_COMPRESSIONS = frozenset({"gzip", "x-gzip", "deflate", "br", "zstd"})


def encoding_of(info: Mapping[str, Any]) -> str:
    """Return the compression that an object's `Content-Encoding` names, or ""."""
    named = info.get("contentEncoding") or getattr(info.get("content_settings"), "content_encoding", "")
    encoding = str(named).strip().lower()
    return encoding if encoding in _COMPRESSIONS else ""


def decoded_copy(system: Any, path: str, info: Mapping[str, Any], name: str) -> BinaryIO:
    """Download an encoded object, and open its content.

    Raises:
        InputError: the encoding is not supported.
    """
    encoding = encoding_of(info)
    codec = CODEC_OF_ENCODING.get(encoding)
    if codec is None:
        raise InputError(f"{shown(name)}: its Content-Encoding {encoding!r} is not supported")
    with WorkDirectory() as directory:
        copy = os.path.join(directory, "object")
        if "content_settings" in info:
            from mapreduce.records.inputs.remote_azure import download_as_stored

            download_as_stored(system, path, copy)
        else:
            # aiohttp would take a gzip stream that ends too early for a whole one.
            options = system.storage_options
            session = {**(options.get("session_kwargs") or {}), "auto_decompress": False}
            raw = type(system)(**{**options, "session_kwargs": session})
            # With headers, gcsfs makes one request instead of several for ranges.
            raw.get_file(path, copy, headers={"Accept-Encoding": "gzip"})
        file = open(copy, "rb")  # noqa: SIM115
    is_as_stored = os.fstat(file.fileno()).st_size == info["size"] and packed_with(
        file.peek(HEAD_BYTES)[:HEAD_BYTES]
    )
    return decompressed(file, codec, name) if is_as_stored else file
