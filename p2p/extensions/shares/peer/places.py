"""Prepares a working folder and its host, so that workers find each place at the client's path.

With `same_path`, each place takes the first way that is open:

==============================  ==========================================================================
if the host                     text that names the place
==============================  ==========================================================================
allows mounts                   leads into the folder, by the worker's own mount (`same_path`)
has the client's own files      leads to those
has nothing at that path        leads into the folder, by a link (`p2p.extensions.shares.peer.host_links`)
has something else, or forbids  is refused (`WorkingFolder.check_arguments`)
==============================  ==========================================================================

A wide share's link is at the topmost free folder, so that other programs mostly see the place as a real
folder. A worker in a linked project takes `../data` for the client's absolute path. So the project gets no
link unless all other places work too.

This module makes folders and links.
"""

from __future__ import annotations

import os
import socket
import sys
import threading
from collections.abc import Iterable
from pathlib import PurePosixPath

from mapreduce.system.sharing.host_note import HostNote
from mapreduce.system.sharing.paths import SharedPaths, is_below, relative_to
from mapreduce.system.sharing.worker_files import leads_into_share, mark_folder
from p2p.extensions.shares.peer.host_advice import mount_obstacle, remedy_for
from p2p.extensions.shares.peer.host_links import HostLinks, topmost_missing
from p2p.messages.shares import Landmark, OpenFolder


class Places:
    """The places of one working folder, and their links on the host. `release` may come from any thread.

    Attributes:
        has_links: They take paths of the host from other shares.
        is_displaced: Another share's link has taken the path of a place.
    """

    def __init__(self, folder: str, shared: SharedPaths, request: OpenFolder) -> None:
        self._folder = folder
        self._shared = shared
        self._is_clients_host = request.host == socket.gethostname()
        project = Landmark(os.fsencode(shared.project), request.root_inode, request.root_changed_ns)
        self._landmarks = {os.fsdecode(one.path): one for one in (*request.landmarks, project)}
        self._links = HostLinks(folder)
        self._lock = threading.Lock()
        self._is_released = False
        self.has_links = self.is_displaced = False

    def prepare(self) -> HostNote:
        """Make the project's folder and the aliases in the empty working folder, and the host's links."""
        shared = self._shared
        note = HostNote(
            obstacle=mount_obstacle() if shared.same_path else "",
            originals=tuple(filter(self._has_original, shared.places)),
            aliases=self._home_aliases() if shared.same_path else (),
        )
        for alias, target in (*shared.aliases, *note.aliases):
            self._make_folder(os.path.dirname(alias))
            text = os.path.relpath(os.sep + target, os.sep + os.path.dirname(alias))
            os.symlink(text, os.path.join(self._folder, alias))
        self._make_folder(shared.project_name)
        with self._lock:
            if self._is_released:
                return note
            if note.obstacle:
                note = self._with_links(note)
            elif shared.same_path and not shared.is_wide:
                self._links.provide_folder(shared.root)
        note.write(self._folder)
        return note

    def replaced(self) -> list[str]:
        """Return the names whose links a program has removed or replaced, taking them for the real thing."""
        with self._lock:
            targets = self._links.repair()
        return [os.path.relpath(target, os.path.realpath(self._folder)) for target in targets]

    def release(self) -> None:
        """Free the host's paths for the next share."""
        with self._lock:
            self._is_released = True
            self._links.close()

    def is_clients(self, location: str, landmark: str) -> bool:
        """Whether the host has at a location the very folder that the client has at a landmark."""
        known = self._landmarks[landmark]
        try:
            status = os.stat(location)
        except OSError:
            return False
        has_same_time = status.st_ctime_ns == known.changed_ns
        return status.st_ino == known.inode and (self._is_clients_host or has_same_time)

    def _is_on_clients_disk(self, place: str) -> bool:
        path = PurePosixPath(self._shared.location(place))
        nearest = next((one for one in map(str, (path, *path.parents)) if one in self._landmarks), None)
        return nearest is not None and self.is_clients(nearest, nearest)

    def _has_original(self, place: str) -> bool:
        """Two machines that were made from one image have equal folders too, but lack the place."""
        is_certain = self._is_clients_host or os.path.exists(self._shared.location(place))
        return is_certain and self._is_on_clients_disk(place)

    def _make_folder(self, name: str) -> None:
        if name:
            mark_folder(self._folder, name)
            os.makedirs(os.path.join(self._folder, name), exist_ok=True)

    def _home_aliases(self) -> tuple[tuple[str, str], ...]:
        """Return links from this user's home to the places that are in the client's."""
        shared = self._shared
        home = os.path.realpath(os.path.expanduser("~")).lstrip(os.sep)
        taken = [
            *shared.places,
            *(os.path.realpath(one).lstrip(os.sep) for one in (self._folder, sys.prefix)),
        ]
        aliases = []
        for place in shared.places:
            rest = relative_to(place, shared.home)
            if shared.home and rest and place != shared.project_name:
                alias = os.path.join(home, rest)
                if not shared.holds(alias) and not any(is_below(name, alias) for name in taken):
                    aliases.append((alias, place))
        return tuple(aliases)

    def _with_links(self, note: HostNote) -> HostNote:
        shared = self._shared
        wanted = [place for place in shared.places if place not in note.originals]
        self.is_displaced = any(leads_into_share(shared.location(place)) for place in wanted)
        free = {place: self._link_for(place) for place in wanted if not self._is_on_clients_disk(place)}
        names = {name for name in free.values() if name is not None}
        of_project = {name for name in names if is_below(shared.project_name, name)}
        links = self._linked(names - of_project)
        if all(free.get(place) in (*links, *of_project) for place in wanted):
            links += self._linked(of_project)
        remedy = remedy_for(shared.location(place) for place in wanted if free.get(place) not in links)
        of_home = {self._link_for(alias) for alias, _ in note.aliases}
        links += self._linked(name for name in of_home if name is not None)
        self.has_links = bool(links)
        return note._replace(links=links, remedy=remedy)

    def _link_for(self, place: str) -> str | None:
        """Return the name at which a link would serve a place; None if the host has something there."""
        location = self._shared.location(place)
        top = topmost_missing(location)
        if top is None or leads_into_share(location):
            return None
        return top.lstrip(os.sep) if self._shared.is_wide else place

    def _linked(self, names: Iterable[str]) -> tuple[str, ...]:
        folder = PurePosixPath(os.path.realpath(self._folder))
        real = {name: os.path.realpath(self._shared.location(name)) for name in sorted(names)}
        return tuple(name for name in real if self._links.add(real[name], str(folder / name)))
