"""Submits a job again until the peers have its packages (`p2p.jobs.packages` is their side).

A first submission sends no packages, because peers usually have them from an earlier job. A peer that lacks
them names its platform. The client puts that platform's archive on the ring, or else marks the platform as
unserved, which leaves its peers out. An archive that exists is replaced only if peers keep asking for it.

Reads packages, asks peers, makes temporary files.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from mapreduce.errors import EnvironmentFailed, JobDefinitionError, UsageError
from mapreduce.specs.bundling import DAMAGED, with_environment
from mapreduce.specs.spec import JobCode
from mapreduce.system.plain_text import size_text
from p2p.client.jobs import JobClient
from p2p.messages.jobs import Submitted
from p2p.reasons import EARLIER_RELEASE

__all__ = ["PackagesNotThere", "submitted_with_packages"]

ARCHIVE_TTL_S = 7 * 24 * 3600.0
REPLACE_AT_REQUEST = 4
MAX_REQUESTS = 10
PAUSE_S = 0.2


class PackagesNotThere(UsageError):
    """Peers of these `platforms` lack a job's packages."""

    def __init__(self, text: str, platforms: tuple[str, ...]) -> None:
        super().__init__(text)
        self.platforms = platforms


def submitted_with_packages(
    client: JobClient,
    code: JobCode,
    submit: Callable[[JobCode], Submitted],
    tell: Callable[[str], Any],
    on_progress: Callable[[int, int], Any],
) -> Submitted:
    """Call `submit` until no peer asks for the job's packages.

    Raises:
        JobError, PeerError: what `submit` raises; or the packages do not reach the peers.
    """
    requests: Counter[str] = Counter()
    while True:
        environment = code.environment
        try:
            return submit(code)
        except PackagesNotThere as error:
            requests.update(error.platforms)
            if not error.platforms or max(requests.values()) > MAX_REQUESTS:
                raise
            for platform in error.platforms:
                if requests[platform] not in (1, REPLACE_AT_REQUEST):
                    time.sleep(PAUSE_S * requests[platform])  # the peer has yet to learn the archive's name
                elif not _put(client, code, platform, requests[platform] > 1, tell, on_progress):
                    environment = replace(environment, unserved=(*environment.unserved, platform))
        except JobDefinitionError as error:
            # An earlier release computes the code's digest without the environment.
            is_too_old = DAMAGED in str(error) or EARLIER_RELEASE in str(error)
            if not is_too_old or not (environment.variables or environment.packages):
                raise
            if environment.variables:
                raise UsageError(f"not submitted: {EARLIER_RELEASE}: upgrade it to use --env") from None
            tell(f"warning: the job's packages are not sent, because {EARLIER_RELEASE}")
            environment = replace(environment, packages="", block="", pins=())
        code = with_environment(code, environment)


def _put(
    client: JobClient,
    code: JobCode,
    platform: str,
    replaces: bool,
    tell: Callable[[str], Any],
    on_progress: Callable[[int, int], Any],
) -> bool:
    """Have the ring hold the job's packages for a platform; return False if they are not to be had."""
    from mapreduce.loading.locking import lock
    from mapreduce.system.work_directory import WorkDirectory
    from p2p.client.files import FileClient, FileExists, FileUnknown
    from p2p.jobs.packages import archive_name

    name = archive_name(code.environment.packages, platform)
    with FileClient.beside(client) as files, WorkDirectory() as scratch:
        with suppress(FileUnknown):
            if not replaces and files.file(name):
                return True
        try:
            archive = lock(code.environment.block).archive(platform, scratch)
        except (EnvironmentFailed, OSError, ValueError) as error:
            tell(f"warning: the job's packages cannot be fetched for {platform}: {error}")
            return False
        size_bytes = archive.stat().st_size
        tell(f"sending the job's packages for {platform}, {size_text(size_bytes)}")
        with archive.open("rb") as file, suppress(FileExists):  # another client was faster
            files.put(
                file,
                name,
                replaces=replaces,
                ttl_s=ARCHIVE_TTL_S,
                on_progress=lambda more: on_progress(more, size_bytes),
            )
    return True
