"""The option `readonly`: files and folders of which peers fetch only what tasks read.

They are named like shared paths, and get their names in the same `SharedPaths`. Either kind may be in the
other. Then the inner one decides.

Shell: reads the settings and the current directory.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from dataclasses import replace

from mapreduce.errors import UsageError
from mapreduce.system.sharing.outside import split_at_wildcard
from mapreduce.system.sharing.paths import (
    SharedPaths,
    configured_names,
    is_below,
    join_pattern,
    outermost,
    shared_paths,
    split_pattern,
)
from mapreduce.system.shell_words import quoted


def readonly_paths(given: object, source: str = "readonly", project: str = "") -> SharedPaths:
    """Check a path or several, as `shared_paths` does.

    Raises:
        UsageError: one is no path, is a pattern, or is a folder of the system.
    """
    if isinstance(given, SharedPaths):
        return given
    named = shared_paths(given, source, project)
    if named.patterns:
        named = named.widened()  # the project needs a name
    for base, pattern in map(split_pattern, named.patterns):
        if pattern != os.curdir:
            folder = named.shown(os.path.normpath(os.path.join(base, split_at_wildcard(pattern)[0])))
            raise UsageError(
                f"{source} takes no pattern such as {pattern!r}: name {folder!r}, of which only what is read "
                "travels"
            )
    names = outermost({*named.paths, *named.bases})
    return replace(named, paths=(), patterns=(), readonly=names, same_path=True)


def configured_readonly() -> SharedPaths:
    """Return the paths of `RINGREDUCE_READONLY`, else those of `readonly` in `ringreduce.toml`."""
    return readonly_paths(*configured_names("readonly"))


def with_readonly(shared: SharedPaths, readonly: SharedPaths) -> SharedPaths:
    """Join the results of `shared_paths` and `readonly_paths`.

    Raises:
        UsageError: it is unclear which of the two a path is.
    """
    if readonly.is_empty:
        return shared
    if shared.is_empty:
        return readonly
    if shared.is_wide or shared.root != readonly.root:
        shared = shared.widened()
        readonly = readonly.widened()
    named = {*shared.inner, *shared.paths, *shared.bases}
    holes = outermost({name for name in named if readonly.is_readonly(name)})
    joined = replace(shared, readonly=readonly.readonly, holes=holes, same_path=True)
    _refuse_overlaps(joined, readonly)
    aliases = dict(shared.aliases + readonly.aliases)
    joined = replace(joined, aliases=())
    needed = outermost({alias for alias in aliases if not joined.holds(alias)})
    return replace(joined, aliases=tuple((alias, aliases[alias]) for alias in needed))


def both_paths(share: object, readonly: object, project: str) -> tuple[SharedPaths, SharedPaths]:
    """Check the two options of a project, each alone and together. Raises `UsageError`."""
    both = shared_paths(share, project=project), readonly_paths(readonly, project=project)
    with_readonly(*both)
    return both


def all_as_shared(shared: SharedPaths) -> SharedPaths:
    """Return what would travel if the read-only paths were shared, so with the same files left out."""
    private = {name for name in shared.readonly if shared.holds_private_files(name)}
    patterns = {*shared.patterns, *(join_pattern(name, os.curdir) for name in private)}
    paths = outermost({*shared.paths, *shared.readonly} - private)
    return replace(shared, paths=paths, patterns=tuple(sorted(patterns)), readonly=(), holes=())


def how_to_read(paths: Iterable[str]) -> str:
    """Return the remedy for paths that peers lack, and that tasks only read."""
    names = tuple(paths)
    options = " ".join(f"--readonly {quoted(name)}" for name in names)
    return f"add {options}, or {', '.join(map(repr, names))} to readonly=[…]"


def _refuse_overlaps(joined: SharedPaths, readonly: SharedPaths) -> None:
    for name in (*readonly.readonly, *readonly.inner):
        for hole in joined.holes:
            if name == hole:
                raise UsageError(f"{joined.shown(name)} is read-only and is shared: choose one")
            if is_below(name, hole):
                raise UsageError(
                    f"{joined.shown(name)} is read-only and is in the shared {joined.shown(hole)}, "
                    "which is in a read-only folder: choose one"
                )
    for base, pattern in map(split_pattern, joined.patterns):
        start = os.path.join(base, "" if pattern == os.curdir else split_at_wildcard(pattern)[0])
        start = os.path.normpath(start)
        if joined.is_readonly(start):
            folder = next(name for name in joined.readonly if is_below(start, name))
            raise UsageError(
                f"share cannot take the pattern {pattern!r} in {joined.shown(folder)}, which is read-only: "
                "name a folder for what tasks write"
            )
