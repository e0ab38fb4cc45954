"""A session's shared folder on a ring.

Theory
------
This machine holds the truth, and peers hold copies. Files move in two ways:

- *Down.* Before an action or a `submit`, `sync` finds what has changed here (`manifest`), puts it on the ring
  as blobs, and sends every peer the entries as the next *generation* (`folders`). Work names its generation,
  and waits for it on the peer. A file that has been copied back reaches the other peers in the same way, but
  the peer that wrote it supplies the blob. What peers have cached from an earlier run needs neither blob nor
  entry.
- *Copying back.* A peer holds each result back until this client has stored the changes before it
  (`harvests`, `storing`). A failure is noted before that acknowledgement, so it is known when the result
  arrives.

Read-only paths travel on demand (`p2p.extensions.shares.client.readonly`). A change there also makes a
generation.

A thread sends the generations that no caller waits for. A peer that joins or misses a blob needs one. Others
are *promised*: work names a generation that has not begun yet, so its look comes after the promise.

==========================================  ==============================================================
a generation is promised to                 and holds
==========================================  ==============================================================
a retry whose lost attempt has sent files   the paths that `rollback` has changed
a busy pool, where a look takes a scan      all changes, so that many submits share one scan
a call that is granted a lock               all changes, so also those of the lock's last holder
==========================================  ==============================================================

If a promised generation cannot be sent, the peers are told to decline the work that waits for it.
"""

from __future__ import annotations

import os
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from concurrent.futures import CancelledError
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import takewhile
from typing import TYPE_CHECKING

from msgspec import structs

from mapreduce.errors import InputError, ShareFailed
from mapreduce.interfaces.sessions.job_ownership import cancelled_on_termination
from mapreduce.reports.report.waits import Wait
from mapreduce.system.changes.contents import FileChanged
from mapreduce.system.changes.locks import program_waits
from mapreduce.system.next_command import Options, advised_by, advising
from mapreduce.system.peer_names import named
from mapreduce.system.plain_text import size_text, some_of
from mapreduce.system.resting_threads import RestingThread
from mapreduce.system.sharing.lazy_share import Progress, ShareTicket
from mapreduce.system.sharing.missed_files import made_by_peers
from mapreduce.system.sharing.paths import SharedPaths, is_below, relative_to, with_parents
from mapreduce.system.sharing.readonly_paths import how_to_read
from mapreduce.system.sharing.share_errors import Failures
from membership.view import Status
from p2p.client.blobs.planning import BALE_BYTES, Blob, bale_of
from p2p.client.contact import Addresses
from p2p.client.trash.pool_trash import Trash
from p2p.client.trash.takeover import take_over
from p2p.client.user_files.named_paths import NamedPaths
from p2p.errors import BlocksVanished, NoPeerReached, PeerError, RingFull
from p2p.extensions.calls.peer.obstacles import sendable
from p2p.extensions.shares.client.adoptions import Adoptions
from p2p.extensions.shares.client.arrivals import Destination
from p2p.extensions.shares.client.attempts import has_no_outcome
from p2p.extensions.shares.client.exchange import ShareExchange
from p2p.extensions.shares.client.folders import Folders, FolderSnapshot
from p2p.extensions.shares.client.ledger import Ledger, Version
from p2p.extensions.shares.client.manifest import Delta, Manifest
from p2p.extensions.shares.client.rollback import Rollback
from p2p.messages.shares import ABSENT, EMPTY, FOLDER, Author, Entry
from p2p.messages.stock import unconfirmed
from p2p.transport.keys import KeySet

if TYPE_CHECKING:
    from p2p.extensions.shares.client.readonly.readers import Readers

RETRIES = 4  # of a generation whose files change, or whose peers are lost, while it is sent
# A busy pool's results and their readers keep changing files. No call is added meanwhile, so that ends.
BUSY_RETRIES = 200
REPAIR_PAUSE_S = 1.0
UNASKED_BYTES = 1 << 20  # a peer that lacks so little room declines the work by itself
RESENDING_S = 10.0  # when submits have waited so long for one file, the user is told
RESENDING_TIMES = 20
_OR_SPREAD = "or use ringreduce.read() or 'ringreduce each', which spread it over the ring"


@dataclass(slots=True)
class _Promise:
    """What the next generation owes. `lost` are interrupted batches, and `retries` repeat their calls."""

    needs_all: bool = False
    lost: set[int] = field(default_factory=set)
    retries: set[int] = field(default_factory=set)

    def __bool__(self) -> bool:
        return self.needs_all or bool(self.lost)


class RingShare:
    """The `mapreduce.system.sharing.lazy_share.Share` that keeps a working folder on each peer of a ring."""

    def __init__(
        self,
        keys: KeySet,
        peers: Addresses,
        shared: SharedPaths,
        failures: Failures,
        tell: Callable[[str], None],
    ) -> None:
        self.ticket = ShareTicket(os.urandom(16).hex(), 0, shared)
        self._keys = keys
        self._peers = peers
        self.program_files: set[str] = set()
        self._teller = tell
        self._warned: set[str] = set()
        self._ledger = Ledger()
        self._syncing = threading.Lock()
        self._numbering = threading.Lock()  # guards the next three, and `ticket`
        self._next_number = 1
        self._promise = _Promise()
        self._taken_back: set[int] = set()  # interrupted batches
        self._published = 0
        self._has_refused = False
        self._has_stale_reads = False  # peers must forget read-only files before the next work
        self._restored: set[str] = set()  # by rollbacks, and not published yet
        self._resent: Counter[str] = Counter()
        self._resending_s = 0.0
        self._needs_repair = threading.Event()
        self._stop = threading.Event()
        self._repairer = RestingThread("ringreduce-share", self._repair)
        take_over(shared.project, self._warn)
        trash = self._new_trash()
        destination = Destination(shared, self._ledger, failures, trash, self._warn)
        self._destination = destination
        destination.adopted.update(Adoptions(destination, keys.ring.public).unchanged_paths())
        self._turn = ExitStack()  # ends what belongs to one pool or session
        with ExitStack() as closing:
            self._manifest = Manifest(
                shared,
                self._warn,
                self._is_from_peer,
                destination.adopted,
                on_mount=destination.disks.add_mounted,
                on_file=destination.sent_files.note,
            )
            closing.callback(self._turn.close)
            closing.callback(self._close_manifest)
            exchange = self._exchange = ShareExchange(keys, peers, self._tell)
            closing.callback(exchange.close)
            self._readers = self._new_readers() if shared.readonly else None
            send = exchange.send if self._readers is None else self._readers.send
            self._folders = Folders(self.ticket.id, destination, send, self._note_need)
            if self._readers is not None:
                self._readers.folders = self._folders
                closing.callback(self._readers.close)
                closing.callback(exchange.close)  # first, so that no question comes afterwards
            self._begin_turn()
            exchange.start(self._readers or self._folders)
            self._repairer.start()
            self._closing = closing.pop_all()

    def sync(self, *, is_busy: bool = False) -> None:
        """See `Share.sync`."""
        if is_busy and self._published and not self._has_events():
            self._promise_all()
            return
        with self._syncing:
            if not self._published:
                self._folders.wait_for(sum(one.status is Status.ALIVE for one in self._peers.contact.members))
            if not self._is_quiet():
                self._sync(is_asked=True, is_busy=is_busy)
            if not is_busy:
                self._destination.disks.forget_gone()

    def take_events(self) -> None:
        """See `Share.take_events`."""
        if self._has_events():
            self.sync()

    def hand_over(self, batch: int, *, is_held: bool) -> int:
        """See `Share.hand_over`."""
        if not is_held:
            self._ledger.attempts.unlocked_batches.add(batch)
        if self._syncing.acquire(blocking=False):
            try:
                if self._is_quiet():
                    return self.ticket.generation
            finally:
                self._syncing.release()
        return self._promise_all()

    def note_interruption(self, batch: int, finished_calls: int) -> None:
        """See `Share.note_interruption`."""
        self._ledger.attempts.note_interruption(batch, finished_calls)

    def note_retry(self, batch: int, interrupted: Collection[int]) -> None:
        """See `Share.note_retry`."""
        self._ledger.attempts.note_retry(batch, interrupted)
        with self._numbering:
            lost = set(filter(self._ledger.attempts.may_have_changed_files, interrupted)) - self._taken_back
            if lost:
                self._taken_back |= lost
                self._promise.lost |= lost
                self._promise.retries.add(batch)
                self._make_promise()

    def check_retries(self, batch: int | None) -> None:
        """See `Share.check_retries`."""
        paths = list(map(self._destination.shared.shown, self._ledger.names_in_doubt(batch)))
        if paths:
            self._destination.failures.add(
                f"lost work may have deleted, moved or linked {some_of(paths, 5)}, and so misled its retry",
                [] if batch is None else [batch],
            )
        if batch is None:
            with self._destination.lock:
                self._ledger.end_action()
            self._check_leftovers()

    def collect(self, is_stopped: Callable[[], bool]) -> None:
        """See `Share.collect`."""
        self._folders.collect(lambda: is_stopped() or self._stop.is_set())
        self.check_retries(None)  # calls with `keep` run as tasks

    def changed_files(self, *, only_claimed: bool = False) -> dict[str, str]:
        """See `Share.changed_files`."""
        with self._destination.lock:
            latest = {path: self._ledger.history(path)[-1] for path in self._ledger.paths()}
        states = {path: one.state for path, one in latest.items() if one.is_claimed or not only_claimed}
        shown = self._destination.shared.shown
        return {shown(path): state for path, state in states.items() if state != FOLDER}

    def has_open_files(self) -> bool:
        """See `Share.has_open_files`."""
        return self._folders.have_open_files()

    def doubtful_path(self, progress: Progress) -> str:
        """See `Share.doubtful_path`."""
        with self._destination.lock:
            path = next(self._lost_calls(progress).doubtful_paths(self._ledger), "")
        return path and self._destination.shared.shown(path)

    def take_back(self, progress: Progress, is_stopped: Callable[[], bool]) -> None:
        """See `Share.take_back`."""
        self._folders.has_finished_work = progress.has_finished_calls
        # Peers tell of files that cannot be copied back. A first look may only undo killed workers' changes.
        for _ in range(2 if progress.has_finished_calls else 0):
            self._folders.collect(is_stopped, kills_workers=True)
        self._stop.set()
        self._needs_repair.set()
        self._exchange.close()
        self._repairer.join()
        LastRollback(self._destination, self._lost_calls(progress)).run()

    def pass_on(self) -> None:
        """Close it. See `p2p.extensions.shares.client.lasting_share` for one that stays."""
        self.close()

    def close(self) -> None:
        """Have the peers end their folders."""
        self._stop.set()
        self._needs_repair.set()
        self._closing.close()
        self._repairer.join()

    def _lost_calls(self, progress: Progress) -> LostCalls:
        """Batches that have ended early count too, unless they were taken back for their retries."""
        attempts = self._ledger.attempts
        with self._numbering:
            repeated = attempts.retried_batches - self._promise.lost
        earlier = {batch: count for batch, count in attempts.interruptions().items() if batch not in repeated}
        needs_claims = progress.has_finished_calls and progress.workers_have_work
        return LostCalls(earlier | dict(progress.finished_counts), needs_claims=needs_claims)

    def _new_readers(self) -> Readers:
        from p2p.extensions.shares.client.readonly.readers import (
            Readers,  # most sessions have no read-only paths
        )

        return Readers(self._destination, self._exchange.send, self._upload)

    def _new_trash(self) -> Trash:
        shared = self.ticket.shared

        def is_shared(real: str) -> bool:
            return NamedPaths(shared).shared_name(real) is not None

        return Trash(shared.project, self._warn, self._teller, is_shared)

    def _begin_turn(self) -> None:
        destination = self._destination
        made_by_peers[self.ticket.id] = destination.made
        self._turn.callback(made_by_peers.pop, self.ticket.id)
        self._turn.callback(destination.trash.close)
        self._turn.callback(Adoptions(destination, self._keys.ring.public).save)
        self._turn.callback(self._check_leftovers)
        self._turn.enter_context(cancelled_on_termination(self._exchange.close))

    def _note_need(self) -> None:
        self._needs_repair.set()

    def _tell(self, text: str) -> None:
        self._teller(text)

    def _close_manifest(self) -> None:
        with self._syncing:
            self._manifest.close()

    def _has_events(self) -> bool:
        return self._manifest.has_events and (self._readers is None or self._readers.has_events)

    def _is_quiet(self) -> bool:
        is_current = bool(self._published) and not self._has_refused and not self._restored
        if self._has_stale_reads or not (self._readers is None or self._readers.is_quiet()):
            return False
        return is_current and self._folders.are_quiet() and self._manifest.is_quiet()

    def _promise_all(self) -> int:
        with self._numbering:
            self._promise.needs_all = True
            self._make_promise()
            return self.ticket.generation

    def _make_promise(self) -> None:
        self.ticket = self.ticket._replace(generation=self._next_number)
        self._needs_repair.set()

    def _is_from_peer(self, path: str, state: str) -> bool:
        with self._destination.lock:  # it may be arriving just now
            return self._ledger.is_from_peer(path, state)

    def _check_leftovers(self) -> None:
        with self._destination.lock:
            retries = list(self._destination.retries.values())
            self._destination.retries.clear()
            are_sure = dict(sorted(self._ledger.leftovers(retries))) if retries else {}
        if are_sure:
            shown = some_of(list(map(self._destination.shared.shown, are_sure)), 5)
            has, remedy = ("has", "remove them") if all(are_sure.values()) else ("may have", "write all anew")
            self._destination.failures.add(
                f"a lost attempt {has} left {shown}, and its retry has written other files, so "
                f"some data may be there twice: {remedy}, and name each file after its input"
            )

    @program_waits()
    def _sync(self, *, is_asked: bool, is_busy: bool = False) -> None:
        """`is_asked`: a caller waits for it, and hears of its errors."""
        try:
            with Wait("looking at the shared files", is_span=True):
                self._send_with_retries(is_asked=is_asked, is_busy=is_busy)
        except RingFull as error:
            remedy, _ = remedy_for_size(self._destination.shared, {})
            raise ShareFailed(f"the shared paths do not fit: {error}; {remedy}; {_OR_SPREAD}") from None
        except (InputError, OSError) as error:
            raise advising(ShareFailed(f"cannot send the shared paths: {error}"), advised_by(error)) from None

    def _send_with_retries(self, *, is_asked: bool, is_busy: bool) -> None:
        changes_left = BUSY_RETRIES if is_busy or not is_asked else RETRIES
        losses_left = RETRIES
        while not self._stop.is_set():
            try:
                self._send_generation(is_asked=is_asked, is_busy=is_busy)
            except (FileChanged, FileNotFoundError):
                if not changes_left:
                    raise
                changes_left -= 1
            except (BlocksVanished, NoPeerReached):
                if not losses_left:
                    raise
                losses_left -= 1
            else:
                return
        raise CancelledError

    def _send_generation(self, *, is_asked: bool, is_busy: bool) -> None:
        began_at = time.monotonic()
        with self._numbering:
            number = self._next_number
            self._next_number += 1
            promise = self._promise
            self._promise = _Promise()
            is_promised = self.ticket.generation > self._published
        try:
            if promise.lost:
                self._restored |= Rollback(self._destination, promise.lost, promise.retries).run()
            snapshot = self._folders.snapshot()
            self._manifest.repeat(snapshot.origins | dict.fromkeys(self._restored, 0), snapshot.lost_blobs)
            # Sending all would show a retry what its lost attempt may have changed.
            needs_all = is_asked or promise.needs_all or snapshot.is_awaited
            has_changes = self._manifest.notice(is_busy=is_busy)
            is_owed = is_promised or self._has_refused or snapshot.is_awaited or not self._published
            self._has_stale_reads |= self._readers is not None and self._readers.notice()
            is_owed |= self._has_stale_reads
            if has_changes or is_owed:
                found = self._manifest.look(None if needs_all else self._restored)
                if is_asked:
                    self._check_room(found, snapshot)
                delta = self._manifest.plan(found)
                confirmed = self._folders.confirm_stocks(snapshot, delta.entries, self._manifest.entries)
                delta = without_kept(delta, confirmed)
                if not self._published and (text := warning_of_size(self._destination.shared, delta)):
                    self._warn("large", text)
                self._supply(delta)
                self._publish(number, snapshot, delta, confirmed, is_owed=is_owed, is_complete=needs_all)
                if is_busy:
                    self._note_resending(delta, time.monotonic() - began_at)
        except BaseException:
            with self._numbering:
                self._promise.needs_all |= promise.needs_all
            self._needs_repair.set()
            raise

    def _publish(
        self,
        number: int,
        snapshot: FolderSnapshot,
        delta: Delta,
        confirmed: dict[int, bytes],
        *,
        is_owed: bool,
        is_complete: bool,
    ) -> None:
        if delta.entries and is_complete:
            self._ledger.round += 1
        if delta.entries or is_owed:
            self._folders.publish(number, snapshot, delta.entries, self._manifest.entries, confirmed)
            self._published = number
            self._has_refused = False
            self._has_stale_reads = False
            with self._numbering:
                self.ticket = self.ticket._replace(generation=max(number, self.ticket.generation))
        self._manifest.apply(delta)
        self._restored = set()

    def _supply(self, delta: Delta) -> None:
        """Bring the blobs to the ring. This machine sends those that no peer can supply."""
        made = self._folders.have_made(delta.peers_blobs, self._stop.is_set) if delta.peers_blobs else set()
        blobs = delta.blobs + [one.blob for one in delta.peers_blobs if str(one.blob.path) not in made]
        if blobs:
            self._upload(blobs)

    def _note_resending(self, delta: Delta, took_s: float) -> None:
        files = [path for path, entry in delta.entries.items() if entry.size_bytes]
        self._resent.update(files)
        again = [path for path in files if self._resent[path] > RESENDING_TIMES]
        if again:
            self._resending_s += took_s
        if again and self._resending_s > RESENDING_S:
            remedy = "if no call reads it, add it to exclude or keep it outside the shared paths"
            shown = self._destination.shared.shown(again[0])
            self._warn("resending", f"{shown} keeps changing, so each submit sends it again; {remedy}")

    def _check_room(self, found: dict[str, Entry], snapshot: FolderSnapshot) -> None:
        if self._manifest.growth_bytes(found, without=()) <= UNASKED_BYTES:
            return
        for peer, free_bytes in self._folders.ask_room().items():
            needed_bytes = self._manifest.growth_bytes(found, snapshot.written_by_peer.get(peer, ()))
            if needed_bytes > free_bytes:
                remedy, options = remedy_for_size(self._destination.shared, found, written=snapshot.origins)
                text = (
                    f"the shared paths need {size_text(needed_bytes)} more on every peer, and {named(peer)} "
                    f"has room for {size_text(free_bytes)}; {remedy}; {_OR_SPREAD}"
                )
                raise advising(ShareFailed(text), options)

    def _upload(self, blobs: list[Blob]) -> None:
        from p2p.extensions.shares.client.uploading import upload  # an unchanged run sends no blob

        upload(blobs, self._keys, self._peers, self._stop, self._tell)

    def _repair(self) -> None:
        """A joining peer without room declines the work by itself, so it must not fail the action."""
        while self._needs_repair.wait() and not self._stop.is_set():
            self._needs_repair.clear()
            try:
                with self._syncing:
                    is_promised = self.ticket.generation > self._published
                    is_needed = is_promised or (self._published and self._folders.need_generation)
                    if self._stop.is_set():
                        return
                    if is_promised:
                        self._keep_promise()
                    elif is_needed:
                        self._sync(is_asked=False)
            except CancelledError:
                return
            except (ShareFailed, PeerError) as error:
                self._warn("repair", f"a peer's work waits: {error}")
                self._needs_repair.set()
            else:
                if is_promised or not is_needed:
                    continue
            if self._stop.wait(REPAIR_PAUSE_S):
                return

    def _keep_promise(self) -> None:
        promised = self.ticket.generation
        try:
            self._sync(is_asked=False)
        except (CancelledError, PeerError):
            raise
        except Exception as error:  # work would wait for ever
            text = (
                str(error) if isinstance(error, ShareFailed) else f"cannot send the shared paths: {error!r}"
            )
            self._destination.failures.add(text, options=advised_by(error))
            self._folders.refuse(promised, sendable(text))
            self._published = promised
            self._has_refused = True

    def _warn(self, kind: str, text: str) -> None:
        if kind not in self._warned:
            self._warned.add(kind)
            self._tell(f"warning: {named(text)}")


# -- large share ----------------------------------------------------------------------------------------
#
# Advises `readonly` where shared paths are large, or do not fit.

LARGE_BYTES = 1 << 30
FILE_BYTES = 10 << 10  # copying a file takes about as long as so many bytes more
_GAIN = "so that only what they read is sent"


def warning_of_size(shared: SharedPaths, delta: Delta) -> str:
    """Return what to say before the blobs of a generation are sent; "" unless that takes long."""
    blobs = {str(blob.path) for blob in delta.blobs}
    entries = {path: entry for path, entry in delta.entries.items() if entry.blob in blobs}
    if _weight(entries.values()) < LARGE_BYTES:
        return ""
    size = size_text(sum(entry.size_bytes for entry in entries.values()))
    finding = f"every peer gets {size} in {len(entries):,} shared files before the first call"
    remedy, _ = remedy_for_size(shared, entries)
    return f"{finding}; {remedy}"


def remedy_for_size(
    shared: SharedPaths, entries: Mapping[str, Entry], written: Collection[str] = ()
) -> tuple[str, Options]:
    """Return advice for the largest path, in words and as options: `readonly`, unless it was `written`."""
    named = set(shared.paths)
    weights: Counter[str] = Counter()
    tops: dict[str, str] = {}  # by folder
    for path, entry in entries.items():
        folder = "" if path in named else os.path.dirname(path)
        top = tops.get(folder) or _top_of(path, named, shared.bases)
        if folder and top != path:
            tops[folder] = top
        weights[top] += _weight([entry])
    if not weights:
        return f"name what calls only read with --readonly or readonly=[…], {_GAIN}", Options()
    ((heaviest, _),) = weights.most_common(1)
    largest = shared.shown(heaviest)
    if any(is_below(path, heaviest) for path in written):
        advice = "do a part of the work in each run, and share only the folder of that part"
        return f"calls have written {largest}, and all peers get that too: {advice}", Options()
    options = Options(readonly=(largest,))
    return f"if calls only read {largest}, {how_to_read(options.readonly)} instead, {_GAIN}", options


def _weight(entries: Collection[Entry]) -> int:
    return sum(entry.size_bytes for entry in entries) + FILE_BYTES * len(entries)


def _top_of(path: str, named: set[str], bases: Collection[str]) -> str:
    """Return the named path that holds a path, or else its topmost folder in that of a pattern."""
    for parent in with_parents(path):
        if parent in named:
            return parent
    for base in sorted(bases, reverse=True):
        if rest := relative_to(path, base):
            return os.path.join(base, rest.partition(os.sep)[0])
    return path


# -- kept files -----------------------------------------------------------------------------------------
#
# Leaves out of an upload what the peers have cached from an earlier run.
#
# An edit changes the whole bale of a small file, while cached folders need only the files of its bucket
# (`p2p.messages.stock`). So these get a bale of their own, unless that would be larger than the usual one.
# The other entries then name a bale that the ring lacks. A peer that joins later reports that, and gets it.


def without_kept(delta: Delta, confirmed: dict[int, bytes]) -> Delta:
    """Return the same changes with only the blobs that a folder needs, given the buckets of each."""
    if not confirmed or not all(confirmed.values()):
        return delta
    everywhere = set.intersection(*map(set, confirmed.values()))
    needed = unconfirmed(delta.entries.values(), everywhere)
    names = {entry.blob for entry in needed}
    blobs = [blob for blob in delta.blobs if str(blob.path) in names]
    bales = [blob for blob in blobs if len(blob.members) > 1]
    bale = bale_of(bales, {entry.digest for entry in needed})
    if not 0 < bale.path.size_bytes <= BALE_BYTES:
        return replace(delta, blobs=blobs)
    name = str(bale.path)
    offsets = {extent.digest: extent.offset for extent in bale.extents()}
    moved = {
        path: structs.replace(entry, blob=name, offset=offsets[entry.digest])
        for path, entry in delta.entries.items()
        if entry.blob and entry.digest in offsets
    }
    single_files = [blob for blob in blobs if len(blob.members) == 1]
    return replace(delta, entries=delta.entries | moved, blobs=[bale, *single_files])


# -- leaving --------------------------------------------------------------------------------------------
#
# Takes back what the unfinished calls of a pool have changed, when the pool leaves the ring.
#
# They run again, here or in the next run, and no ledger checks what they make of their earlier files. So a
# change that may be theirs must be surely theirs, and the latest of its path. Otherwise the path is
# *doubtful*. `mapreduce.extensions.stand_in.fallback_rule` has the whole argument.
#
# Two changes do no harm: one that finished work has replaced without reading it, and a folder that finished
# work may have made as well.


class LostCalls:
    """The calls without an outcome. `finished_calls` says how many of each batch have one.

    Args:
        needs_claims: Workers hold files of finished calls, whose content may arrive with any later batch.
    """

    def __init__(self, finished_calls: Mapping[int, int], *, needs_claims: bool = False) -> None:
        self._needs_claims = needs_claims
        self.batches = finished_calls.keys()
        self._finished_calls = finished_calls
        self._is_surely_lost = partial(has_no_outcome, finished_calls=finished_calls)

    def doubtful_paths(self, ledger: Ledger) -> Iterator[str]:
        """Yield the paths that can neither stay nor be taken back."""
        for path in sorted(ledger.paths()):
            history = ledger.history(path)
            lost_count = len(list(takewhile(self.have_made, reversed(history))))
            for version in reversed(history[: len(history) - lost_count]):
                if not self._has_no_content(version) and self._may_include(version.authors):
                    yield path
                if not version.uses_base:
                    break
        yield from (path for path, one in ledger.buried(self.batches) if self._may_include(one.authors))
        for path, authors in ledger.passed_on:
            if self._may_include(authors) and not all(map(self._is_surely_lost, authors)):
                yield path

    def have_made(self, version: Version) -> bool:
        """Return whether all possible authors of a version are lost."""
        if self._needs_claims and not version.is_claimed and not self._has_no_content(version):
            return False
        return bool(version.authors) and all(map(self._is_surely_lost, version.authors))

    def _has_no_content(self, version: Version) -> bool:
        """Whether it is a folder, or a file that a new worker may have opened for later."""
        is_begun = self._needs_claims and (version.base, version.state) == (ABSENT, EMPTY)
        return version.state == FOLDER or (is_begun and not version.is_claimed)

    def _may_include(self, authors: Collection[Author]) -> bool:
        return any(
            self._is_surely_lost(one) or (one.call is None and one.writer.batch in self._finished_calls)
            for one in authors
        )


class LastRollback(Rollback):
    """A `Rollback` after which no peer works. So no import or retry there relies on what it removes."""

    def __init__(self, destination: Destination, lost: LostCalls) -> None:
        super().__init__(destination, lost.batches, ())
        self._lost = lost
        self._doubtful: set[str] = set()

    def run(self) -> set[str]:
        """See `Rollback.run`. One failure names every doubtful path, since the next run may trust any."""
        with self._destination.lock:
            self._doubtful.update(self._lost.doubtful_paths(self._ledger))
        changed = super().run()
        if self._doubtful:
            paths = ", ".join(map(self._destination.shared.shown, sorted(self._doubtful)))
            self._destination.failures.add(
                "unfinished calls may have made changes that cannot be taken back; "
                f"before the next run, check {paths}"
            )
        return changed

    def _fail(self, path: str, reason: str) -> None:  # noqa: ARG002  # it overrides
        self._doubtful.add(path)

    def _is_lost(self, version: Version) -> bool:
        return self._lost.have_made(version)
