"""What a client knows of its folder on each peer, and its side of `p2p.messages.shares`.

A `FolderSnapshot` is taken before this machine's files are read. So the generation that follows holds every
harvest that the snapshot counts, and a peer can tell which entries are older than its own files. A folder
that opens after the snapshot waits for the next one.
"""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

from mapreduce.reports.report.waits import Wait
from mapreduce.system.plain_text import some_of
from mapreduce.system.sharing.paths import SharedPaths, relative_to
from p2p.extensions.shares.client.arrivals import Destination
from p2p.extensions.shares.client.harvests import Harvests
from p2p.extensions.shares.client.manifest import PeersBlob
from p2p.messages import shares as q
from p2p.messages.readonly import FromMount, ReadonlyPath
from p2p.messages.stock import digests_of, equal_buckets, unconfirmed

ANSWER_S = 2.0  # a peer that stays silent for longer does not hold up the others
POLL_S = 0.1


@dataclass(slots=True)
class _Folder:
    peer: str
    harvests: Harvests
    stored_harvest: int = 0
    needs_generation: bool = True
    has_manifest: bool = False
    stock: q.Stock | None = None
    owes_room: bool = False
    free_bytes: int = 0
    written: set[str] = field(default_factory=set)  # since the last snapshot
    left_open: tuple[bytes, ...] = ()
    owed_blobs: set[str] = field(default_factory=set)
    owed_looks: int = 0
    is_displaced: bool = False


@dataclass(frozen=True, slots=True)
class FolderSnapshot:
    """Each site's last stored harvest, and what has happened since the previous snapshot."""

    harvests: dict[int, int]
    origins: dict[str, int]  # the site that has changed each path
    written_by_peer: dict[str, set[str]]
    lost_blobs: set[str]
    is_awaited: bool  # a folder needs a generation even if nothing has changed


class Folders:
    """The `ShareListener` of one share. Other threads may call the remaining methods.

    Args:
        on_need: It is called when a folder is lost, or cannot work before it gets a generation.

    Attributes:
        has_finished_work: If false, files that are still open when a folder ends are no loss.
    """

    def __init__(
        self,
        share: str,
        destination: Destination,
        send: Callable[[int, q.ToFolder], None],
        on_need: Callable[[], None],
    ) -> None:
        self.has_finished_work = True
        self._share = share
        self._destination = destination
        self._send = send
        self._on_need = on_need
        self._folders: dict[int, _Folder] = {}
        self._lost_blobs: set[str] = set()
        self._made_blobs: set[str] = set()
        self._orphans: set[str] = set()  # written by folders that are gone
        self._is_in_outage = False
        self._copying = Wait("peers copy the shared files")  # until the first is ready for work
        self._changed = threading.Condition()

    def open(self, site: int, node: str) -> None:
        """Have a peer make the folder."""
        peer = f"peer {node}"
        self._send(site, _opening(self._share, self._destination.shared))
        with self._changed:
            self._folders[site] = _Folder(peer, Harvests(site, peer, self._destination))
            self._changed.notify_all()
        self._on_need()

    def receive(self, site: int, message: q.FromFolder) -> None:
        """Take a peer's message."""
        folder = self._folders[site]
        match message:
            case q.Room():
                with self._changed:
                    folder.owes_room = False
                    folder.free_bytes = message.free_bytes
                    self._changed.notify_all()
            case q.Stock():
                with self._changed:
                    folder.stock = message
                    self._changed.notify_all()
            case q.Updated():
                self._copying.end()  # work waits for it on the peer
            case q.UpdateFailed():
                self._copying.end()
                self._take_failed_update(folder, message)
            case q.WriterLost():
                self._destination.ledger.attempts.lost_writers.add(message.writer)
            case q.FilesLeftOpen():
                folder.left_open = message.paths
            case q.Harvested():
                self._commit(site, folder, message.number)
            case q.BlobMade():
                with self._changed:
                    folder.owed_blobs.discard(message.blob)
                    if message.is_stored:
                        self._made_blobs.add(message.blob)
                    self._changed.notify_all()
            case q.Looked():
                with self._changed:
                    folder.owed_looks -= 1
                    folder.is_displaced = message.is_displaced
                    self._changed.notify_all()
            case _:
                assert not isinstance(message, FromMount), "`Readers` has taken it"
                folder.harvests.take(message)

    def lose(self, site: int) -> None:
        """Forget a folder."""
        with self._changed:
            folder = self._folders.pop(site)
            self._orphans |= folder.written
            if not self._folders:
                self._copying.end()
            self._changed.notify_all()
        folder.harvests.discard()
        self._on_need()
        self._destination.ledger.attempts.lost_sites.add(site)
        if folder.left_open and self.has_finished_work:
            names = some_of([self._destination.shared.shown(os.fsdecode(one)) for one in folder.left_open], 5)
            self._destination.failures.add(
                f"what finished work wrote to {names} is lost: it was still open when the folder on "
                f"{folder.peer} ended; close each file in the function that writes it"
            )

    def note_outage(self, has_begun: bool, /) -> None:
        """See `ShareListener.note_outage`."""
        self._is_in_outage = has_begun

    def break_down(self, error: Exception) -> None:
        """Report an unexpected error at once, since work may now wait for ever."""
        text = f"shared files are no longer copied back: {error!r}"
        self._destination.failures.add(text)
        self._destination.warn("broken", text)

    @property
    def need_generation(self) -> bool:
        """Whether a folder cannot work before it gets a generation."""
        with self._changed:
            return bool(self._lost_blobs) or any(folder.needs_generation for folder in self._folders.values())

    def have_open_files(self) -> bool:
        """Return whether a worker holds a file that has yet to be copied back."""
        with self._changed:
            return any(folder.left_open for folder in self._folders.values())

    def are_quiet(self) -> bool:
        """Return whether a `snapshot` would have no news."""
        with self._changed:
            has_news = any(folder.written or folder.needs_generation for folder in self._folders.values())
            return not (has_news or self._lost_blobs or self._orphans)

    def wait_for(self, count: int) -> None:
        """Wait briefly until so many folders are open."""
        with self._changed:
            self._changed.wait_for(lambda: len(self._folders) >= count, ANSWER_S)

    def ask_room(self) -> dict[str, int]:
        """Return the free bytes of the peers that answer soon."""
        with self._changed:
            asked = [site for site, folder in self._folders.items() if not folder.owes_room]
            for site in asked:
                self._folders[site].owes_room = True
                self._send(site, q.AskRoom())

            def remaining() -> list[_Folder]:
                return [self._folders[site] for site in asked if site in self._folders]

            self._changed.wait_for(lambda: not any(folder.owes_room for folder in remaining()), ANSWER_S)
            return {folder.peer: folder.free_bytes for folder in remaining() if not folder.owes_room}

    def have_made(self, blobs: Iterable[PeersBlob], is_stopped: Callable[[], bool]) -> set[str]:
        """Ask peers to put their own files on the ring, and return the blobs that they have stored."""
        with self._changed:
            self._made_blobs = set()
            for blob in blobs:
                if blob.site in self._folders:
                    self._folders[blob.site].owed_blobs.add(str(blob.blob.path))
                    self._send(blob.site, q.MakeBlob(blob.entries))
            self._wait_while(lambda folder: bool(folder.owed_blobs), is_stopped)
            return set(self._made_blobs)

    def collect(self, is_stopped: Callable[[], bool], *, kills_workers: bool = False) -> None:
        """Wait until every folder has looked once more, and its harvest is stored.

        An outage ends the wait: all results have arrived, and the peers may be gone for good.
        """
        with self._changed:
            for site, folder in self._folders.items():
                folder.owed_looks += 1
                self._send(site, q.AskLook(rests=kills_workers))
            self._wait_while(lambda folder: folder.owed_looks > 0, lambda: is_stopped() or self._is_in_outage)
            if self._is_in_outage and any(folder.owed_looks for folder in self._folders.values()):
                self._destination.warn(
                    "outage", "no peer answers, so what workers wrote at their exit is lost"
                )

    def put_to_rest(self) -> bool:
        """Have the workers killed and their last files stored. Return whether all folders can serve again."""
        with self._changed:
            asked = dict(self._folders)
            for site, folder in asked.items():
                folder.owed_looks += 1
                self._send(site, q.AskLook(rests=True))
            folders = self._folders.values()
            self._changed.wait_for(lambda: not any(folder.owed_looks for folder in folders), ANSWER_S)
            is_any_unfit = any(one.owed_looks or one.left_open or one.is_displaced for one in folders)
            return bool(asked) and asked.keys() == self._folders.keys() and not is_any_unfit

    def resume(self) -> None:
        """End a rest, after the destination was renewed. The next generation tells the peers."""
        with self._changed:
            for site, folder in self._folders.items():
                folder.harvests = Harvests(site, folder.peer, self._destination)
                folder.needs_generation = True

    def snapshot(self) -> FolderSnapshot:
        """Begin a generation."""
        with self._changed:
            snapshot = FolderSnapshot(
                harvests={site: folder.stored_harvest for site, folder in self._folders.items()},
                origins=dict.fromkeys(self._orphans, 0)
                | {path: site for site, folder in self._folders.items() for path in folder.written},
                written_by_peer={folder.peer: folder.written for folder in self._folders.values()},
                lost_blobs=self._lost_blobs,
                is_awaited=self.need_generation,
            )
            self._lost_blobs = set()
            self._orphans = set()
            for folder in self._folders.values():
                folder.written = set()
        return snapshot

    def confirm_stocks(
        self, snapshot: FolderSnapshot, delta: Mapping[str, q.Entry], earlier: Mapping[str, q.Entry]
    ) -> dict[int, bytes]:
        """Return the buckets that each folder of a snapshot has cached, and so needs no entries for.

        A folder whose stock is late gets all entries. It still copies only the files that it lacks.
        """
        with self._changed:

            def new_folders() -> dict[int, _Folder]:
                sites = snapshot.harvests.keys() & self._folders.keys()
                return {site: self._folders[site] for site in sites if not self._folders[site].has_manifest}

            # One that owes its room has been waited for already.
            self._changed.wait_for(
                lambda: all(one.stock is not None or one.owes_room for one in new_folders().values()),
                ANSWER_S,
            )
            stocks = {site: one.stock.digests for site, one in new_folders().items() if one.stock is not None}
        ours = digests_of({**earlier, **delta}.values()) if any(stocks.values()) else ()
        return {site: equal_buckets(ours, stocks.get(site, ())) for site in snapshot.harvests}

    def publish(
        self,
        number: int,
        snapshot: FolderSnapshot,
        delta: Mapping[str, q.Entry],
        earlier: Mapping[str, q.Entry],
        confirmed: Mapping[int, bytes],
    ) -> None:
        """Send a generation to the folders of its snapshot. A new one gets the `earlier` entries too."""
        with self._changed:
            for site, folder in self._folders.items():
                if site not in snapshot.harvests:
                    continue
                self._copying.begin()
                needed = delta if folder.has_manifest else {**earlier, **delta}
                entries = tuple(unconfirmed(needed.values(), confirmed[site]))
                for start in range(0, len(entries), q.MAX_ENTRIES):
                    self._send(site, q.Entries(entries[start : start + q.MAX_ENTRIES]))
                self._send(site, q.Generation(number, snapshot.harvests[site], confirmed=confirmed[site]))
                folder.has_manifest = True
                folder.needs_generation = False

    def refuse(self, number: int, problem: str) -> None:
        """Have the peers decline the work that waits for a generation which cannot be sent."""
        with self._changed:
            for site, folder in self._folders.items():
                self._send(site, q.Generation(number, folder.stored_harvest, problem))

    def _wait_while(self, is_owing: Callable[[_Folder], bool], is_stopped: Callable[[], bool]) -> None:
        """A silent peer's folder is lost after a while, and then owes nothing."""
        while not is_stopped():
            if self._changed.wait_for(lambda: not any(map(is_owing, self._folders.values())), POLL_S):
                return

    def _commit(self, site: int, folder: _Folder, number: int) -> None:
        written = folder.harvests.commit()
        deletions = folder.harvests.storing.deletions
        with self._changed:
            folder.written |= written
            folder.stored_harvest = number
        self._send(site, q.HarvestStored(number))
        if deletions.has_deleted_sent_file:  # a call on another peer may be waiting for a lock file to go
            deletions.has_deleted_sent_file = False
            with self._changed:
                folder.needs_generation = True
            self._on_need()

    def _take_failed_update(self, folder: _Folder, failure: q.UpdateFailed) -> None:
        with self._changed:
            folder.needs_generation = True
            self._lost_blobs.update(failure.lost_blobs)
        if failure.lost_blobs:
            self._on_need()
        else:
            self._destination.warn("update", f"{folder.peer} cannot hold the shared paths: {failure.reason}")


def _opening(share: str, shared: SharedPaths) -> q.OpenFolder:
    roots = [shared.project]
    if below_home := relative_to(shared.project, os.path.expanduser("~")):
        roots.append(f"~/{below_home}")
    status = os.stat(shared.project)
    outside = [shared.location(place) for place in shared.places if place != shared.project_name]
    return q.OpenFolder(
        share,
        tuple(map(os.fsencode, shared.paths)),
        tuple(map(os.fsencode, roots)),
        socket.gethostname(),
        status.st_ino,
        status.st_ctime_ns,
        tuple(map(os.fsencode, shared.patterns)),
        shared.same_path,
        os.fsencode(shared.project_name),
        tuple((os.fsencode(alias), os.fsencode(target)) for alias, target in shared.aliases),
        os.fsencode(shared.home),
        tuple(map(_landmark, sorted(set(map(_nearest_folder, outside))))),
        tuple(
            ReadonlyPath(os.fsencode(name), os.path.isdir(shared.location(name))) for name in shared.readonly
        ),
        tuple(map(os.fsencode, shared.holes)),
    )


def _nearest_folder(location: str) -> str:
    while not os.path.isdir(location):
        location = os.path.dirname(location)
    return location


def _landmark(folder: str) -> q.Landmark:
    status = os.stat(folder)
    return q.Landmark(os.fsencode(folder), status.st_ino, status.st_ctime_ns)
