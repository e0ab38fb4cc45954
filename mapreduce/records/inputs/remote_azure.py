"""Requests to Azure Blob Storage for which adlfs's methods do not suffice.  They use its client.

Shell: talks to Azure.
"""

from __future__ import annotations

import asyncio
from typing import Any

from fsspec.asyn import sync

COPY_POLL_S = 0.5
COPY_LIMIT_S = 3600.0


def list_blobs(
    system: Any, directory: str, prefix: str = "", *, is_deep: bool = False
) -> list[dict[str, Any]]:
    """List a directory of a container, as fsspec's `ls` does.

    adlfs takes the marker "a/" for a file "a", and lets a blob "a" hide all that is below "a/".

    Args:
        system, directory: These are an adlfs file system and a path in it.
        prefix: Only names that begin with this are listed.
        is_deep: The files in all subdirectories are listed too.
    """
    container, _, inner = f"{directory.strip('/')}/".partition("/")

    async def listed() -> list[dict[str, Any]]:
        found = []
        async with system.service_client.get_container_client(container) as client:
            blobs = client.list_blobs if is_deep else client.walk_blobs
            async for blob in blobs(name_starts_with=inner + prefix, include=["metadata"]):
                name = f"{container}/{blob.name}"
                if not hasattr(blob, "size"):
                    found.append({"name": name[:-1], "type": "directory", "size": 0})
                elif not name.endswith("/") and not _is_folder(blob.metadata or {}):
                    details = {"etag": blob.etag, "content_settings": blob.content_settings}
                    found.append({"name": name, "type": "file", "size": blob.size, **details})
                elif not is_deep and not name.endswith("/"):
                    found.append({"name": name, "type": "directory", "size": 0})
        return list({(info["name"], info["type"]): info for info in found}.values())

    try:
        return list(sync(system.loop, listed))
    except Exception as error:
        status = getattr(error, "status_code", None)
        # With a hierarchical namespace, it is an error to list below a file.
        if status in (400, 404, 409) and system.isfile(directory):
            return []
        if status == 404:
            raise FileNotFoundError(directory) from None
        raise


def _is_folder(metadata: dict[str, str]) -> bool:
    """Data Lake Storage, Hadoop and adlfs mark a directory by an empty blob with such an entry."""
    return any(
        key.lower() in ("hdi_isfolder", "is_directory") and metadata[key] == "true" for key in metadata
    )


def download_as_stored(system: Any, path: str, target: str) -> None:
    """Download a blob without decoding it.  adlfs would have each chunk unpacked on its own, which fails."""
    from azure.storage.blob import __version__

    container, key, version = system.split_path(path)
    options: dict[str, Any] = {"decompress": False}
    if tuple(map(int, __version__.split(".")[:2])) < (12, 26):  # these refuse the option, or ignore it
        options = {"raw_response_hook": lambda reply: setattr(reply.http_response, "_decompress", False)}

    async def download() -> None:
        async with system.service_client.get_blob_client(container, key) as blob:
            stream = await blob.download_blob(version_id=version, **options)
            with open(target, "wb") as file:
                await stream.readinto(file)

    sync(system.loop, download)


def copy_blob(system: Any, source: str, target: str) -> None:
    """Copy a blob, and wait for the end, which adlfs does not; raises `OSError` if the copy has failed."""

    async def ended() -> Any:
        async with system.service_client.get_blob_client(*system.split_path(target)[:2]) as blob:
            while (copy := (await blob.get_blob_properties()).copy).status == "pending":
                await asyncio.sleep(COPY_POLL_S)
        return copy

    try:
        system.cp_file(source, target)
    except Exception as error:
        if getattr(error, "error_code", None) != "PendingCopyOperation":
            raise
        sync(system.loop, ended, timeout=COPY_LIMIT_S)  # of an earlier try, or of a killed job
        system.cp_file(source, target)
    copy = sync(system.loop, ended, timeout=COPY_LIMIT_S)
    if copy.status not in (None, "success"):
        raise OSError(f"the copy to {target} has ended as {copy.status}: {copy.status_description}")
