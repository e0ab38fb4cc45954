"""The ring file service of one peer: handles messages about names and blocks from clients and peers.

`p2p.files.naming` assigns names by the protocol in `p2p.files.catalogue`, and `p2p.files.block_replicator`
manages blocks. This module connects the two and answers queries. Requests about names wait until this peer
knows that it is not behind (`p2p.files.questions`). To keep catalogues equal, each peer compares its own with
one other peer's every `COMPARE_EVERY_S` (less often if it is large), and with a new member's immediately.

Reads and writes entries on disk.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache
from itertools import chain, filterfalse, islice
from pathlib import Path
from typing import Any, assert_never

from msgspec.structs import astuple, replace

from mapreduce.bitmaps import is_set
from mapreduce.engines.ring.replicas.broken_disks import BROKEN, FAILING
from mapreduce.engines.ring.replicas.placement import (
    DRAINING,
    FULL,
    KEEPS_RECORDS,
    can_hold,
    holders_ring,
    with_reserves,
)
from mapreduce.records.inputs.value_folders import outputs_around
from membership.bounds import NodeId
from membership.view import Member, View
from p2p.blobs import family_of
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.core.service import Origin
from p2p.core.table import JobTable
from p2p.files import history, outputs
from p2p.files.absences import Absences
from p2p.files.blobs.relatives import held_of_families
from p2p.files.block_replicator import BlockReplicator
from p2p.files.catalogue import REMOVAL_KEPT_S, Catalogue
from p2p.files.catching_up import CatchingUp
from p2p.files.comparing import Comparisons
from p2p.files.confirming import Confirming
from p2p.files.job_inputs import JobInputs
from p2p.files.lost_names import LostNames
from p2p.files.name_answers import NameAnswers
from p2p.files.name_bundles import SharedAnswer, send_bundled
from p2p.files.name_files import NameFiles
from p2p.files.name_writing import NameWriting
from p2p.files.naming import Named, Namings, Step, Told
from p2p.files.questions import HeldQuestions, Question
from p2p.files.roster import Roster
from p2p.files.scrub_file import SCRUB_FILE
from p2p.files.scrubbing import Scrubber
from p2p.files.shortfall import Shortfalls
from p2p.files.voter_file import VoterFile
from p2p.messages import file_upkeep as u
from p2p.messages import files as f
from p2p.messages.entries import Entry
from p2p.messages.jobs import BlocksReleased, ReleaseBlocks
from p2p.messages.keys import DISK_META, NAMES_META
from p2p.messages.ring import AskScrub
from p2p.messages.roles import Role
from p2p.reasons import FileReason
from p2p.storage.disk_watch import DiskWatch
from p2p.storage.full_mark import FullMark
from p2p.storage.reserve import DiskReserve
from p2p.storage.store import Store
from p2p.transfers.outgoing import Transfers
from p2p.transfers.repair_budget import RepairBudget
from p2p.transport.interface import Connection

COMPARE_EVERY_S = 5.0
# During a put catalogues nearly always differ, and then a comparison reads all names.
REST_PER_NAME_S = 0.002
LONGEST_REST_S = 120.0
FORGETS_AFTER_S = 30.0
"""A peer drops no removal and no file until it has been in touch with the voters for this long. In that time
those that missed a removal learn of it, and it learns which files jobs read."""

MAX_LEAST_VERSION = 1 << 60

_FROM_CLIENTS = {one.message for one in u.FILE_KINDS if one.role < Role.PEER} | {
    f.ForgetAbsent,
    AskScrub,
    ReleaseBlocks,
}


class RingFiles(JobPart):
    """This peer's service for ring files.

    Args:
        table: Its jobs may read files of the ring.
        is_over: It tells whether a job is known to have ended.
        transfers, repairs: See `BlockReplicator`.
        names: It stores the entries of the ring's files on disk. With None they stay in memory.
        reserve: It makes room for them on a full disk.
        rng: It is the only source of randomness.
        give_up_dead: It makes jobs stop counting the dead members, and returns them.
        counted_dead: It returns the dead members that jobs still count.
    """

    handles = frozenset[type](_FROM_CLIENTS).union(one.message for one in u.FILE_PEER_KINDS)

    def __init__(
        self,
        context: Context,
        table: JobTable,
        is_over: Callable[[str], bool],
        store: Store,
        transfers: Transfers,
        repairs: RepairBudget,
        names: NameFiles | None,
        reserve: DiskReserve,
        rng: random.Random,
        give_up_dead: Callable[[float], list[NodeId]],
        counted_dead: Callable[[View], list[Member]],
        now: float,
    ) -> None:
        self._context = context
        self._give_up_dead = give_up_dead
        self._rng = rng
        self.catalogue = Catalogue(filterfalse(outputs.is_stripped, names.load() if names else ()))
        self._catching_up = CatchingUp(has_run_before=self.has_names, now=now)
        self._view_version = -1
        self._comparisons = Comparisons(context, self.catalogue, self._drop_outdated)
        voter_file = VoterFile(
            None if names is None else names.directory, dict(context.swim.me.meta).get(DISK_META, "")
        )
        self.confirming = Confirming(
            context, self.catalogue, self._comparisons, voter_file, lambda: self._catching_up.is_done, now
        )
        self._questions = HeldQuestions(
            context,
            self.catalogue,
            self._catching_up,
            self.confirming,
            self._answer,
            lambda: self._writing.error,
            self._must_queue,
        )
        self._inputs = JobInputs(context, table, store, self.catalogue, is_over)
        voters = self.confirming.voters
        roster = Roster(None if names is None else names.directory)
        self._names = names
        self._lost_names = LostNames(context, names, self._comparisons, voters, roster)
        keeps_unnamed = self._lost_names.keeps_unnamed
        absences = Absences(context.swim.me, voters.own.nodes, voters.partings, now)
        absences.returning.forget(others_than={*voters.own.nodes, *(roster.peers or voters.partings)})
        self.blocks = BlockReplicator(
            context, self._inputs, store, transfers, self.catalogue, absences, now, keeps_unnamed
        )
        scrub_file = None if names is None else Path(names.directory).with_name(SCRUB_FILE)
        self._scrubber = Scrubber(
            store, repairs, context.warn, now, scrub_file, context.clock.at, self._scrub_names
        )
        self._writing = NameWriting(
            context, self.catalogue, names, self._names_changed, now, self.confirming.is_outdated, reserve
        )
        self._namings = Namings(rng, context.fresh_number, self.blocks.lacking)
        self._answers = NameAnswers(context, self.catalogue, self.blocks, self.confirming)
        self.shortfalls = Shortfalls(
            context, self.catalogue, self.blocks, self.confirming, roster, counted_dead
        )
        self._compare_at = self._rests_until = now
        self._known_peers: frozenset[NodeId] = frozenset()
        self._marks = OwnMarks(context, store, self._lost_names, now)
        self._ticked_at = self._out_of_touch_at = now

    @property
    def has_names(self) -> bool:
        """Whether any entry is stored here."""
        return bool(self.catalogue.rows("", 1))

    # -- messages --------------------------------------------------------------------------------------

    def receive(self, message: Any, origin: Origin, now: float) -> None:
        """Take a message of a type in `handles`."""
        if type(message) in _FROM_CLIENTS:
            if origin.connection is not None:
                self._on_client(message, origin.connection, now)
        else:
            self.on_peer(message, origin.node, now)

    def _on_client(self, question: Any, connection: Connection, now: float) -> None:
        number = question.number
        match question:
            case f.BeginPut() if (
                self.confirming.is_in_touch(now) and not self._answers.begun(question).reason
            ):
                self._context.answer(connection, f.PutBegun(number=number))  # the naming is checked
            case f.AskFiles(may_be_stale=True) if self.confirming.is_in_touch(now):
                self._context.answer(connection, self._answers.files(question, now))
            case f.BeginPut() | f.NameFile() | f.AskFiles() | f.AskFile() | f.AskMany() | f.NameMany():
                self._questions.take(question, connection, now)
            case f.ForgetAbsent():
                absent = [*self.confirming.forget_absent(now), *self.shortfalls.forget_absent()]
                absent = sorted({*absent, *self._give_up_dead(now), *self.blocks.end_waits(now)})
                self._context.answer(connection, f.AbsentForgotten(number=number, nodes=tuple(absent)))
            case f.AskTargets(file=file, first=first):
                lists = self.blocks.targets(file, question.blocks, question.replicas)
                lists = lists[first : first + f.TARGET_LISTS_AT_A_TIME]
                found = tuple([self._addresses(targets) for targets in lists])
                self._context.answer(connection, f.TargetsAre(number=number, first=first, rows=found))
            case f.PutBlock():
                self.blocks.puts.on_put(question, connection, now)
            case f.AbandonPut(file=file):
                self._tell_all(u.DropPut(file=file))
                self._context.answer(connection, f.PutAbandoned(number=number))
            case f.AskHolders(file=file, first=first):
                last = min(question.blocks, first + f.TARGET_LISTS_AT_A_TIME)
                held = [self._addresses(self.blocks.holders(file, block)) for block in range(first, last)]
                self._context.answer(connection, f.HoldersAre(number=number, first=first, rows=tuple(held)))
            case f.AskBlobs():
                self._lease(question, now)
                scarce = () if question.only_renews else self._scarce_blocks(question, now)
                self._context.answer(connection, f.BlobsLack(number=number, rows=scarce))
            case ReleaseBlocks():
                self._tell_all(u.BlocksMapped(job=question.job, rows=question.rows))
                self._context.answer(connection, BlocksReleased(number=number))
            case AskScrub():
                self._context.answer(connection, self._scrubber.answer(question, now))

    def _tell_all(self, message: object) -> None:
        """Send a message to all members, this one too."""
        for member in self._context.view.ring_members:
            self._context.send(member.id, message)

    def on_peer(self, message: Any, sender: NodeId, now: float) -> None:
        """Handle a message from a peer, which may be this one."""
        match message:
            case u.ClaimName() | u.NameClaimed() | u.UnclaimName() | u.KeepName() | u.NameKept():
                self._perform(self._on_naming(message, sender, now))
            case u.NameBundle():
                bundled = chain.from_iterable(astuple(message))
                self._perform([step for one in bundled for step in self._on_naming(one, sender, now)])
            case u.CompareNames():
                self._comparisons.on_compare(message, sender)
            case u.NamesHere() if self.confirming.has_met_all(now):
                self._comparisons.on_page(message, sender, now)
                self._go_on(now)
            case u.AskNames():
                self._comparisons.on_ask(message, sender)
            case u.CheckNames():
                self.confirming.on_check(message, sender, now)
            case u.NamesChecked():
                is_awaited = self.confirming.on_checked(message, sender, now)
                if is_awaited and not self._questions.on_checked(message.number, now):
                    self._go_on(now)
            case u.FilesInUse():
                self.blocks.jobs_read(self._inputs.hear(message, sender, now))
            case u.BlocksMapped():
                self.blocks.mapped.release(message.job, message.rows, now)
            case u.HoldsBlocks():
                self.blocks.on_holds(message, sender, now)
            case u.CompareBlocks():
                self.blocks.on_compare(message, sender, now)
                if message.ends_waits:
                    self.shortfalls.forget_absent()
            case u.CopyEqual():
                self.blocks.puts.on_copy_equal(message, now)
            case u.AskBlocks():
                self.blocks.tell_all(sender)
            case u.DropPut(file=file) if self.blocks.wanted(file) is None:
                self.blocks.puts.abort(file)
            case u.PutsGoOn(files=files):
                for file in files:
                    self.blocks.put_goes_on(file, now)

    def _on_naming(self, message: object, sender: NodeId, now: float) -> list[Step]:
        match message:
            case u.ClaimName(put=put):
                self.blocks.put_goes_on(put, now)
                self._writing.take(message, sender)
            case u.NameClaimed():
                if message.reason == FileReason.EXISTS or message.is_replaced:
                    # Catalogues may differ: the next tick compares ours with all.
                    self._known_peers = frozenset()
                return self._namings.on_claimed(message, sender, now)
            case u.UnclaimName(name=name, put=put):
                self._writing.unclaim(name, put, now)
            case u.KeepName():
                self._on_entry(message, sender, now)
            case u.NameKept():
                return self._namings.on_kept(message, sender, now)
        return []

    def peer_is_gone(self, node: NodeId, now: float) -> None:
        """A peer has died or left."""
        self.blocks.peer_is_gone(node, now)
        self._comparisons.peer_is_gone(node)
        self._inputs.peer_is_gone(node, now)
        self._perform(self._namings.peer_is_gone(node, now))

    # -- blobs -----------------------------------------------------------------------------------------

    def _lease(self, question: f.AskBlobs, now: float) -> None:
        replicas = question.replicas
        rows = [
            u.FileInUse(file=row.file, blocks=row.blocks, replicas=replicas, job=question.job)
            for row in question.rows
        ]
        self._inputs.lease(tuple(rows), now)

    def _scarce_blocks(self, question: f.AskBlobs, now: float) -> tuple[f.ScarceBlock, ...]:
        self.blocks.report_changes(now)
        copies = max(1, min(question.replicas, len(self.blocks.ring)))
        asked = ((row, block) for row in question.rows for block in row.covered)
        files = [row.file for row in question.rows]
        families = cache(lambda: held_of_families(self.blocks.holdings, files, self.blocks.staying))
        scarce = []
        for row, block in islice(asked, f.BLOB_BLOCKS_AT_A_TIME):
            holders = self.blocks.staying_holders(row.file, block)
            if len(holders) >= copies:
                continue
            nodes = holders or self.blocks.targets(row.file, row.blocks, question.replicas)[block]
            if not nodes:  # the input of a small job may use a full peer's reserve
                ring = holders_ring(with_reserves(self._context.view))
                nodes = ring.owners(row.file, question.replicas) if len(ring) else ()
            held = {} if holders else families()[family_of(row.file)]
            related = [
                node
                for node in dict.fromkeys([*nodes, *held])
                if is_set(held.get(node, 0), block) and node in self.blocks.ring
            ]
            scarce.append(
                f.ScarceBlock(
                    file=row.file,
                    block=block,
                    is_held=bool(holders),
                    addresses=self._addresses(dict.fromkeys([*related[:copies], *nodes])).addresses,
                    has_relative=bool(related),
                )
            )
        return tuple(scarce)

    # -- names -----------------------------------------------------------------------------------------

    def _answer(
        self, question: Question, connection: Connection, voters: tuple[NodeId, ...], now: float
    ) -> None:
        """Answer a question about names, now that this peer is not behind."""
        match question:
            case f.BeginPut():
                self._context.answer(connection, self._answers.begun(question))
            case f.NameFile():
                self._perform(self._name(question, connection, voters, now))
            case f.NameMany():
                self._name_many(question, connection, voters, now)
            case f.AskMany():
                self._context.answer(connection, self._answers.many(question))
            case f.AskFiles():
                refusal = self._lost_names.refusal(question, now)
                self._context.answer(connection, refusal or self._answers.files(question, now))
            case f.AskFile():
                self._context.answer(connection, self._answers.file(question))
            case _:
                assert_never(question)

    def _must_queue(self, question: Question) -> bool:
        """Changes to the files of one output are puts of one name, so they take turns."""
        if not isinstance(question, f.NameFile) or question.is_raw:
            return False
        output = self.catalogue.owner(question.entry.name)
        return output is not None and self._namings.is_open(output.name)

    def _name_many(
        self, question: f.NameMany, connection: Connection, voters: tuple[NodeId, ...], now: float
    ) -> None:
        shared = SharedAnswer(self._context, question, connection)
        steps: list[Step] = []
        for number, entry in enumerate(question.entries):
            one = f.NameFile(number=number, entry=entry, replaces=question.replaces, is_raw=question.is_raw)
            if self._must_queue(one):
                steps.append(Named((shared, number), entry, FileReason.BUSY))
            else:
                steps += self._name(one, shared, voters, now)
        self._perform(steps)

    def _name(
        self,
        question: f.NameFile,
        connection: Connection | SharedAnswer,
        voters: tuple[NodeId, ...],
        now: float,
    ) -> list[Step]:
        entry = question.entry
        replaces = question.replaces
        output = None if question.is_raw else self.catalogue.owner(entry.name)
        known = self.catalogue.known(entry.name)
        is_repeat = output is None and history.has_taken_effect(known, entry.file)
        peers = [member.id for member in self._context.view.ring_members]
        client = (connection, question.number)
        directory = entry.name.rpartition("/")[0]
        may_own = () if question.is_raw else (directory, *outputs_around(directory))
        for around in filter(None, map(self.catalogue.known, may_own)):
            if history.has_taken_effect(around, outputs.amendment_id(entry)):
                # It may be on too few peers yet, so it is written again.
                entry = replace(around, file=outputs.amendment_id(entry), version=around.version - 1)
                return self._namings.begin(entry, True, client, peers, now, voters=voters)
        reason, text = self._answers.refusal(question, is_repeat=is_repeat)
        if reason:
            return [Named(client, entry, reason, text)]
        is_replaced = is_repeat and known is not None and known.file != entry.file  # its blocks may be gone
        if not is_replaced and (lacking := self.blocks.lacking(entry, peers)):
            return [Named(client, entry, FileReason.LACKING, lacking=lacking)]
        if output is not None:
            entry, known, replaces = outputs.amended(output, entry), output, True
        # The peer sets the times, since the client's clock may be wrong.
        wall_s = self._context.clock.at(now)
        lasts_s = entry.expires_at_s - entry.made_at_s
        entry = replace(
            entry,
            made_at_s=self.confirming.voters.time_of_put(wall_s),
            expires_at_s=wall_s + lasts_s if entry.expires_at_s else 0.0,
            as_of_s=max((entry.output and entry.as_of_s) or wall_s, known.as_of_s if known else 0.0),
        )
        least = self._least_version(min(wall_s, entry.as_of_s)) if voters and not is_repeat else 0
        return self._namings.begin(entry, replaces, client, peers, now, voters=voters, least_version=least)

    def _least_version(self, time_s: float) -> int:
        """Return a ring time in milliseconds, which is above the versions of all forgotten entries."""
        return min(max(0, int(time_s * 1000)), MAX_LEAST_VERSION)

    def _on_entry(self, message: u.KeepName, sender: NodeId, now: float) -> None:
        if message.number < 0:
            if not self.confirming.has_met_all(now):
                return
            was_removed = self._lost_names.is_restored and self.confirming.refuses(message.entry, sender)
            is_refused = was_removed or outputs.is_stripped(message.entry)
            self._comparisons.on_entry(message.entry, sender, now, is_refused=is_refused)
            if is_refused:
                return
        self._writing.take(message, sender)

    def _drop_outdated(self, page: u.NamesHere, sender: NodeId) -> None:
        """Drop the names within a page that were removed while we were away, and forgotten since."""
        if self._lost_names.is_marked(sender):
            return
        theirs = {row.name for row in page.rows}
        dropped = []
        for entry in self.catalogue.between(page.after, page.last):
            if entry.name not in theirs and self.confirming.is_outdated(entry, sender):
                if self.catalogue.get(entry.name) is not None:
                    self._context.warn(f"{entry.name} was removed while this peer was away")
                self.catalogue.forget(entry.name)
                dropped.append(entry.name)
        self._remove(dropped)

    def _perform(self, steps: Sequence[Step]) -> None:
        send_bundled(self._context, [(step.to, step.message) for step in steps if isinstance(step, Told)])
        for step in steps:
            if isinstance(step, Told):
                continue
            connection, _ = step.client
            if isinstance(connection, SharedAnswer):
                connection.add(step.answer())
            else:
                self._context.answer(connection, step.answer())

    def _addresses(self, nodes: Iterable[NodeId]) -> f.TargetRow:
        members = [self._context.swim.get(node) for node in nodes]
        return f.TargetRow(addresses=tuple([member.address for member in members if member is not None]))

    # -- time ------------------------------------------------------------------------------------------

    def drain(self, now: float) -> None:
        """Announce that this peer is leaving, and hand over its blocks."""
        self._marks.drain(now)
        self._inputs.look_soon()
        self.confirming.drain(now)

    def has_handed_over(self, now: float) -> bool:
        """Whether staying peers have our blocks and our names."""
        return self.blocks.repair.has_handed_over(now) and self.confirming.has_handed_over(now)

    def tick(self, now: float) -> None:
        """Do what is due."""
        self._ticked_at = now
        if not self.confirming.is_in_touch(now):  # before a check can pass: we may have been paused
            self._out_of_touch_at = now
        self.blocks.is_behind = now - self._out_of_touch_at < FORGETS_AFTER_S
        self._writing.write(now)
        here = [member.id for member in self._context.view.ring_members]
        if self._namings.next_deadline() <= now:
            self._perform(self._namings.tick(here, now))
        self._go_on(now)
        newcomers = frozenset(here) - self._known_peers
        if newcomers:
            self._inputs.look_soon()
        self._known_peers = frozenset(here)
        if now >= self._compare_at:
            self._compare_at = now + COMPARE_EVERY_S
            if here and now >= self._rests_until:
                self._rests_until = now + min(LONGEST_REST_S, REST_PER_NAME_S * self.catalogue.count)
                newcomers |= {self._rng.choice(here)}
            self._forget_old(now)
        for node in sorted(newcomers):
            if node != self._context.me:
                self._context.send(node, u.CompareNames(state=self.catalogue.state))
        if now >= self._marks.due_at:
            self._lost_names.review(now, has_joined=self._catching_up.is_done)
            self.blocks.keeps_unnamed = self._lost_names.keeps_unnamed
            self._marks.update(now)
            self.shortfalls.save()
        self.blocks.jobs_read(self._inputs.tick(now))
        self.blocks.tick(now)
        self._scrubber.tick(now)

    def _go_on(self, now: float) -> None:
        """Advance comparisons, checks and the questions that wait for them."""
        self._comparisons.tick(now)
        self._catch_up(now)
        self.confirming.tick(now)
        self._questions.tick(now)

    def _catch_up(self, now: float) -> None:
        if self._catching_up.is_done:
            return
        self._view_version = self._context.swim.version
        others = [member.id for member in self._context.view.ring_members if member.id != self._context.me]
        for node in filter(self._comparisons.has_all_of, others):
            self._catching_up.compared(node)
        self._catching_up.progressed(self._comparisons.progressed_at)
        # The only voter need not wait for the peers that it has gone on without.
        is_joining = self._context.swim.is_joining and self.confirming.voters.own.nodes != (self._context.me,)
        self._catching_up.look(others, now, is_joining=is_joining)
        if self.confirming.has_met_all(now):
            for node in others:
                self._comparisons.want(node, now)

    @property
    def is_behind(self) -> bool:
        """Whether this peer may lack names, or not know all jobs."""
        return self.blocks.is_behind

    def withdraw(self, entry: Entry, now: float) -> None:
        """Remove a cached file. All peers are told at once, or a client would think it need not send it."""
        removal = history.withdrawal(entry, self._context.clock.at(now) + REMOVAL_KEPT_S)
        for node in sorted(self._context.member_ids()):
            self._context.send(node, u.KeepName(number=-1, entry=removal))

    def lease_files(self, entries: Sequence[Entry], now: float) -> None:
        """Tell all peers that an unfinished job needs these files."""
        rows = [u.FileInUse(file=one.file, blocks=one.blocks, replicas=one.replicas) for one in entries]
        for start in range(0, len(rows), f.FILES_AT_A_TIME):
            self._inputs.lease(tuple(rows[start : start + f.FILES_AT_A_TIME]), now)

    def is_in_use(self, file: str) -> bool:
        """Whether some peer has lately said that an unfinished job needs a file."""
        return self._inputs.get(file) is not None

    def _forget_old(self, now: float) -> None:
        self.catalogue.drop_claims(now)
        self._writing.tidy_claims(now)
        if self.confirming.is_in_touch(now):
            self._writing.evict_hidden(now)
        forgets = not self.blocks.is_behind
        forgotten = self.catalogue.expire(self._context.clock.expires(now), forgets=forgets)
        self._remove([entry.name for entry in forgotten])
        self._inputs.look_soon()  # a name may have expired

    def _remove(self, names: Sequence[str]) -> None:
        if not names:
            return
        try:
            self._writing.remove(*names)
        except OSError as error:  # they reappear after a restart
            shown = f"entry of {names[0]}" if len(names) == 1 else f"entries of {len(names)} names"
            self._context.warn(f"the {shown} cannot be removed: {error.strerror or error}")
        self._names_changed()

    def _scrub_names(self) -> Iterator[bool]:
        if self._names is not None:
            names = [entry.name for entry in self.catalogue.between("", "")]
            yield from self._names.scrubbing(names, self.catalogue.known)

    def _names_changed(self, named: Iterable[str] = ()) -> None:
        self.blocks.names_changed(named)
        self._inputs.look_soon()

    def next_deadline(self) -> float:
        """When to be ticked again."""
        now = self._ticked_at
        is_new = not self._catching_up.is_done and self._view_version != self._context.swim.version
        if self._writing or is_new:
            return now
        return min(
            self._namings.next_deadline(),
            self._compare_at,
            self._marks.due_at,
            self._catching_up.next_deadline(now),
            self._comparisons.next_deadline(),
            self.confirming.next_deadline(now),
            self._questions.next_deadline(),
            self._inputs.next_deadline(),
            self.blocks.next_deadline(now),
            self._scrubber.due_at,
        )


# -- own marks ------------------------------------------------------------------------------------------
#
# Tells the ring, by marks in this peer's gossiped meta, whether it takes copies.
#
# A peer is marked while its disk is full (`placement.FULL`) or failing (`placement.FAILING`), or while it is
# leaving. It is then not chosen for copies, until there is space again or a disk probe succeeds. The marks
# also say if the disk cannot be read (`p2p.storage.disk_watch`), or has lost names (`p2p.files.lost_names`).
#
# Probes the disk, through the store.

MARKS_EVERY_S = 1.0
PROBE_DISK_EVERY_S = 30.0


class OwnMarks:
    """This peer's marks. The file service calls `update` at `due_at`."""

    def __init__(self, context: Context, store: Store, lost_names: LostNames, now: float) -> None:
        self._context = context
        self._store = store
        self._lost_names = lost_names
        self.due_at = now
        self._probe_disk_at = now
        self._disk_watch = DiskWatch(store.directory, store.threads, context.warn, now)
        self._is_draining = False
        self._full_mark = FullMark()

    def drain(self, now: float) -> None:
        """Announce that this peer is leaving."""
        self._is_draining = True
        self.update(now)

    def update(self, now: float) -> None:
        """Look at the disk, and gossip the marks if they have changed."""
        self.due_at = now + MARKS_EVERY_S
        ours = (NAMES_META, FULL, FAILING, DRAINING)
        marks = {name: value for name, value in self._context.swim.me.meta if name not in ours}
        marks |= self._disk_marks(now)
        if self._lost_names.mark:
            marks[NAMES_META] = self._lost_names.mark
            if FAILING in marks:  # a record has no room for all three, and this one also keeps copies away
                marks.pop(FULL, None)
        if self._is_draining:
            marks[DRAINING] = "1"
        meta = tuple(sorted(marks.items()))
        if meta != self._context.swim.me.meta and not self._context.swim.stopped:
            self._context.set_own_meta(meta, now)

    def _disk_marks(self, now: float) -> dict[str, str]:
        was_broken = self._disk_watch.broken
        self._disk_watch.tick(now)
        if was_broken and not self._disk_watch.broken:
            self._store.suspects.want_checks()
        if self._disk_watch.broken:
            self._probe_disk_at = now  # the writes that failed meanwhile say nothing once it is back
            return {FAILING: BROKEN + self._disk_watch.broken}
        marks = {}
        if self._is_full(now):
            marks[FULL] = KEEPS_RECORDS if self._store.has_room_for_records() else "1"
        if failing := self._failing(now):
            marks[FAILING] = failing
        return marks

    def _is_full(self, now: float) -> bool:
        others = (member for member in self._context.view.ring_members if member.id != self._context.me)
        return self._full_mark.update(
            self._store.refusals,
            now,
            is_full=self._store.is_full(),
            others_take_copies=any(map(can_hold, others)),
            has_recovered=self._store.has_recovered(),
        )

    def _failing(self, now: float) -> str:
        """Return the error of a failing disk, or "". A failing disk is probed periodically."""
        store = self._store
        if not store.failing:
            self._probe_disk_at = now + PROBE_DISK_EVERY_S
        elif now >= self._probe_disk_at:
            self._probe_disk_at = now + PROBE_DISK_EVERY_S
            store.probe()
        return store.failing
