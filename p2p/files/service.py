"""The ring file service of one peer: handles messages about names and blocks from clients and peers.

`p2p.files.naming` assigns names by the protocol in `p2p.files.catalogue`, and `p2p.files.block_keeper`
manages blocks. This module connects the two and answers queries. Requests about names wait until this peer
may take part (`p2p.files.catching_up`). To keep catalogues equal, each peer compares its own with one other
peer's every `COMPARE_EVERY_S`, and with a new member's immediately.

It also marks this peer's gossiped meta when the disk is full (`placement.FULL`) or failing
(`placement.FAILING`). The peer is then not chosen for copies until there is space again or a disk probe
succeeds.

Reads and writes entries on disk.
"""

from __future__ import annotations

import random
from collections.abc import Iterable
from typing import Any, assert_never

from msgspec.structs import replace

from mapreduce.copies.placement import DRAINING, FAILING, FULL, why_no_holder
from mapreduce.worker.worker import Worker
from membership.view import NodeId
from p2p.engine.context import Context
from p2p.engine.part import JobPart
from p2p.engine.service import Origin
from p2p.engine.table import JobTable
from p2p.files.block_keeper import BlockKeeper
from p2p.files.catalogue import Catalogue, why_no_name
from p2p.files.catching_up import CatchingUp
from p2p.files.name_files import NameFiles
from p2p.files.name_writing import NameWriting
from p2p.files.naming import Named, Namings, Step, Told
from p2p.messages import files as f
from p2p.messages.entries import Entry
from p2p.messages.ring import AskScrub
from p2p.reasons import FileReason
from p2p.storage.store import Store
from p2p.transfers.outgoing import Transfers
from p2p.transfers.repair_budget import RepairBudget
from p2p.transport.interface import Connection

__all__ = ["RingFiles"]

COMPARE_EVERY_S = 5.0
MARKS_EVERY_S = 1.0
PROBE_DISK_EVERY_S = 30.0
MAX_WAITING = 4_096
NO_STATE = b"\xff" * 16  # matches no catalogue, so the receiver sends its names

_FROM_CLIENTS = (
    f.BeginPut,
    f.AskPlaces,
    f.PutBlock,
    f.NameFile,
    f.AskFiles,
    f.AskFile,
    f.AskHolders,
    AskScrub,
)
_AMONG_PEERS = (
    f.ClaimName,
    f.NameClaimed,
    f.UnclaimName,
    f.KeepName,
    f.NameKept,
    f.CompareNames,
    f.NamesHere,
    f.AskNames,
    f.HoldsBlocks,
    f.CompareBlocks,
    f.AskBlocks,
    f.PutsGoOn,
)


class RingFiles(JobPart):
    """This peer's service for ring files.

    Args:
        context: this peer.
        table, worker, transfers, repairs: see `BlockKeeper`.
        store: holds the blocks.
        names: entries on disk; None: they are kept in memory only.
        rng: the only source of randomness.
    """

    handles = frozenset((*_FROM_CLIENTS, *_AMONG_PEERS))

    def __init__(
        self,
        context: Context,
        table: JobTable,
        worker: Worker,
        store: Store,
        transfers: Transfers,
        repairs: RepairBudget,
        names: NameFiles | None,
        rng: random.Random,
        *,
        now: float,
    ) -> None:
        self._context = context
        self._store = store
        self._rng = rng
        self.catalogue = Catalogue(names.load() if names is not None else ())
        self._catching_up = CatchingUp(had_life=bool(self.catalogue.rows("", 1)), now=now)
        self._view_version = -1
        self._waiting: list[tuple[f.NameFile | f.ClaimName, Origin]] = []
        keeps_unnamed = names is not None and bool(names.unknown)
        self.blocks = BlockKeeper(
            context,
            table,
            worker,
            store,
            transfers,
            repairs,
            self.catalogue,
            now,
            keeps_unnamed=keeps_unnamed,
        )
        self._writing = NameWriting(context, self.catalogue, names, self.blocks.names_changed, now)
        self._namings = Namings(rng, context.fresh_number, self.blocks.lacking)
        self._compare_at = now
        self._known_peers: frozenset[NodeId] = frozenset()
        self._marks_at = now
        self._probe_disk_at = now
        self._is_draining = False
        self._ticked_at = now

    @property
    def has_names(self) -> bool:
        """Whether any entry is kept here."""
        return bool(self.catalogue.rows("", 1))

    # -- messages --------------------------------------------------------------------------------------

    def receive(self, message: Any, origin: Origin, now: float) -> None:
        """Take a message of a type in `handles`."""
        if isinstance(message, f.NameFile | f.ClaimName) and not self._catching_up.is_done:
            if len(self._waiting) < MAX_WAITING:  # otherwise the sender retries
                self._waiting.append((message, origin))
            return
        if isinstance(message, _FROM_CLIENTS):
            if origin.connection is not None:
                self._on_client(message, origin.connection, now)
        else:
            self.on_peer(message, origin.node, now)

    def _on_client(self, question: Any, connection: Connection, now: float) -> None:
        number = question.number
        match question:
            case f.BeginPut():
                self._context.answer(connection, self._begun(question))
            case f.AskPlaces(file=file, first=first):
                rows = self.blocks.places(file, question.blocks, question.replicas)
                rows = rows[first : first + f.PLACES_AT_A_TIME]
                found = tuple([self._addresses(row) for row in rows])
                self._context.answer(connection, f.PlacesAre(number=number, first=first, rows=found))
            case f.PutBlock():
                self.blocks.puts.on_put(question, connection, now)
            case f.NameFile():
                self._name(question, connection, now)
            case f.AskFiles():
                self._context.answer(connection, self._list(question, now))
            case f.AskFile(name=name):
                entry = self.catalogue.get(name)
                near = self.catalogue.near(name) if entry is None else ""
                self._context.answer(connection, f.FileIs(number=number, entry=entry, near=near))
            case f.AskHolders(file=file, first=first):
                last = min(question.blocks, first + f.PLACES_AT_A_TIME)
                held = [self._addresses(self.blocks.holders(file, block)) for block in range(first, last)]
                self._context.answer(connection, f.HoldersAre(number=number, first=first, rows=tuple(held)))
            case AskScrub():
                self._context.answer(connection, self.blocks.scrubbed(question, now))

    def on_peer(self, message: Any, sender: NodeId, now: float) -> None:
        """Handle a message from a peer, which may be this one."""
        match message:
            case f.ClaimName(put=put):
                self.blocks.put_goes_on(put, now)
                self._writing.take(message, sender)
            case f.NameClaimed():
                if message.reason == FileReason.EXISTS:
                    # Catalogues may differ: the next tick compares ours with all.
                    self._known_peers = frozenset()
                self._perform(self._namings.on_claimed(message, sender, now))
            case f.UnclaimName(name=name, put=put):
                self._waiting = [
                    (one, origin)
                    for one, origin in self._waiting
                    if not (isinstance(one, f.ClaimName) and one.put == put)
                ]
                self._writing.unclaim(name, put, now)
            case f.KeepName():
                self._writing.take(message, sender)
            case f.NameKept():
                self._perform(self._namings.on_kept(message, sender, now))
            case f.CompareNames(state=state):
                if state != self.catalogue.state:
                    self._tell_names("", sender)
            case f.NamesHere():
                better, wanted = self.catalogue.compare(message.rows, message.after, message.last)
                for entry in better[: f.NAMES_AT_A_TIME]:
                    self._context.say(sender, f.KeepName(number=-1, entry=entry))
                if wanted or message.last:
                    names = tuple(wanted[: f.NAMES_AT_A_TIME])
                    self._context.say(sender, f.AskNames(names=names, more_after=message.last))
                else:
                    self._catching_up.compared(sender)
                    self._catch_up(now)
            case f.AskNames(names=names, more_after=more_after):
                for name in names:
                    known = self.catalogue.known(name)
                    if known is not None:
                        self._context.say(sender, f.KeepName(number=-1, entry=known))
                if more_after:
                    self._tell_names(more_after, sender)
            case f.HoldsBlocks():
                self.blocks.on_holds(message, sender, now)
            case f.CompareBlocks():
                self.blocks.on_compare(message, sender)
            case f.AskBlocks():
                self.blocks.tell_all(sender)
            case f.PutsGoOn(files=files):
                for file in files:
                    self.blocks.put_goes_on(file, now)

    def peer_is_gone(self, node: NodeId, now: float) -> None:
        """A peer has died or left."""
        self.blocks.peer_is_gone(node)
        self._perform(self._namings.peer_is_gone(node, now))

    # -- names -----------------------------------------------------------------------------------------

    def _begun(self, question: f.BeginPut) -> f.PutBegun:
        number, name = question.number, question.name
        reason = why_no_name(name)
        if reason:
            return f.PutBegun(
                number=number, reason=FileReason.NAME, text=f"{name!r} is not a valid file name: {reason}"
            )
        if self.catalogue.get(name) is not None and not question.replaces:
            text = f"{name} exists already: choose another name, or replace it with --force"
            return f.PutBegun(number=number, reason=FileReason.EXISTS, text=text)
        if not len(self.blocks.ring):
            text = why_no_holder(self._context.swim.view)
            return f.PutBegun(number=number, reason=FileReason.FULL, text=text)
        return f.PutBegun(number=number)

    def _name(self, question: f.NameFile, connection: Connection, now: float) -> None:
        entry = question.entry
        reason, text = self._refusal(entry)
        if reason:
            self._context.answer(connection, f.FileNamed(number=question.number, reason=reason, text=text))
            return
        peers = [member.id for member in self._context.view.ring_members]
        client = (connection, question.number)
        if lacking := self.blocks.lacking(entry, peers):
            self._perform([Named(client, entry, FileReason.LACKING, lacking=lacking)])
            return
        # The peer sets the times, since the client's clock may be wrong.
        wall_s = self._context.clock.at(now)
        lasts_s = entry.expires_at_s - entry.made_at_s
        entry = replace(entry, made_at_s=wall_s, expires_at_s=wall_s + lasts_s if entry.expires_at_s else 0.0)
        self._perform(self._namings.begin(entry, question.replaces, client, peers, now))

    def _refusal(self, entry: Entry) -> tuple[FileReason, str]:
        name = entry.name
        if why := why_no_name(name):
            return FileReason.NAME, f"{name!r} is not a valid file name: {why}"
        known, standing = self.catalogue.known(name), self.catalogue.get(name)
        is_said_again = known is not None and known.file == entry.file
        if entry.is_removal and not is_said_again and standing is None:
            near = self.catalogue.near(name)
            hint = f"; did you mean {near}?" if near else ""
            return FileReason.UNKNOWN, f"no file {name} is on the ring{hint}"
        return FileReason.NONE, ""

    def _tell_names(self, after: str, to: NodeId) -> None:
        rows = self.catalogue.rows(after, f.NAMES_AT_A_TIME)
        last = rows[-1].name if len(rows) == f.NAMES_AT_A_TIME else ""
        self._context.say(to, f.NamesHere(rows=tuple(rows), after=after, last=last))

    def _list(self, question: f.AskFiles, now: float) -> f.FilesAre:
        here = [member.id for member in self._context.view.ring_members]
        rows: list[f.FileRow] = []
        time_s = self._context.clock.at(now)
        for entry in self.catalogue.entries(question.prefix, question.after):
            if len(rows) == f.FILES_AT_A_TIME:
                return f.FilesAre(number=question.number, rows=tuple(rows), more=True)
            rows.append(
                f.FileRow(
                    name=entry.name,
                    file=entry.file,
                    size_bytes=entry.size_bytes,
                    blocks=entry.blocks,
                    replicas=entry.replicas,
                    copies=self.blocks.holdings.copies(entry, here),
                    made_at_s=entry.made_at_s,
                    expires_at_s=entry.expires_at_s,
                    age_s=max(0.0, time_s - entry.made_at_s),
                    left_s=max(0.0, entry.expires_at_s - time_s) if entry.expires_at_s else -1.0,
                )
            )
        return f.FilesAre(number=question.number, rows=tuple(rows), more=False)

    def _perform(self, steps: Iterable[Step]) -> None:
        for step in steps:
            match step:
                case Told(to=to, message=message):
                    self._context.say(to, message)
                case Named(client=(connection, number), entry=entry, lacking=lacking) if lacking:
                    count = lacking.bit_count()
                    text = f"{entry.name}: no peer holds {count} of its {entry.blocks} blocks any more"
                    packed = lacking.to_bytes((entry.blocks + 7) // 8, "little")
                    answer = f.FileNamed(number=number, reason=step.reason, text=text, lacking=packed)
                    self._context.answer(connection, answer)
                case Named(client=(connection, number), reason=reason, text=text):
                    self._context.answer(connection, f.FileNamed(number=number, reason=reason, text=text))
                case _:
                    assert_never(step)

    def _addresses(self, nodes: Iterable[NodeId]) -> f.PlaceRow:
        members = [self._context.swim.get(node) for node in nodes]
        return f.PlaceRow(addresses=tuple([member.address for member in members if member is not None]))

    # -- time ------------------------------------------------------------------------------------------

    def drain(self, now: float) -> None:
        """Announce that this peer is leaving, and hand over its blocks."""
        self._is_draining = True
        self._say_marks(now)

    def tick(self, now: float) -> None:
        """Do what is due."""
        self._ticked_at = now
        self._writing.write(now)
        here = [member.id for member in self._context.view.ring_members]
        if self._namings.next_deadline() <= now:
            self._perform(self._namings.tick(here, now))
        self._catch_up(now)
        newcomers = frozenset(here) - self._known_peers
        self._known_peers = frozenset(here)
        if now >= self._compare_at:
            self._compare_at = now + COMPARE_EVERY_S
            newcomers |= {self._rng.choice(here)} if here else set()
            self._forget_old(now)
        for node in sorted(newcomers):
            if node != self._context.me:
                self._context.say(node, f.CompareNames(state=self.catalogue.state))
        if now >= self._marks_at:
            self._say_marks(now)
        self.blocks.tick(now)

    def _catch_up(self, now: float) -> None:
        if self._catching_up.is_done:
            return
        self._view_version = self._context.swim.version
        others = [member.id for member in self._context.view.ring_members if member.id != self._context.me]
        for node in self._catching_up.look(others, now, is_joining=self._context.swim.is_joining):
            self._context.say(node, f.CompareNames(state=NO_STATE))
        if self._catching_up.is_done:
            waiting, self._waiting = self._waiting, []
            for message, origin in waiting:
                self.receive(message, origin, now)

    def _forget_old(self, now: float) -> None:
        self.catalogue.drop_claims(now)
        self._writing.tidy_claims(now)
        for entry in self.catalogue.expire(self._context.clock.expires(now)):
            try:
                self._writing.remove(entry.name)
            except OSError as error:  # it reappears after a restart, still expired
                self._context.warn(f"the entry of {entry.name} cannot be removed: {error.strerror or error}")
            self.blocks.names_changed()

    def _say_marks(self, now: float) -> None:
        """Gossip whether this peer accepts copies."""
        self._marks_at = now + MARKS_EVERY_S
        ours = (FULL, FAILING, DRAINING)
        marks = {name: value for name, value in self._context.swim.me.meta if name not in ours}
        if self._store.is_full():
            marks[FULL] = "1"
        if failing := self._failing(now):
            marks[FAILING] = failing
        if self._is_draining:
            marks[DRAINING] = "1"
        meta = tuple(sorted(marks.items()))
        if meta != self._context.swim.me.meta and not self._context.swim.stopped:
            self._context.say_of_ourselves(meta, now)

    def _failing(self, now: float) -> str:
        """Return the error of a failing disk, or "". A failing disk is probed periodically."""
        store = self._store
        if not store.failing:
            self._probe_disk_at = now + PROBE_DISK_EVERY_S
        elif now >= self._probe_disk_at:
            self._probe_disk_at = now + PROBE_DISK_EVERY_S
            store.probe()
        return store.failing

    def next_deadline(self) -> float:
        """When to be ticked again."""
        now = self._ticked_at
        is_new = not self._catching_up.is_done and self._view_version != self._context.swim.version
        if self._writing or is_new:
            return now
        return min(
            self._namings.next_deadline(),
            self._compare_at,
            self._marks_at,
            self._catching_up.next_deadline(now),
            self.blocks.next_deadline(now),
        )
