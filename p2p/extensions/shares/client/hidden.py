"""Lets the hidden files of a folder follow it, when a peer has moved or removed it without having them.

They become arrivals of the same harvest, with the same authors. So they are stored in the same order, kept in
the trash and taken back as any other file. They still never travel.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator

from mapreduce.system.key_files import is_key_file
from mapreduce.system.sharing.patterns import up_to_hidden
from p2p.client.trash.stores import is_in_trash
from p2p.client.user_files.named_paths import NamedPaths
from p2p.client.user_files.writing import Occupant, StagedFile, is_temporary, look_at
from p2p.extensions.shares.client.arrivals import Arrival, Destination, location_for
from p2p.messages import shares as q


def going_along(ended: q.FolderEnded, destination: Destination, named: NamedPaths) -> Iterator[Arrival]:
    """Yield the changes that a folder's end means for its hidden content. Raises `OSError`."""
    folder = os.fsdecode(ended.path)
    new_folder = os.fsdecode(ended.moved_to)
    is_followed = named.covers(folder) and (not new_folder or named.covers(new_folder))
    if not is_followed or named.is_named_link(folder):
        return
    location = named.anchored(folder)
    if look_at(location, named).state != q.FOLDER:
        return
    is_in_hidden = folder in destination.adopted and bool(up_to_hidden(named.shared.shown(folder)))
    for name in sorted(os.listdir(location)):
        path = os.path.join(folder, name)
        is_hidden = name.startswith(".") or is_in_hidden or is_key_file(named.location(path))
        if not is_hidden or name == ".DS_Store" or not destination.is_left_out(path):
            continue
        new = os.path.join(new_folder, name)
        if new_folder and not destination.is_left_out(new):
            raise OSError(errno.EACCES, f"{name} would no longer be private; move the folder in the script")
        for old, found in _content(path, named):
            assert found.status is not None, "it exists"
            origin = q.Origin(found.state, ended.authors, uses_base=True, base_mode=found.status.mode & 0o777)
            yield Arrival(old, q.ABSENT, origin, goes_along=True)
            if new_folder:
                yield _moved(old, new_folder + old.removeprefix(folder), found, ended, named)


def _content(path: str, named: NamedPaths) -> Iterator[tuple[str, Occupant]]:
    """Yield a path and all below it. What must stay then keeps its folder from going, which is a failure."""
    location = named.anchored(path)
    if is_temporary(path) or is_in_trash(os.fspath(location)):
        return
    found = look_at(location, named)
    if found.status is not None and found.status.kind != "other":
        yield path, found
    for name in sorted(os.listdir(location)) if found.state == q.FOLDER else ():
        yield from _content(os.path.join(path, name), named)


def _moved(old: str, new: str, found: Occupant, ended: q.FolderEnded, named: NamedPaths) -> Arrival:
    status = found.status
    assert status is not None, "it exists"
    origin = q.Origin(q.ABSENT, ended.authors)
    arrival = Arrival(new, found.state, origin, status.mode & 0o777, goes_along=True)
    if status.kind == "file":
        arrival.moved_from = old
        arrival.header = q.FileBegan(os.fsencode(new), origin, status.size, arrival.mode, status.mtime_ns)
    elif status.kind == "link":
        arrival.staged = StagedFile(location_for(named, new, origin))
        arrival.staged.copy_from(named.anchored(old))
    return arrival
