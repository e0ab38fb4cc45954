"""Names the files that git ignores before they first travel with a package.

Such a file may be a key, or a model that the package needs. Only the user knows, so it is sent and named.
The user's cache directory has an empty file for each version that has been named, so later runs are silent.
One more stands for all those of a folder, so an unchanged folder takes one look.

Shell: runs git, and writes to the cache directory.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Container, Iterable, Mapping
from contextlib import suppress
from functools import lru_cache
from hashlib import blake2b
from pathlib import Path
from typing import TYPE_CHECKING

from mapreduce.packing.user_code.whose_code import is_installed
from mapreduce.system.changes.stamps import stamp_of
from mapreduce.system.plain_text import some_of
from mapreduce.system.warning_lines import warn

if TYPE_CHECKING:
    from mapreduce.system.sharing.watcher import PathStatus

__all__ = ["announce_ignored"]

GIT_TIMEOUT_S = 10.0
NAMES_PER_GROUP = 12
GROUPS_SHOWN = 40
WORTH_LISTING = 32  # for so many files, a folder's listing finds the links sooner than `lstat`
MAX_REMEMBERED = 20_000  # beyond it, all are forgotten and named again


def announce_ignored(paths: Iterable[str], statuses: Mapping[str, PathStatus] | None = None) -> None:
    """Warn of those files about to be sent that git ignores, unless they were named before.

    Args:
        statuses: It describes the files that are known not to be links. Its keys are normalised absolute
            paths.
    """
    known = statuses or {}
    ignored = _ignored(_places(paths, known))
    if not ignored:
        return
    from mapreduce.system.optional_files import cache_directory

    memory = Path(cache_directory(), "announced")
    by_folder = defaultdict(list)
    for path in ignored:
        by_folder[path.rpartition(os.sep)[0]].append(
            (path, tuple(known[path].stamp if path in known else stamp_of(path)))
        )
    groups = {memory / _name_of(versions): versions for versions in by_folder.values()}
    new_groups = [marker for marker in groups if not os.path.exists(marker)]
    markers = {version[0]: memory / _name_of(version) for group in new_groups for version in groups[group]}
    new = sorted(path for path, marker in markers.items() if not os.path.exists(marker))
    if new:
        warn(
            f"sending files that git ignores: {_listed(new)}; to hold one back, add it to exclude in "
            "ringreduce.toml or to RINGREDUCE_EXCLUDE"
        )
    if new_groups:
        _remember(memory, [*groups, *(markers[path] for path in new)])


def _remember(memory: Path, markers: Iterable[Path]) -> None:
    with suppress(OSError):  # then the next run names them again
        os.makedirs(memory.parent, mode=0o700, exist_ok=True)
        memory.mkdir(exist_ok=True)
        if len(os.listdir(memory)) > MAX_REMEMBERED:
            for marker in memory.iterdir():
                marker.unlink()
        for marker in markers:
            marker.touch()


def _name_of(versions: object) -> str:
    return blake2b(ascii(versions).encode(), digest_size=16).hexdigest()


def _places(paths: Iterable[str], no_links: Container[str]) -> frozenset[str]:
    """Return where each file is, and where it leads: git refuses paths behind a linked folder."""
    by_folder = defaultdict(list)
    for path in paths:
        by_folder[path[: path.rfind(os.sep) + 1]].append(path)
    places: list[str] = []
    for folder, files in by_folder.items():
        real_folder = os.path.join(os.path.realpath(folder), "")
        places += [real_folder + path.removeprefix(folder) for path in files]
        unknown = [path for path in files if path not in no_links]
        places += map(os.path.realpath, _links_among(unknown, folder))
    return frozenset(places)


def _links_among(paths: list[str], folder: str) -> Iterable[str]:
    """Return the links among some files of a folder, whose path is empty or ends with a slash."""
    if len(paths) >= WORTH_LISTING:
        with suppress(OSError), os.scandir(folder or os.curdir) as entries:
            return {folder + entry.name for entry in entries if entry.is_symlink()}.intersection(paths)
    return filter(os.path.islink, paths)


def _listed(paths: Iterable[str]) -> str:
    """Shorten the list by folder and ending, so that a thousand images do not hide one key."""
    groups = defaultdict(list)
    for path in paths:
        groups[os.path.dirname(path), os.path.splitext(path)[1]].append(os.path.relpath(path))
    rarest_first = sorted(groups.values(), key=len)
    return some_of([some_of(names, NAMES_PER_GROUP) for names in rarest_first], GROUPS_SHOWN)


@lru_cache(8)  # a loop sends the same files again
def _ignored(places: frozenset[str]) -> list[str]:
    by_folder = defaultdict(list)
    for place in places:
        by_folder[place.rpartition(os.sep)[0] or os.sep].append(place)
    by_repository: defaultdict[Path, list[str]] = defaultdict(list)  # git refuses paths in a submodule too
    for folder, inside in by_folder.items():
        if (repository := _repository_of(folder)) is not None:
            by_repository[repository] += inside
    return sorted(
        path for repository, inside in by_repository.items() for path in _ignored_in(repository, inside)
    )


@lru_cache(1024)
def _repository_of(folder: str) -> Path | None:
    if is_installed(folder):  # git ignores a whole virtual environment
        return None
    if os.path.exists(os.path.join(folder, ".git")):
        return Path(folder)
    parent = os.path.dirname(folder)
    return None if parent == folder else _repository_of(parent)


def _ignored_in(repository: Path, paths: list[str]) -> list[str]:
    # With the index, git would compare each path with each tracked file.
    matched = _ask_git(repository, ["check-ignore", "-z", "--stdin", "--no-index"], sorted(paths))
    tracked = set(_ask_git(repository, ["ls-files", "-z"], [])) if matched else set()
    inside = os.path.join(repository, "")
    return [path for path in matched if path.removeprefix(inside) not in tracked]


def _ask_git(repository: Path, words: list[str], paths: Iterable[str]) -> list[str]:
    import subprocess

    try:
        answer = subprocess.run(
            ["git", *words],
            cwd=repository,
            input=os.fsencode("".join(f"{path}\0" for path in paths)),
            capture_output=True,
            env=os.environ | {"GIT_FLUSH": "0"},  # or it writes each path by itself
            timeout=GIT_TIMEOUT_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return []
    return os.fsdecode(answer.stdout).split("\0")[:-1]
