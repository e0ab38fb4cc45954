"""Manages a peer's blocks of ring files: tracks their holders, and drops those of files without a name.

Theory
------
Peers report their blocks to each other (`holdings`): changes immediately, and the full list to a newcomer or
when a digest comparison shows a difference. A full list or a matching digest *confirms* a peer's report.
Until its current process has done that, a peer is sent no repairs, and its copies do not count.

`p2p.files.block_repair` makes and drops copies by these reports. Each copy is verified first, because a copy
of a damaged block would get a fresh, matching digest.

The blocks of an unnamed file are kept while its put makes progress: a block arriving at any peer extends the
retention of the earlier ones. If a put stalls for too long or a holder leaves, the name is refused until the
missing blocks have been resent. Blobs never get a name; `p2p.files.blobs.cache` drops those. A file that an
unfinished job reads counts as named (`p2p.files.job_inputs`).

Blocks arrive by puts (`p2p.files.block_puts`) and as copies; damaged ones are found by reading and by
scrubbing (`p2p.files.scrubbing`).

Reads and writes segments, through the store.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import InitVar, dataclass
from math import inf

from mapreduce.bitmaps import all_below, bitmap_bytes, bitmap_from, is_set, numbers_in
from mapreduce.engines.ring.replicas.broken_disks import broken_disks, without_broken
from mapreduce.engines.ring.replicas.link_shares import shares_of
from mapreduce.engines.ring.replicas.placement import blocks_ring, can_work, holders_ring
from membership.bounds import NodeId
from membership.ring import Ring
from p2p.blobs import is_blob
from p2p.blocks import attempt_of, block_of, is_file_id, targets
from p2p.core.context import Context
from p2p.files.absences import Absences
from p2p.files.anchor_trimming import AnchorTrimming
from p2p.files.blobs.cache import BlobCache
from p2p.files.blobs.mapped_blocks import MappedBlocks
from p2p.files.block_puts import BlockPuts
from p2p.files.block_repair import LOOK_PAUSE_S, BlockRepair
from p2p.files.catalogue import Catalogue
from p2p.files.copies import BlockCopies
from p2p.files.holdings import Holdings
from p2p.files.job_inputs import JobInputs
from p2p.files.outputs import new_files
from p2p.files.pack_trimming import PackTrimming
from p2p.files.replication import IN_USE_S, Peers
from p2p.files.suspect_review import SuspectReview
from p2p.messages import file_upkeep as u
from p2p.messages import files as f
from p2p.messages.entries import Entry
from p2p.packs import is_pack, pack_of, packed_id
from p2p.storage.body_checks import Finding
from p2p.storage.packed_blocks import files_in, find_in_pack, sources_of
from p2p.storage.segments import COPY_BYTES, FILE_STAGE
from p2p.storage.store import Store
from p2p.transfers.outgoing import Transfers
from p2p.transfers.repair_share import room_for_repairs

COMPARE_EVERY_S = 5.0
LEAST_COMPARE_S = 0.5
TRIM_PAUSE_S = 0.02
MAX_CACHED_TARGETS = 64
UNNAMED_S = 600.0  # the longest that a put may be silent between a block's arrival and the naming
NO_NAME_ANY_MORE_S = 60.0
MAX_ROW_BYTES = 256 << 10
ROW_BYTES = 48  # besides its bitmap


@dataclass(eq=False, repr=False)
class BlockReplicator:
    """The block management of one peer.

    Args:
        inputs: It knows the files that unfinished jobs read.
        transfers: It sends copies.
        catalogue: It is only read.
        absences: It says which absent peers are awaited.
        keeps_unnamed: No file is dropped for lacking a name, because some stored entries cannot be read.

    Attributes:
        is_behind: This peer may not know which files are named or read, so it drops none.
        stored_at_start: These jobs and files were on the disk when this peer started.
        staying: These members answer and are not leaving.
        peers: It describes the members and the awaited peers for `p2p.files.replication.decide`.
        room_bytes: Repairs may add this much to each peer. A peer that has not reported its room is missing.
        on_file_changed: It is called with each file that gets a name while it is held here, or that gains or
            loses blocks here.
    """

    _context: Context
    inputs: JobInputs
    _store: Store
    _transfers: Transfers
    _catalogue: Catalogue
    absences: Absences
    now: InitVar[float]
    keeps_unnamed: bool = False

    def __post_init__(self, now: float) -> None:
        self.is_behind = False
        self.on_file_changed: Callable[[str], None] = lambda _file: None
        self.puts = BlockPuts(self._context, self._store, self)
        self.cache = BlobCache(
            self._store, lambda file: self.wanted(file) is not None, lambda: self.is_behind
        )
        self.mapped = MappedBlocks(
            self._store,
            self.inputs.only_reader,
            lambda file: not (self.is_behind or self.cache.is_pinned(file)),
        )
        self._store.spares.drop_mapped_input = self.mapped.drop_one
        self._found_at_start = set(self._store.touched)
        self.stored_at_start = frozenset(self._store.jobs)
        self.holdings = Holdings()
        self.mine: dict[str, int] = {}
        self.copies_made = 0
        self._ring = Ring()
        self._ring_version = -1
        self._targets: dict[tuple[str, int, int], list[tuple[NodeId, ...]]] = {}
        self.copies = BlockCopies(self._context, self._store, self._transfers, self._copy_ended)
        self.repair = BlockRepair(self._context, self._store, self.inputs, self._transfers.share, self)
        self._duplicates = Duplicates(self._store)
        self._trimming = PackTrimming(
            self._store, self._catalogue, self._must_stay_whole, NO_NAME_ANY_MORE_S, UNNAMED_S
        )
        self._anchors = AnchorTrimming(self._store, self._may_move)
        self._suspects = SuspectReview(
            self._store, self, self._must_stay_whole, NO_NAME_ANY_MORE_S, UNNAMED_S
        )
        self._store.digest_of_packed = self._digest_of_packed
        self._view_version = -1
        self.staying: list[NodeId] = []
        self.peers = Peers.of(self._context.view, (), ())
        self.room_bytes: dict[NodeId, int] = {}
        self._sessions: dict[NodeId, int] = {}  # of the other members that answer
        self._confirmed_at: dict[NodeId, float] = {}
        self._compare_at = self._compared_at = now
        self._unnamed: dict[str, float] = {}
        self._was_named: set[str] = set()
        self._shares: dict[NodeId, float] = {}
        self._used_at: dict[str, float] = {}
        self._store.is_input = lambda file: pack_of(file) in self._used_at
        self._single: dict[str, bool] = {}

    # -- where blocks belong ---------------------------------------------------------------------------

    @property
    def ring(self) -> Ring:
        """The ring of the peers that accept copies."""
        self._follow_view()
        return self._ring

    def _follow_view(self) -> None:
        if self._ring_version != self._context.swim.version:
            self._ring_version = self._context.swim.version
            self._ring = holders_ring(self._context.view)
            self._shares = shares_of(self._context.view)
            self._targets.clear()

    def targets(self, file: str, blocks: int, copies: int) -> list[tuple[NodeId, ...]]:
        """Return the intended holders of each block of a file. Cached, as it is called for every block."""
        self._follow_view()
        key = (file, blocks, copies)
        if key not in self._targets:
            if len(self._targets) >= MAX_CACHED_TARGETS:
                self._targets.clear()
            self._targets[key] = targets(file, blocks, copies, blocks_ring(self._context.view, copies))
        return self._targets[key]

    # -- who holds what --------------------------------------------------------------------------------

    def on_holds(self, message: u.HoldsBlocks, sender: NodeId, now: float) -> None:
        """Handle a peer's report of its blocks."""
        rows = [(row.file, bitmap_from(row.blocks)) for row in message.rows]
        self._follow_members(now)
        if message.session < self._sessions.get(sender, 0):  # delayed, from before the sender's restart
            return
        before = self.holdings.of_peer(sender)
        for file, bits in rows:
            if bits & ~before.get(file, 0):
                self.put_goes_on(file, now)
        self._holders_changed(self.holdings.set(sender, rows, is_all=message.is_all))
        for file, bits in rows:
            self.copies.on_holds(sender, file, bits, now)
        self.room_bytes[sender] = message.room_bytes
        if message.is_all and not _is_full_frame(message.rows):
            self._confirm(sender, now)
        elif message.is_all:  # more frames may follow, and then a digest
            self._confirmed_at.pop(sender, None)
            self._review_peers(now)

    def on_compare(self, message: u.CompareBlocks, sender: NodeId, now: float) -> None:
        """Handle a digest of a peer's blocks."""
        self._follow_members(now)
        if message.room_bytes is not None:
            self.room_bytes[sender] = message.room_bytes
        if self.holdings.state(sender) == message.state:
            self._confirm(sender, now)
        else:
            self._context.send(sender, u.AskBlocks())
        if message.ends_waits:
            self.absences.give_up(self._context.view)
            self._review_peers(now)

    def _confirm(self, node: NodeId, now: float) -> None:
        is_first = node not in self._confirmed_at
        self._confirmed_at[node] = now
        if is_first:
            self._review_peers(now)

    def confirmed_at(self, node: NodeId) -> float:
        """When a peer has last confirmed its report."""
        return self._confirmed_at.get(node, -inf)

    def tell_all(self, to: NodeId) -> None:
        """Send a peer the full list of our blocks."""
        frames = list(_in_frames(self.mine))
        for number, rows in enumerate(frames):
            self._context.send(to, self._report(rows, is_all=number == 0))
        if _is_full_frame(frames[0]):
            self._compare_at = min(self._compare_at, self._compared_at + LEAST_COMPARE_S)

    def _report(self, rows: tuple[u.HeldFile, ...], *, is_all: bool) -> u.HoldsBlocks:
        session = self._context.swim.me.session
        return u.HoldsBlocks(rows=rows, is_all=is_all, room_bytes=self.own_room_bytes(), session=session)

    def own_room_bytes(self) -> int:
        """How much repairs may add to our store. Spare data would yield to them."""
        spare_bytes = self._store.spare_bytes()
        held_bytes = max(0, self._store.bytes_held - spare_bytes)
        return room_for_repairs(held_bytes, self._store.room_bytes() + spare_bytes)

    def peer_is_gone(self, node: NodeId, now: float) -> None:
        """Forget the copies of a peer that died or left."""
        self.holdings.forget(node)
        self.room_bytes.pop(node, None)
        self._sessions.pop(node, None)
        self._view_version = -1
        self.copies.peer_is_gone(node, now)

    def end_waits(self, now: float) -> frozenset[NodeId]:
        """Have all peers replace the copies of the absent ones now, on an operator's word; return those."""
        awaited = self.peers.awaited.union(self.absences.returning.ends)
        self.absences.give_up(self._context.view)
        self._review_peers(now)
        self._tell_others(u.CompareBlocks(state=self.holdings.state(self._context.me), ends_waits=True))
        return awaited.difference(self.peers.awaited, self.absences.returning.ends)

    def jobs_read(self, files: Iterable[str]) -> None:
        """Jobs have begun to read these files, so their repair may not wait."""
        self._holders_changed(files)

    def _holders_changed(self, files: Iterable[str]) -> None:
        for file in files:
            self._single.clear()
            self.repair.look_soon(file)

    def names_changed(self, named: Iterable[str] = ()) -> None:
        """Handle a catalogue change that named these files."""
        self.repair.look_soon()
        for file in dict.fromkeys(one for given in named for one in (given, pack_of(given))):
            if file not in self.mine:
                continue
            self._was_named.add(file)
            self.on_file_changed(file)
            if is_pack(file):
                self._trimming.note_names(file)
                self.repair.look_soon(file)

    def put_goes_on(self, file: str, now: float) -> None:
        """Keep an unnamed file's blocks longer, because its put has made progress."""
        self._trimming.put_goes_on(file)
        for one in (file, pack_of(file)):
            if one in self._unnamed:
                self._unnamed[one] = now

    def lacking(self, entry: Entry, among: Collection[NodeId]) -> int:
        """Return a bitmap of the blocks that no staying peer in `among` is known to hold.

        An output counts as one block, which is lacking if any of its files lacks one.
        """
        if entry.output is not None:
            return int(any(self.lacking(file, among) for file in new_files(entry)))
        held = 0
        for member in self._context.view.ring_members:
            if member.id in among and can_work(member):
                held |= self.holdings.bits(member.id, entry.file)
        return all_below(entry.blocks) & ~held

    def use(self, file: str, now: float) -> None:
        """A task of this peer reads the file: its blocks stay here for a while."""
        self._used_at[pack_of(file)] = now
        self.cache.use(file, self._context.clock.at(now))

    def is_in_use(self, file: str, now: float) -> bool:
        """Whether a task of this peer reads a file, or has lately."""
        return self.cache.is_pinned(file) or now - self._used_at.get(pack_of(file), -inf) < IN_USE_S

    def is_leased(self, file: str, now: float) -> bool:
        """Whether a client may still be sending a blob."""
        return self.inputs.is_leased(file, now)

    def staying_holders(self, file: str, block: int) -> list[NodeId]:
        """The holders of a block that answer and are not leaving."""
        return self.holdings.of(file, block, self.staying)

    def holders(self, file: str, block: int) -> list[NodeId]:
        """The known holders of a block: this peer first, and those with slower links last."""
        here = [member.id for member in self._context.view.ring_members]
        found = self.holdings.of(file, block, here)
        self._follow_view()
        return sorted(found, key=lambda node: (node != self._context.me, -self._shares.get(node, 1.0)))

    def has_single_copies(self, job: str) -> bool:
        """Whether a job reads a block that fewer than two peers hold and answer for."""
        if job not in self._single:
            heard = self._context.member_ids() - self._context.view.silent
            self._single[job] = any(
                all_below(row.blocks)
                & ~self.mapped.of(row.file)
                & ~self.holdings.with_copies(row.file, 2, heard)
                for row in self.inputs.of(job)
            )
        return self._single[job]

    def holds(self, file: str, block: int) -> bool:
        """Return whether a block is stored here."""
        attempt = attempt_of(block)
        return self._store.holds(file, FILE_STAGE, attempt) or bool(find_in_pack(self._store, file, attempt))

    def stored_bytes(self, file: str, block: int) -> int:
        """Return the size of our copy of a block, with the bytes around it that it brings along."""
        sources = sources_of(self._store, file, FILE_STAGE, attempt_of(block))
        return sum(source.entry.length for source in sources)

    def report_changes(self, now: float) -> None:
        """Report the changes in our store to all peers."""
        touched = [job for job in self._store.touched if is_file_id(job)]
        self._store.touched.clear()
        changed: dict[str, int] = {}
        for file in sorted(touched):
            bits = self._stored_blocks(file)
            if bits and not is_blob(file):
                self._unnamed[file] = now
            elif bits and file not in self._found_at_start:
                self.cache.use(file, self._context.clock.at(now))
            if bits != self.mine.get(file, 0):
                changed[file] = bits
                self._set_blocks(file, bits)
        self._found_at_start.clear()
        if changed:
            self._announce(changed)

    def _stored_blocks(self, file: str) -> int:
        """Return the bitmap of a file's blocks in our store, and note the duplicates."""
        if is_pack(file):  # trimming joins its segments
            return files_in(self._store, file) | self.holds(file, 0)
        bits = 0
        for stage, covers in self._store.held(file):
            if stage == FILE_STAGE:
                for attempt in covers.attempts:
                    if is_set(bits, block_of(attempt)):
                        self._duplicates.add(file, attempt)
                    bits |= 1 << block_of(attempt)
        return bits

    def _set_blocks(self, file: str, bits: int) -> None:
        self.on_file_changed(file)
        if bits:
            self.mine[file] = bits
            if self.wanted(file) is not None:
                self._was_named.add(file)
        else:
            del self.mine[file]
            self._unnamed.pop(file, None)
            self._was_named.discard(file)
            self._trimming.forget(file)

    def _announce(self, changed: dict[str, int]) -> None:
        self.holdings.set(self._context.me, changed.items(), is_all=False)
        self._holders_changed(changed)
        for rows in _in_frames(changed):
            self._tell_others(self._report(rows, is_all=False))

    def _tell_others(self, message: object) -> None:
        for member in self._context.view.ring_members:
            if member.id != self._context.me:
                self._context.send(member.id, message)

    # -- copies ----------------------------------------------------------------------------------------

    def _copy_ended(self, file: str, block: int, node: NodeId, is_stored: bool, now: float) -> None:
        if is_stored:
            self.copies_made += 1
            self._count_unreported(file, block, node)
        elif node in self._context.member_ids():
            self.repair.copy_failed(now)
        self._holders_changed([file])
        self.puts.no_more_awaited(file, block, node, now)

    def _count_unreported(self, file: str, block: int, node: NodeId) -> None:
        """Count a copy that a peer has taken from us, unless its report was quicker."""
        if is_set(self.holdings.bits(node, file), block):
            return
        if is_pack(file):
            self.holdings.set(node, [(file, self.mine.get(file, 0))], is_all=False)
        else:
            self.holdings.add(node, file, block)
        if node in self.room_bytes:
            self.room_bytes[node] -= self.stored_bytes(file, block)

    def _drop_unnamed(self, now: float) -> None:
        for file, since in list(self._unnamed.items()):
            if self._catalogue.of_file(file) is not None:
                self._unnamed[file] = now
                self._was_named.add(file)
                if is_pack(file):
                    self._trimming.review(file, self.mine[file], now)
                continue
            if self.inputs.is_leased(file, now):  # its put goes on, and may pause as long as any other
                self._unnamed[file] = now
                self._was_named.discard(file)
                continue
            if self.inputs.get(file) is not None:
                self._was_named.add(file)
                continue
            limit_s = NO_NAME_ANY_MORE_S if file in self._was_named else UNNAMED_S
            is_due = now - max(since, self._used_at.get(pack_of(file), -inf)) >= limit_s
            if is_due and not (self.keeps_unnamed or self.is_behind):
                self._store.drop_job(file)
        self._used_at = {file: at for file, at in self._used_at.items() if now - at < IN_USE_S}

    def _must_stay_whole(self, pack: str) -> bool:
        return self.keeps_unnamed or self.is_behind or self.inputs.is_read(pack) or pack in self._used_at

    def _may_move(self, file: str, now: float) -> bool:
        """Whether no task here reads a file, and it has as many copies as the present peers can keep."""
        entry = self.wanted(file)
        if entry is None or self.is_in_use(file, now):
            return False
        present = self.peers.present
        copies = max(1, min(entry.replicas, len(present)))
        return not all_below(entry.blocks) & ~self.holdings.with_copies(file, copies, present)

    def _digest_of_packed(self, file: str) -> bytes:
        entry = self._catalogue.of_file(file)
        return b"" if entry is None else entry.digest(0)

    def wanted_in(self, pack: str) -> int:
        """Return the bitmap of the files in our copy of a pack that must keep their copies."""
        return self.mine.get(pack, 0) & (~1 if self.inputs.is_read(pack) else self._catalogue.named_in(pack))

    def wanted(self, file: str) -> Entry | u.FileInUse | None:
        """Describe a file that must keep its copies: it has a name, or an unfinished job reads it."""
        named = self._catalogue.of_file(file)
        if named is not None and is_pack(file):
            return u.FileInUse(file=file, blocks=1, replicas=named.replicas)
        return named or self.inputs.get(file)

    def to_hand_over(self) -> int:
        """The number of our blocks that have too few copies on staying peers."""
        others = [one.id for one in self._context.view if one.id != self._context.me and can_work(one)]
        count = 0
        for file, mine in self.mine.items():
            entry = self.wanted(file)
            if entry is None:
                continue
            copies = min(entry.replicas, len(others))
            short = mine & ~self.holdings.with_copies(file, copies, others)
            if is_pack(file):
                packed = (packed_id(file, index) for index in numbers_in(short & self.wanted_in(file)))
                count += sum(not self.holdings.with_copies(one, copies, others) for one in packed)
            else:
                count += short.bit_count()
        return count

    # -- time ------------------------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        """Do what is due."""
        self._follow_members(now)
        if now >= self.absences.next_deadline():
            self._review_peers(now)
        self.puts.advance(now)
        self.copies.tick(now)
        self._suspects.tick(now)
        self._trimming.advance()  # first, so that a trim is reported before we grant another claim
        self._anchors.tick(now)
        if self._store.touched:
            self.report_changes(now)
        self._duplicates.advance()
        self.repair.tick(now)
        if now >= self._compare_at:
            self._compared_at = now
            self._compare_at = now + COMPARE_EVERY_S
            self._keep_house(now)

    def _follow_members(self, now: float) -> None:
        if self._view_version == self._context.swim.version:
            return
        self._view_version = self._context.swim.version
        self.holdings.broken = broken_disks(self._context.view)
        view = without_broken(self._context.view)
        heard = [member for member in view.ring_members if member.id not in view.silent]
        self.staying = [member.id for member in heard if can_work(member)]
        before = self._sessions
        self._sessions = {member.id: member.session for member in heard if member.id != self._context.me}
        unchanged = {node for node, session in self._sessions.items() if before.get(node) == session}
        self._confirmed_at = {node: at for node, at in self._confirmed_at.items() if node in unchanged}
        if self._store.touched:  # at our start, or we would report an empty store
            self.report_changes(now)
        for node in sorted(self._sessions.keys() - unchanged):
            # Both, since the peer that hears of the other first gets no answer.
            self.tell_all(node)
            self._context.send(node, u.AskBlocks())
        self._review_peers(now)

    def _review_peers(self, now: float) -> None:
        view = self._context.view
        reported = {self._context.me, *self._confirmed_at}
        self.absences.update(view, reported.intersection(self.staying), now)
        peers = Peers.of(view, reported, self.absences.awaited)
        self.holdings.keep_gone(peers.awaited.union(self.absences.returning.ends))
        if peers != self.peers:
            self.peers = peers
            self.inputs.announces_named = bool(peers.awaited)
            self.inputs.look_soon()
            self._single.clear()
            self.repair.start_over()

    def _keep_house(self, now: float) -> None:
        self._tell_others(
            u.CompareBlocks(state=self.holdings.state(self._context.me), room_bytes=self.own_room_bytes())
        )
        if moving := self.puts.moving():
            self._tell_others(u.PutsGoOn(files=moving))
        for file in moving:
            self.put_goes_on(file, now)
        self._single.clear()
        self.mapped.expire(now)
        self._drop_unnamed(now)
        store = self._store
        if store.unremoved:
            self._context.warn(f"a segment cannot be removed: {store.unremoved}")
            store.unremoved = ""
        self.puts.drop_idle(now)
        self.cache.review(self._context.clock.at(now), may_miss_jobs=self.absences.returning.may_hide_jobs)

    def next_deadline(self, now: float) -> float:
        """When to be ticked again."""
        if self.puts.has_work:
            return now
        if self._trimming:
            return now + TRIM_PAUSE_S
        if self._store.touched or self._duplicates:
            return min(
                now + LOOK_PAUSE_S, self._suspects.next_deadline(now), self._anchors.next_deadline(now)
            )
        return min(
            self.repair.next_deadline(now),
            self.absences.next_deadline(),
            self._compare_at,
            self._suspects.next_deadline(now),
            self._anchors.next_deadline(now),
            self.copies.next_deadline(),
        )

    def close(self) -> None:
        """Remove partially received blocks."""
        self.puts.close()
        self._trimming.close()
        self._anchors.close()


def _in_frames(held: dict[str, int]) -> Iterator[tuple[u.HeldFile, ...]]:
    """Split the holdings into at least one message."""
    rows: list[u.HeldFile] = []
    size = 0
    for file, bits in held.items():
        packed = bitmap_bytes(bits)
        rows.append(u.HeldFile(file=file, blocks=packed))
        size += len(packed) + ROW_BYTES
        if size >= MAX_ROW_BYTES or len(rows) >= f.FILES_AT_A_TIME:
            yield tuple(rows)
            rows = []
            size = 0
    if rows or not held:
        yield tuple(rows)


def _is_full_frame(rows: Collection[u.HeldFile]) -> bool:
    return len(rows) >= f.FILES_AT_A_TIME or sum(len(row.blocks) + ROW_BYTES for row in rows) >= MAX_ROW_BYTES


# -- duplicates -----------------------------------------------------------------------------------------
#
# Removes the second segment of a block that a store holds twice.
#
# A stored block is refused when it comes again (`p2p.transfers.inbound`). But two may arrive at once, and
# stores of release 0.8.0 have many. A duplicate goes only after the segment that stays was found intact.
# The replicator finds the duplicates, and calls `advance`.
#
# Reads and removes segments, through the store.

STEP_BYTES = 16 << 20  # read in one turn of the loop


class Duplicates:
    """The blocks that one store holds more than once."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._removals: dict[tuple[str, int], Iterator[Finding]] = {}

    def __bool__(self) -> bool:
        return bool(self._removals)

    def add(self, file: str, attempt: int) -> None:
        """Note a block that has several segments."""
        self._removals.setdefault((file, attempt), self._removing(file, attempt))

    def advance(self) -> None:
        """Verify a little more."""
        for _ in range(STEP_BYTES // COPY_BYTES):
            if not self._removals:
                return
            block, steps = next(iter(self._removals.items()))
            if next(steps, None) is None:
                del self._removals[block]

    def _removing(self, file: str, attempt: int) -> Iterator[Finding]:
        store = self._store
        with suppress(OSError):  # out of descriptors: the file's next change brings it back
            while (first := store.find(file, FILE_STAGE, attempt)) and store.duplicates_of_block(first.path):
                yield from store.checks.verifying(first.path)
                # A damaged segment has left the store by now, so it has no duplicates.
                for path in store.duplicates_of_block(first.path):
                    store.remove_segment(path, is_damaged=False)
