"""Which options would give workers some paths that they lack.

A miss shows only the first few files, so the advice names the folder that holds their like. It never names a
folder as wide as the home folder, since all that is named travels. What is large, and was not written, is
advised as read-only: a write there would fail loudly, with the other advice.

==========================================  ==============================================================
a missed path that                          gets the advice to share
==========================================  ==============================================================
`tempfile` has named                        a folder for TMPDIR, since the next run has another name
lies in the project                         its top folder there, or the path up to its hidden name
is one of many files directly in it         the whole project, unless that holds the home folder
lies in a new top folder with a number      likewise, since the next row makes another
lies outside                                the folder that the user has named, or else the nearest
lies outside, with many in like branches    the top of those branches
==========================================  ==============================================================

A wrong guess only makes the advice less apt: nothing is shared until the user follows it.

Shell: looks at this machine's files, and at the program's arguments.
"""

from __future__ import annotations

import os
import re
import sys
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from mapreduce.system.difference_rule import is_of_this_run
from mapreduce.system.key_files import is_key_file
from mapreduce.system.next_command import Options
from mapreduce.system.sharing.outside import is_system_folder
from mapreduce.system.sharing.paths import how_to_share, is_below, relative_to
from mapreduce.system.sharing.patterns import is_usual_name, up_to_hidden
from mapreduce.system.sharing.readonly_paths import how_to_read

MAX_PLACES = 20
MANY_BRANCHES = 3
MANY_FILES = 3
LARGE_BYTES = 256 << 20
MANY_NAMES = 10_000
TEMPORARY_FOLDER = "tmp"  # in the project
_OF_MANY = ("/media", "/mnt", "/srv")  # `share` takes these, but they hold unrelated things
_RANDOM_NAME = re.compile(r"[a-z0-9_]{8}")  # as `tempfile` makes them

# The absolute paths of the folders that the user's own code has listed or made, under the stand-in.
script_folders: set[str] = set()


def temporary_folders() -> set[str]:
    """Return the folders in which programs make their temporary files."""
    return {"/dev/shm", "/tmp", "/var/tmp", os.path.abspath(os.environ.get("TMPDIR") or "/tmp")}


def is_temporary(path: str, project: str) -> bool:
    """Whether `tempfile` seems to have named a path or its folder, so that the next run has another."""
    for folder in temporary_folders():
        name = (relative_to(path, folder) or "").partition(os.sep)[0]
        if not _RANDOM_NAME.search(name):
            continue
        top = os.path.join(folder, name)
        if any(is_below(given, top) for given in (project, *_argument_paths(project))):
            continue  # the user has chosen it, so the next run has it too
        if name.startswith("tmp"):  # the default prefix
            return True
        # An ordinary word looks random too. But its folder would be older than this run, and still be there.
        return not os.path.exists(top) or is_of_this_run(os.path.getctime(top))
    return False


def options_for(paths: Iterable[str], project: str, *, has_more: bool = False) -> Options:
    """Return the options for some paths, which are absolute or relative to the project.

    Args:
        has_more: The paths are probably only the first of their kind.
    """
    for_temporary_files = Options()
    inside: list[str] = []
    outside: dict[str, bool] = {}  # whether the program has spelt it as a relative path
    for given in paths:
        path = os.path.normpath(os.path.join(project, given))
        relative = relative_to(path, project)
        if is_temporary(path, project):
            for_temporary_files = _for_temporary_files(project)
        elif relative is not None:
            inside.append(relative)
        elif not is_too_wide(path, project):
            outside[_folder_to_share(path, project)] = not os.path.isabs(given)
    places = _places_inside(inside, project, has_more=has_more) | _places_outside(outside, project)
    return Options(share=tuple(sorted(places)[:MAX_PLACES])).joined(for_temporary_files)


def _places_inside(paths: Iterable[str], project: str, *, has_more: bool) -> set[str]:
    """Return what to share for paths in the project. Both are relative to it."""
    tops: set[str] = set()
    loose: set[str] = set()  # files directly in the project
    for path in paths:
        if is_key_file(os.path.join(project, path)) and not up_to_hidden(path):
            tops.add(path)  # its neighbours may be keys
            continue
        top = up_to_hidden(path) or path.partition(os.sep)[0] or os.curdir
        tops.add(top)
        if top == path and is_usual_name(path) and not os.path.isdir(os.path.join(project, path)):
            loose.add(path)
    numbered = {top for top in tops - loose if is_usual_name(top) and re.search(r"\d", top)}
    series = {top for top in numbered if not os.path.lexists(os.path.join(project, top))}
    are_many = bool(series) or len(loose) >= (1 if has_more else MANY_FILES)
    if are_many and not is_below(os.path.expanduser("~"), project):
        return (tops - loose - series) | {os.curdir}
    return tops


def _places_outside(is_relative: Mapping[str, bool], project: str) -> set[str]:
    """Return what to share for these absolute paths, spelt as the program has spelt them."""
    places = set()
    for place in _outermost(is_relative, project):
        are_all_relative = all(is_relative[path] for path in is_relative if is_below(path, place))
        places.add(os.path.relpath(place, project) if are_all_relative else place)
    return places


def with_large_as_readonly(options: Options, written: Collection[str], project: str) -> Options:
    """Change the result of `options_for`, given those of its paths that tasks have written."""
    outputs = [os.path.normpath(os.path.join(project, path)) for path in written]
    readonly = []
    for path in options.share:
        location = os.path.normpath(os.path.join(project, path))
        is_output = path == options.temporary_folder or any(is_below(one, location) for one in outputs)
        if not is_output and location != project and _is_large(location):
            readonly.append(path)
    share = tuple(path for path in options.share if path not in readonly)
    return options._replace(share=share, readonly=tuple(readonly))


def _is_large(location: str) -> bool:
    """It looks at `MANY_NAMES` at most."""
    size_bytes = os.path.getsize(location) if os.path.isfile(location) else 0
    count = 0
    folders = [location]
    while folders and size_bytes < LARGE_BYTES:
        with suppress(OSError), os.scandir(folders.pop()) as entries:
            for entry in entries:
                count += 1
                if count >= MANY_NAMES:
                    return True
                if entry.is_dir(follow_symlinks=False):
                    folders.append(entry.path)
                else:
                    size_bytes += entry.stat(follow_symlinks=False).st_size
    return size_bytes >= LARGE_BYTES


def advice_for(options: Options) -> str:
    """Say in words what `options_for` has returned."""
    if not options:
        return "put that on the peers, or share only the files in it that tasks need"
    remedies = [how_to_share(options.share)] if options.share else []
    if options.readonly:
        remedies.append(f"for large data that tasks only read, {how_to_read(options.readonly)}")
    advice = "; ".join(remedies)
    if "TMPDIR" in options.env:
        for_temporary_files = (
            "let TMPDIR name a shared folder, and send it with --env TMPDIR or env=['TMPDIR']"
        )
        return f"{advice}; {for_temporary_files}" if advice else for_temporary_files
    return advice


def _for_temporary_files(project: str) -> Options:
    present = relative_to(os.path.abspath(os.environ.get("TMPDIR") or "/tmp"), project)
    folder = present or TEMPORARY_FOLDER
    return Options(share=(folder,), env=("TMPDIR",), temporary_folder=folder)


def _folder_to_share(path: str, project: str) -> str:
    """Return the folder that the user has named as an argument or in the script, or else the nearest."""
    named = [given for given in _argument_paths(project) if is_below(path, given) and os.path.isdir(given)]
    is_private = "/." in path or is_key_file(path)  # its neighbours may be keys
    if not is_private:
        named += (folder for folder in script_folders.copy() if is_below(path, folder))
    stands_alone = is_private or os.path.isdir(path) or _is_output_beside_input(path, project)
    nearest = path if stands_alone else os.path.dirname(path)
    fitting = (folder for folder in (*sorted(named), nearest) if not is_too_wide(folder, project))
    return next(fitting, path)


def _is_output_beside_input(path: str, project: str) -> bool:
    """Whether an argument names a new path, whose folder also holds a folder that another one names."""
    arguments = _argument_paths(project)
    if path not in arguments or os.path.lexists(path):
        return False
    folder = os.path.dirname(path)
    return any(given != folder and is_below(given, folder) and os.path.isdir(given) for given in arguments)


def _outermost(places: Iterable[str], project: str) -> list[str]:
    """Replace the folders of one depth in many branches of a tree with its top. Drop those in others."""
    places = set(places)
    branches: defaultdict[tuple[str, int], set[Path]] = defaultdict(set)  # by their top and that depth
    for place in (Path(one) for one in places if "/." not in one):
        for branch, top in pairwise([place, *place.parents]):
            branches[str(top), len(place.parts)].add(branch)
    tops = (top for (top, _), below in branches.items() if len(below) >= MANY_BRANCHES)
    places.update(top for top in tops if not is_too_wide(top, project))
    return [place for place in places if not any(relative_to(place, other) for other in places)]


def is_too_wide(folder: str, project: str) -> bool:
    """Whether a folder holds so much besides a program's files that no advice names it."""
    holds_much = any(is_below(other, folder) for other in (project, os.path.expanduser("~")))
    return holds_much or folder in (*_OF_MANY, *temporary_folders()) or is_system_folder(folder)


def _argument_paths(project: str) -> list[str]:
    words = (str(word).rpartition("=")[2] for word in sys.argv[1:100])
    return [os.path.normpath(os.path.join(project, word)) for word in words if word]
