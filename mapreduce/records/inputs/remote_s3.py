"""Reads an S3 object whose size and ETag a listing has given, without asking for them again.

Each reply names the object's ETag, so a change shows there. `If-Match` would not do: some servers ignore it.

Shell: sends requests through s3fs.
"""

from __future__ import annotations

from typing import Any

from fsspec.asyn import sync

from mapreduce.records.inputs.retries import answer_to

RANGE_BEHIND_END = 416


def read_range(system: Any, path: str, start: int, size_bytes: int) -> tuple[bytes, str]:
    """Return a range of an object, as far as it exists, and the reply's ETag or ""."""
    bucket, key, _ = system.split_path(path)
    wanted = f"bytes={start}-{start + size_bytes - 1}"

    async def get() -> tuple[bytes, str]:
        reply = await system._call_s3("get_object", Bucket=bucket, Key=key, Range=wanted, **system.req_kw)
        try:
            return await reply["Body"].read(), reply.get("ETag", "")
        finally:
            reply["Body"].close()

    try:
        data, tag = sync(system.loop, get)
    except OSError as error:
        if answer_to(error).sent != RANGE_BEHIND_END:
            raise
        return b"", ""
    return data, tag.removeprefix("W/")  # a proxy may mark it as weak
