"""What the peers' folders should hold, and how this machine's files differ from that.

A path stays *dirty* until its entry is published, so a failed or interrupted upload forgets no change.

A round comes before every `submit`, so its cost follows the changes. A file that stays open for writing is
read again while the pool is busy only if its status has moved, or this process has it mapped.

The first round meets every file. For a plain one (see "plain files"), the watcher's `stat` is the only one:
it gives the entry, and finds the remembered digest. A change after that `stat` belongs to the next round.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Collection, Container, Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace

from mapreduce.errors import InputError
from mapreduce.reports.report.waits import Wait
from mapreduce.system.changes.contents import FileChanged
from mapreduce.system.changes.digest_cache import known_contents
from mapreduce.system.changes.stamps import is_recent
from mapreduce.system.collector import no_collections
from mapreduce.system.databases import is_database, pending_log, refuse_without_log
from mapreduce.system.exclusions import Exclusions, warn_of_excluded
from mapreduce.system.key_files import holds_private_key, is_key_file
from mapreduce.system.mount_table import mount_of
from mapreduce.system.next_command import Options, advising
from mapreduce.system.optional_files import read_in
from mapreduce.system.plain_text import some_of
from mapreduce.system.sharing.outside import is_system_folder
from mapreduce.system.sharing.paths import SharedPaths, how_to_share, relative_to, split_pattern, with_parents
from mapreduce.system.sharing.patterns import (
    is_machines_own,
    is_usual_name,
    matches,
    may_be_data,
    up_to_hidden,
)
from mapreduce.system.sharing.watcher import Changes, PathStatus, Watcher
from mapreduce.system.whole_files import discard
from p2p.client.blobs.planning import Blob, plan_blobs
from p2p.client.trash.stores import is_in_trash
from p2p.client.user_files.disks import MountWatch
from p2p.client.user_files.named_paths import NamedPaths
from p2p.client.user_files.writing import is_leftover, is_temporary
from p2p.extensions.shares.client.arrivals import travels_as_marker
from p2p.messages.shares import Entry, EntryKind

# A small round travels in its entries, which saves the connections and round trips of an upload.
MAX_INLINE_BYTES = 16 << 10
MAX_HELD_INLINE_BYTES = 8 << 20  # entries are kept for peers that join
_LOOKING = "looking at the shared files"
ANCESTOR_MODE = 0o755  # workers must be able to write there, whoever owns it here


@dataclass(frozen=True, slots=True)
class PeersBlob:
    """A blob whose files have all come from the folder of the channel `site`."""

    site: int
    blob: Blob
    entries: tuple[Entry, ...]


@dataclass(frozen=True, slots=True)
class Delta:
    """The entries of the next generation by their paths, and the blobs that they name."""

    entries: dict[str, Entry]
    blobs: list[Blob]
    peers_blobs: list[PeersBlob]
    examined: Collection[str]


class Manifest:
    """The paths that were published to the peers, and those that have changed since.

    For one thread at a time. A round is `notice`, `look`, `plan`, and after the upload `apply`.

    Args:
        is_from_peer: It says of a path and a state whether a peer has made it.
        adopted: See `Destination`.
        on_mount: It is called when a disk of the shared paths has come or gone.
        on_file: It is told each published entry, with its path and inode; see `SentFiles.note`.

    Attributes:
        entries: These are all paths of the latest generation.
    """

    def __init__(
        self,
        shared: SharedPaths,
        warn: Callable[[str, str], None],
        is_from_peer: Callable[[str, str], bool] = lambda _path, _state: False,
        adopted: Container[str] = (),
        on_mount: Callable[[], None] = lambda: None,
        on_file: Callable[[str, Entry, int], None] = lambda _path, _entry, _inode: None,
    ) -> None:
        self.entries: dict[str, Entry] = {}
        self._shared = shared
        self._inside = os.path.join(shared.root, "")
        self._real_root = os.path.realpath(shared.root)
        self._warn = warn
        self._is_from_peer = is_from_peer
        self._parents = _parents_of(shared)
        self._exclusions = Exclusions(shared.project)
        self._lone_databases = [  # their logs are not shared
            shared.location(name)
            for name in (*shared.paths, *shared.readonly)
            if is_database(shared.location(name))
            and (not shared.covers(f"{name}-wal") or self._exclusions.covers(shared.location(f"{name}-wal")))
        ]
        self._gaps: set[str] = set()  # left out of folders that are shared, and not yet announced
        self._named: NamedPaths | None = None  # for one round
        self._plain_files: PlainFiles | None = None  # likewise
        self._plain: dict[str, PathStatus] = {}  # those that `notice` has just found changed
        self._looking = Wait(_LOOKING)
        self._adopted = adopted
        self._on_mount = on_mount
        self._on_file = on_file
        self._mounts = MountWatch(shared)
        self._watcher = self._new_watcher()
        self._needs_rescan = False
        self._dirty = set(self._parents)
        self._repeated: set[str] = set()
        self._origins: dict[str, int] = {}  # the site from which a repeated path has come
        self._open_files: dict[str, PathStatus] = {}  # those whose status would show a write
        self._inline_bytes = 0
        self._examined: list[str] = []

    @property
    def has_events(self) -> bool:
        """Whether this system reports changes. Otherwise `notice` looks at every path."""
        return self._watcher.events.are_available

    def is_quiet(self) -> bool:
        """Return whether a round would surely find nothing."""
        has_work = self._dirty or self._repeated or self._needs_rescan
        has_work = has_work or any(map(pending_log, self._lone_databases))
        return not has_work and not self._mounts.has_changed() and self._watcher.is_quiet()

    def distrust_events(self) -> None:
        """Have the next round look at every path, as the first one does."""
        self._needs_rescan = True

    def repeat(self, origins: Mapping[str, int], lost_blobs: Collection[str] = ()) -> None:
        """Send these paths, which have come from these sites, and those in these blobs, even if unchanged."""
        origins = {path: site for path, site in origins.items() if not self._is_left_out(path)}
        for path in sorted(origins):
            if path in self._adopted:  # the watcher may have skipped it
                self._watcher.expect(path)
        self._repeated.update(origins)
        self._origins.update(origins)
        if lost_blobs:
            lost = [path for path, entry in self.entries.items() if entry.blob in lost_blobs]
            self._repeated.update(lost)
            self._origins.update(dict.fromkeys(lost, 0))

    def notice(self, *, is_busy: bool = False) -> bool:
        """Return whether anything may have to be sent; raises `OSError` or `InputError`."""
        for path in self._lone_databases:
            refuse_without_log(path)
        self._named = None
        self._plain_files = None
        self._plain = {}
        changes = self._changes()
        self._plain = {
            path: status
            for path, status in changes.changed.items()
            if status.kind == "file" and not self._watcher.is_followed(path) and self._is_plain(path)
        }
        for path in self._holding_keys(self._plain):
            del self._plain[path]
            self._gaps.add(path)
        self._dirty.update(changes.changed, changes.removed)
        opened = changes.being_written
        unchanged = [path for path, status in opened.items() if self._open_files.get(path) == status]
        self._dirty.update(opened.keys() - (self._unmapped(unchanged) if is_busy and unchanged else ()))
        self._open_files = {path: status for path, status in opened.items() if not is_recent(status.ctime_ns)}
        self._announce_gaps()
        return bool(self._dirty or self._repeated)

    def look(self, only: Collection[str] | None = None) -> dict[str, Entry]:
        """Return entries without content for what may have changed; raises `OSError` or `InputError`."""
        paths = sorted(
            self._dirty | self._repeated | self._parents
            if only is None
            else self._repeated.intersection(only)
        )
        plain = self._plain
        others = [path for path in paths if path not in plain]
        discard(*map(self._location, filter(is_leftover, others)))
        ours = {
            path for path in others if is_temporary(path) or is_in_trash(os.path.join(self._real_root, path))
        }
        excluded = {path for path in others if self._is_excluded(path)}
        warn_of_excluded(map(self._location, excluded - self._repeated))
        self._named = None
        self._examined = paths
        return {
            path: _file_entry(path, plain[path]) if path in plain else self._entry(path)
            for path in paths
            if path not in excluded and path not in ours
        }

    def growth_bytes(self, found: dict[str, Entry], without: Collection[str]) -> int:
        """Return by how much the result of `look` makes a folder grow that has some of its paths already."""
        after_bytes = sum(entry.size_bytes for path, entry in found.items() if path not in without)
        replaced = found.keys() & self.entries.keys()
        return after_bytes - sum(self.entries[path].size_bytes for path in replaced if path not in without)

    def plan(self, found: dict[str, Entry]) -> Delta:
        """Read the files of `look`, and return what peers need; raises `OSError` or `FileChanged`."""
        entries = dict(found)
        files = [path for path, entry in found.items() if entry.kind is EntryKind.FILE]
        size_bytes = sum(found[path].size_bytes for path in files)
        is_small = size_bytes <= min(MAX_INLINE_BYTES, MAX_HELD_INLINE_BYTES - self._inline_bytes)
        by_origin = {0: files} if is_small and files else self._by_origin(files)
        planned = {
            site: self._lay_out(paths, entries, is_small=is_small) for site, paths in by_origin.items()
        }
        needed = {path: entry for path, entry in entries.items() if self._is_needed(path, entry)}
        used = {entry.blob for entry in needed.values()}
        own_blobs = [blob for blob in planned.pop(0, ()) if str(blob.path) in used]
        peers_blobs = [
            PeersBlob(site, blob, self._members(blob, entries))
            for site, blobs in planned.items()
            for blob in blobs
            if str(blob.path) in used
        ]
        return Delta(needed, own_blobs, peers_blobs, self._examined)

    def apply(self, delta: Delta) -> None:
        """End a round."""
        for path, entry in delta.entries.items():
            before = self.entries.pop(path, None)
            self._inline_bytes += len(entry.data) - (0 if before is None else len(before.data))
            if entry.kind is not EntryKind.ABSENT:
                self.entries[path] = entry
            self._on_file(path, entry, self._watcher.inode_of(path))
        self._plain = {}
        self._dirty.difference_update(delta.examined)
        self._repeated.difference_update(delta.examined)
        for path in delta.examined:
            self._origins.pop(path, None)

    def close(self) -> None:
        """Stop watching."""
        self._mounts.close()
        self._watcher.close()

    def _new_watcher(self) -> Watcher:
        return Watcher(
            self._shared.root,
            self._shared.watched,
            follows=self._is_followed,
            skips=self._is_skipped,
            takes_file=self._is_plain,
            on_files=self._count_files,
        )

    def _in_bulk(self) -> AbstractContextManager[None]:
        """Collections would take a quarter of the first round."""
        return nullcontext() if self.entries else no_collections()

    def _count_files(self, count: int) -> None:
        self._looking.add_files(count)

    def _changes(self) -> Changes:
        """A look that fails has taken changes with it, so the next one begins anew."""
        rescan, self._needs_rescan = self._needs_rescan, False
        if self._mounts.has_changed():
            mount_of.cache_clear()  # the new disk may have an earlier one's number
            self._on_mount()
            self._begin_anew()
            self._mounts.reset()
        try:
            with Wait(_LOOKING) as self._looking, self._in_bulk():
                return self._watcher.changes(rescan=rescan)
        except BaseException:
            self._begin_anew()
            raise

    def _begin_anew(self) -> None:
        self._dirty.update(self.entries)
        self._watcher.close()
        self._watcher = self._new_watcher()

    def _location(self, path: str) -> str:
        return self._inside + path

    def _is_plain(self, path: str) -> bool:
        if self._plain_files is None:
            self._plain_files = PlainFiles(self._named_now(), self._exclusions)
        return path in self._plain_files

    def _holding_keys(self, files: Mapping[str, PathStatus]) -> list[str]:
        """Return those that only their content keeps from being plain."""
        if not self._shared.patterns:
            return []
        return [
            path
            for path, status in files.items()
            if not self._shared.names(path) and holds_private_key(self._location(path), status.size)
        ]

    def _is_ancestor(self, path: str) -> bool:
        """Whether a folder only leads to shared paths outside the project, or is the project."""
        if path == self._shared.project_name:
            return True
        return path in self._parents and not self._shared.holds(path)

    def _is_excluded(self, path: str) -> bool:
        in_project = relative_to(path, self._shared.project_name) or ""
        return self._exclusions.covers(self._location(path), in_project) and not self._is_ancestor(path)

    def _is_left_out(self, path: str) -> bool:
        is_new = path not in self.entries
        return is_new and self._needs_adoption(path) and not travels_as_marker(self._shared, path)

    def _needs_adoption(self, path: str) -> bool:
        return bool(self._shared.patterns) and path not in self._adopted and self._shared.leaves_out(path)

    def _may_only_be_empty(self, path: str) -> bool:
        """Return whether any content at a path is private, so that at most a marker travels."""
        if not self._shared.patterns or path in self._parents:
            return False
        is_private = bool(up_to_hidden(path)) or is_key_file(self._location(path))
        return is_private and self._needs_adoption(path)

    def _is_skipped(self, path: str) -> bool:
        """An excluded folder is found, so that a warning names it. Its content may be huge."""
        if self._shared.is_readonly(path):
            return path not in self._parents
        if not self._shared.patterns or is_leftover(path):
            return False
        folder = os.path.dirname(path)
        if folder and self._is_excluded(folder):
            return True
        is_left_out = self._is_left_out(path)
        if is_left_out and folder and self._shared.covers(folder) and may_be_data(self._location(path)):
            self._gaps.add(path)
        return is_left_out

    def _announce_gaps(self) -> None:
        """A call that copies or packs such a folder cannot notice what it lacks."""
        left_out = sorted(filter(self._is_left_out, self._gaps))
        self._gaps.clear()
        if gaps := [self._shared.shown(path) for path in left_out if not self._is_excluded(path)]:
            remedy = "if calls need these, share them or their folders by name; if not, add them to exclude"
            self._warn("gaps", f"folders are sent without {some_of(gaps, 5)}: {remedy}")

    def _named_now(self) -> NamedPaths:
        self._named = self._named or NamedPaths(self._shared)
        return self._named

    def _unmapped(self, paths: Iterable[str]) -> set[str]:
        """Return those that this process has not mapped; none where it cannot tell."""
        maps = read_in("/proc/self", "maps")
        return {path for path in paths if maps and f" {self._open_files[path].inode} " not in maps}

    def _by_origin(self, paths: list[str]) -> dict[int, list[str]]:
        """Group paths by the site that can supply them; 0 is this machine."""
        groups: dict[int, list[str]] = {}
        for path in paths:
            groups.setdefault(self._origins.get(path, 0), []).append(path)
        return groups

    def _members(self, blob: Blob, entries: dict[str, Entry]) -> tuple[Entry, ...]:
        return tuple(entries[location.removeprefix(self._location(""))] for location in blob.files)

    def _lay_out(self, paths: list[str], entries: dict[str, Entry], *, is_small: bool) -> list[Blob]:
        """Add the content of files to their entries, and return their blobs."""
        files = {self._location(path): path for path in paths}
        plain = self._plain
        with self._in_bulk():
            known = known_contents(
                {location: plain[path] for location, path in files.items() if path in plain}
            )
        unknown_bytes = sum(
            entries[path].size_bytes for location, path in files.items() if location not in known
        )
        with Wait("reading shared files") as wait:
            planned = plan_blobs(files, known=known, on_progress=partial(wait.add, total_bytes=unknown_bytes))
        is_small = is_small and sum(blob.path.size_bytes for blob in planned.blobs) <= MAX_INLINE_BYTES
        contents = {blob.path: blob.read(0, blob.path.size_bytes) for blob in planned.blobs if is_small}
        texts = {blob.path.file: str(blob.path) for blob in planned.blobs}
        for location, extent in planned.extents.items():
            path = files[location]
            if extent.size and path not in plain and self._may_only_be_empty(path):
                raise FileChanged(location)
            size, digest, offset = extent.size, extent.digest, extent.offset
            if is_small or not size:
                data = contents[extent.blob][offset : offset + size] if size else b""
                entries[path] = replace(entries[path], size_bytes=size, digest=digest, data=data)
            else:
                blob = texts[extent.blob.file]
                entries[path] = replace(
                    entries[path], size_bytes=size, digest=digest, blob=blob, offset=offset
                )
        return planned.blobs

    def _is_followed(self, path: str) -> bool:
        """Return whether a link stands for its target; see `p2p.client.user_files.named_paths`."""
        named = self._named_now()
        if path in self._parents or named.is_named_link(path):
            return True
        if not named.leads_out(path):
            return False
        try:
            text = os.readlink(self._location(path))
        except OSError:  # it has just changed
            return False
        return not self._is_from_peer(path, named.link_of(text).digest)

    def _entry(self, path: str) -> Entry:
        name = os.fsencode(path)
        location = self._location(path)
        named = self._named_now()
        is_chosen = path in self._parents or named.is_named_link(path)
        if self._may_only_be_empty(path) and not travels_as_marker(self._shared, path):
            return Entry(name, EntryKind.ABSENT)
        if not is_chosen and named.is_behind_link(path):
            return Entry(name, EntryKind.ABSENT)
        if not is_chosen and os.path.islink(location):
            if not os.path.exists(location) or not self._is_followed(path):
                link = named.link_of(os.readlink(location))
                if self._shared.patterns and not self._is_from_peer(path, link.digest):
                    self._refuse_link_to_left_out(path)
                return Entry(name, EntryKind.LINK, digest=link.digest, link=named.link_for_peers(path, link))
            self._refuse_link_out(path)
        if not os.path.exists(location):
            return Entry(name, EntryKind.ABSENT)
        status = os.stat(location)
        if stat.S_ISREG(status.st_mode):
            return _file_entry(path, PathStatus.of(status))
        if stat.S_ISDIR(status.st_mode):
            mode = ANCESTOR_MODE if self._is_ancestor(path) else status.st_mode & 0o777
            return Entry(name, EntryKind.FOLDER, mode)
        self._warn(
            "special", f"{self._shared.shown(path)} is neither a file nor a folder, so peers do not get it"
        )
        return Entry(name, EntryKind.ABSENT)

    def _refuse_link_out(self, path: str) -> None:
        """Following such a link could send a secret, and skipping it could change a result."""
        if self._named_now().is_in_snapshot(path):
            return
        target = os.path.realpath(self._location(path))
        shown = self._shared.shown(path)
        options = Options(share=(target if self._shared.names(path) else shown,))
        remedy = how_to_share(options.share)
        if self._shared.names(path) and is_system_folder(target):
            options, remedy = Options(), "share a link to its target that is in the project"
        problem = f"{shown} leads out of the shared paths, to {target}"
        raise advising(InputError(f"{problem}; {remedy}, or add it to exclude"), options)

    def _refuse_link_to_left_out(self, path: str) -> None:
        """On a peer it would lead nowhere."""
        location = self._location(path)
        target = self._named_now().shared_name(os.path.realpath(location))
        if target and os.path.exists(location) and self._is_left_out(target):
            target = self._shared.shown(target)
            remedy = f"{how_to_share([target])}, or add the link to exclude"
            problem = f"{self._shared.shown(path)} leads to {target}, which is not shared"
            raise advising(InputError(f"{problem}; {remedy}"), Options(share=(target,)))

    def _is_needed(self, path: str, entry: Entry) -> bool:
        if path in self._repeated:
            return True
        known = self.entries.get(path)
        if known is None:
            return entry.kind is not EntryKind.ABSENT
        return replace(entry, blob=known.blob, offset=known.offset, data=known.data) != known


def _file_entry(path: str, status: PathStatus) -> Entry:
    inode = f"{status.device} {status.inode}" if status.name_count > 1 else ""
    return Entry(
        os.fsencode(path), EntryKind.FILE, status.mode & 0o777, status.mtime_ns, status.size, inode=inode
    )


def _parents_of(shared: SharedPaths) -> set[str]:
    """Return the folders that lead to the named paths, and those in which patterns match."""
    named = (*shared.paths, *shared.readonly, *shared.holes)
    folders = {shared.project_name, *shared.bases, *map(os.path.dirname, named)}
    return {parent for folder in folders for parent in with_parents(folder)}


# -- plain files ----------------------------------------------------------------------------------------
#
# Recognises the files that simply travel, by one judgement for each folder.
#
# Whether a path is shared depends on patterns, exclusions, links and the folders above it. Finding that out
# takes a dozen system calls, and nearly all files of a folder get the same answer. A regular file is *plain*
# if
#
# - a named folder holds it, or a pattern takes it and no folder above it is a machine's own,
# - no exclusion covers it, and no link or trash is on its way,
# - and its name is not hidden or that of a key file, nor itself one of the named paths.
#
# The manifest judges every other path by itself, and those that turn out to hold a key.
# So a doubt here costs only time.
#
# Looks at folders.

_NameTest = Callable[[str], bool]


class PlainFiles:
    """Tells which files are plain. It judges each folder only once, so it serves for one round."""

    def __init__(self, named: NamedPaths, exclusions: Exclusions) -> None:
        shared = named.shared
        self._named = named
        self._shared = shared
        self._exclusions = exclusions
        self._real_root = os.path.realpath(shared.root)
        chosen = (shared.project_name, *shared.paths, *shared.bases, *shared.readonly, *shared.holes)
        self._chosen = {parent for path in chosen for parent in with_parents(path)}
        self._tests: dict[str, _NameTest | None] = {}  # by folder
        self._own_folders: dict[str, bool] = {}

    def __contains__(self, path: str) -> bool:
        """Whether a path is plain, given that it is a regular file."""
        folder, _, name = path.rpartition("/")
        if not is_usual_name(name) or path in self._chosen or self._exclusions.may_cover_name(name):
            return False
        if folder not in self._tests:
            self._tests[folder] = self._test_in(folder, path)
        takes = self._tests[folder]
        return takes is not None and takes(name)

    def _test_in(self, folder: str, sample: str) -> _NameTest | None:
        """Return what tells the plain files of the folder that contains `sample`; None if there are none."""
        shared = self._shared
        test = bool if shared.names(sample) else self._test_of_patterns(folder)
        if test is None or shared.is_readonly(sample) or is_in_trash(os.path.join(self._real_root, sample)):
            return None
        in_project = relative_to(folder, shared.project_name) or ""
        if self._exclusions.covers(shared.location(folder), in_project) or self._named.is_behind_link(sample):
            return None
        return test

    def _test_of_patterns(self, folder: str) -> _NameTest | None:
        trials = []
        for base, pattern in map(split_pattern, self._shared.patterns):
            rest = relative_to(folder, base)
            if rest is None or any(self._is_own(os.path.join(base, part)) for part in with_parents(rest)):
                continue
            if matches(pattern, rest or os.curdir):
                return bool  # with all its content
            trials.append((pattern, os.path.join(rest, "")))
        return partial(_matches_any, trials) if trials else None

    def _is_own(self, folder: str) -> bool:
        if folder not in self._own_folders:
            self._own_folders[folder] = is_machines_own(self._shared.location(folder))
        return self._own_folders[folder]


def _matches_any(trials: list[tuple[str, str]], name: str) -> bool:
    return any(matches(pattern, inside + name) for pattern, inside in trials)
