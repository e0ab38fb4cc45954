"""Repeats a peer's move with this machine's own file, so that nothing is downloaded or kept in the trash.

Theory
------
The new name is staged as a hard link to the old one, and is then judged and stored as any arriving file. The
old name's change is judged by itself. So the file has one of its names whenever the process dies. Only once
the new name is stored does the old one go without an entry in the trash.

The content is copied instead if the old name will stay, if the disk has no hard links, or if it is found
elsewhere: behind a link, at the new name, or in the trash. A retry may meet the last two.

If it is nowhere, the action fails. Then this machine has changed the old name since the peer got it, and the
peer's change of that name is a conflict too.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterable, Iterator

from p2p.client.user_files.named_paths import AnchoredPath, NamedPaths
from p2p.client.user_files.writing import StagedFile, look_at
from p2p.extensions.shares.client.arrivals import Arrival, Destination, location_for


class ArrivedMoves:
    """The moved files among the arrivals of one harvest."""

    def __init__(self, destination: Destination, named: NamedPaths, arrivals: Iterable[Arrival]) -> None:
        self._destination = destination
        self._named = named
        self._leaving = {(one.path, one.origin.base) for one in arrivals if self._takes_name_away(one)}
        self._stored: dict[tuple[str, str], AnchoredPath] = {}  # new locations, by the old path and the state

    def stage(self, arrival: Arrival) -> None:
        """Give a moved file its content. Raises `OSError`."""
        arrival.staged = staged = StagedFile(location_for(self._named, arrival.path, arrival.origin))
        old = self._named.anchored_name(arrival.moved_from)
        for source in self._sources(arrival, old):
            if look_at(source, self._named).state != arrival.state:
                continue
            is_leaving = source == old and (arrival.moved_from, arrival.state) in self._leaving
            if is_leaving and staged.become_hard_link(source):
                return
            self._destination.trash.make_room(os.lstat(source).st_size, staged.target)
            staged.copy_from(source)
            if look_at(staged.location, self._named).state == arrival.state:
                if source != old and arrival.header is not None:
                    staged.set_attributes(arrival.mode, arrival.header.mtime_ns)
                return
            staged.discard()
        shown = self._named.shared.shown(arrival.moved_from)
        raise OSError(errno.ENOENT, f"it was moved from {shown}, which has changed on this machine")

    def note_stored(self, arrival: Arrival, location: AnchoredPath) -> None:
        """Note that an arrival has got its name."""
        if arrival.moved_from:
            self._stored[arrival.moved_from, arrival.state] = location

    def new_location_of(self, path: str, state: str) -> AnchoredPath | None:
        """Return where this harvest has stored the file that a path still has."""
        return self._stored.get((path, state))

    def _takes_name_away(self, arrival: Arrival) -> bool:
        is_ignored = self._destination.is_left_out(arrival.path) and not arrival.goes_along
        return not (is_ignored or arrival.state == arrival.origin.base)

    def _sources(self, arrival: Arrival, old: AnchoredPath) -> Iterator[AnchoredPath]:
        yield old
        folder, name = os.path.split(os.path.realpath(old))
        yield AnchoredPath(folder, (), name)
        yield self._named.anchored(arrival.path)
        if kept := self._destination.trash.find(old, arrival.state):
            yield kept.location
