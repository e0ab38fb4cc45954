"""Which paths outside the project may be shared, and under which names a script may know them.

Shell: resolves links.
"""

from __future__ import annotations

import os

# All below these belongs to the system, unless it is below one of `_OF_USERS`.
_SYSTEM_TREES = (
    *("/bin", "/boot", "/dev", "/etc", "/lib", "/lib32", "/lib64", "/libx32", "/nix", "/proc", "/run"),
    *("/sbin", "/snap", "/sys", "/usr", "/var/run", "/Applications", "/Library", "/System", "/private/etc"),
)
_OF_USERS = ("/dev/shm", "/run/media", "/usr/src")
_TEMPORARY = ("/dev/shm", "/tmp", "/var/tmp", "/private/tmp", "/private/var/tmp")
# These belong to the system, but what is in them may be a user's.
_SYSTEM_TOPS = (
    *("/", "/home", "/opt", "/var", "/var/cache", "/var/home", "/var/lib", "/var/log", "/var/spool"),
    *("/Users", "/Volumes", "/private", "/private/var", *_TEMPORARY),
)


def is_system_folder(location: str) -> bool:
    """Whether a normalised absolute path is the machine's own, so that a worker needs its host's."""
    if any(location.startswith(f"{folder}/") for folder in _OF_USERS):
        return False
    return location in _SYSTEM_TOPS or any(f"{location}/".startswith(f"{tree}/") for tree in _SYSTEM_TREES)


def is_temporary_folder(location: str) -> bool:
    """Whether an absolute path is one of the folders that all programs use for scratch files."""
    return location in _TEMPORARY


def split_at_wildcard(pattern: str) -> tuple[str, str]:
    """Return the folder that a normalised pattern names literally, and the rest."""
    from pathlib import PurePosixPath  # a pool that shares nothing starts without it

    parts = PurePosixPath(pattern).parts
    first = next(at for at, part in enumerate(parts) if not set(part).isdisjoint("*?["))
    return str(PurePosixPath(*parts[:first])), os.sep.join(parts[first:])


def alias_of(given: str) -> tuple[str, str] | None:
    """Return the link that a peer needs for a path that leads through links here, and its target.

    A link such as macOS's /tmp cannot replace the peer's folder, so the next part of the path stands in.
    """
    from pathlib import PurePosixPath

    path = PurePosixPath(os.path.abspath(given))
    real = os.path.realpath(given)
    if str(path) == real:
        return None
    for start in (*reversed(path.parents), path):
        target = os.path.realpath(start)
        has_no_further_link = str(PurePosixPath(target, path.relative_to(start))) == real
        if has_no_further_link and not is_system_folder(str(start)):
            return str(start), target
    return None
