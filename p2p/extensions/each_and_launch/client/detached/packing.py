"""Lists the files with which a detached script starts, and makes the job's side file of them.

What travels is decided by the `Manifest` of pools. The side file is a folder of links to those files, so the
ring caches their content as it does for any job.

Reads the shared folders, and makes links.
"""

from __future__ import annotations

import os
import stat
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace

from mapreduce.errors import InputError
from mapreduce.system.changes.contents import FileChanged
from mapreduce.system.exclusions import Exclusions
from mapreduce.system.optional_files import cache_directory, names_in
from mapreduce.system.plain_text import plain, some_of
from mapreduce.system.sharing.paths import SharedPaths, outermost, with_parents
from mapreduce.system.sharing.patterns import is_machines_own
from mapreduce.system.warning_lines import warn
from p2p.extensions.each_and_launch.client.detached.plan import Item, LeftBehind, Plan, content_name
from p2p.extensions.shares.client.manifest import ANCESTOR_MODE, Manifest
from p2p.messages.shares import EntryKind

_NEVER_MISSED = (".DS_Store", ".ringreduce", "__pycache__")


def seen_by_script(shared: SharedPaths, code_places: Iterable[str]) -> SharedPaths:
    """Return a share as a wide one, which also has places for the code that is elsewhere."""
    wide = shared if shared.is_wide else shared.widened()
    elsewhere = {place.lstrip(os.sep) for place in code_places if wide.name_of(place) is None}
    return replace(wide, paths=outermost({*wide.paths, *elsewhere}))


def items_of(shared: SharedPaths, seen: SharedPaths, code_files: Iterable[str]) -> dict[str, Item]:
    """Return the shared paths and the program's own files by their names, sorted.

    Raises:
        InputError: one cannot be read, or a link leads out of the shared paths.
    """
    try:
        items = {item.name: item for item in _shared_items(shared)}
        for name in (file.lstrip(os.sep) for file in code_files):
            is_behind_link = any(one in items and items[one].kind == "link" for one in with_parents(name))
            if name not in items and not is_behind_link:
                items[name] = _item_at(name)
        folders = {folder for name in items for folder in with_parents(os.path.dirname(name))}
        for name in folders.union(with_parents(seen.project_name)):
            if not seen.holds(name):
                items[name] = Item(name, "folder", ANCESTOR_MODE)
            elif name not in items:
                items[name] = _item_at(name)
    except OSError as error:
        raise InputError(f"cannot send {error.filename}: {error.strerror}") from None
    return dict(sorted(items.items()))


def _shared_items(shared: SharedPaths) -> Iterator[Item]:
    if shared.is_empty:
        return
    with closing(Manifest(shared, lambda kind, text: warn(text, kind=kind))) as manifest:
        manifest.notice()
        entries = manifest.look()
    first_names: dict[str, str] = {}  # by inode
    for path, entry in sorted(entries.items()):
        name = shared.location(path).lstrip(os.sep)
        if entry.kind is EntryKind.FILE:
            first = first_names.setdefault(entry.inode, name) if entry.inode else name
            yield Item(name, "file", entry.mode, entry.mtime_ns, target="" if first == name else first)
        elif entry.kind is EntryKind.FOLDER:
            yield _item_at(name)
        elif entry.link is not None:
            text = os.fsdecode(entry.link.target)
            target = shared.location(text) if entry.link.is_rooted else text
            yield Item(name, "link", target=target, state=entry.digest)


def _item_at(name: str) -> Item:
    status = os.stat(os.sep + name)
    is_folder = stat.S_ISDIR(status.st_mode)
    return Item(name, "folder" if is_folder else "file", status.st_mode & 0o777, status.st_mtime_ns)


def left_behind(items: dict[str, Item], seen: SharedPaths) -> dict[str, LeftBehind]:
    """Return the names that stay here, although their folders travel."""
    exclusions = Exclusions()
    found: dict[str, LeftBehind] = {}
    for folder in (name for name, item in items.items() if item.kind == "folder" and seen.holds(name)):
        for last in sorted(names_in(os.sep + folder)):
            name = os.path.join(folder, last)
            location = os.sep + name
            if name in items or last in _NEVER_MISSED or is_machines_own(location):
                continue
            if exclusions.covers(location):
                found[name] = "excluded"
            elif seen.without_alias(name) == name:
                found[name] = "folder" if os.path.isdir(location) else "file"
    return found


@contextmanager
def side_file(plan: Plan) -> Iterator[str]:
    """Provide a folder with the plan, and a link to each file that a life needs; raises `InputError`."""
    names = {item.name for item in plan.items if item.kind == "file" and not item.target}
    names |= {plan.script} - {""}
    if unreadable := sorted(os.sep + name for name in names if not os.access(os.sep + name, os.R_OK)):
        raise InputError(f"cannot read {plain(some_of(unreadable, 3))}: allow that, or add it to exclude")
    with tempfile.TemporaryDirectory(prefix="ringreduce-detach-", dir=_scratch_folder()) as folder:
        plan.write(folder)
        links = {content_name(name): os.sep + name for name in names}
        for link, target in links.items():
            os.symlink(target, os.path.join(folder, link))
        try:
            yield folder
        except FileChanged as error:
            raise FileChanged(links.get(os.path.basename(error.path), error.path)) from None


def _scratch_folder() -> str:
    """Return one that `exclude` does not hold back, as the pattern `tmp` does."""
    exclusions = Exclusions()
    for folder in (tempfile.gettempdir(), cache_directory()):
        if not exclusions.covers(os.path.join(folder, "ringreduce-detach")):
            os.makedirs(folder, mode=0o700, exist_ok=True)
            return folder
    raise InputError(f"the setting exclude matches {tempfile.gettempdir()}: let TMPDIR name another folder")
