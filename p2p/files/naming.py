"""The coordinator's side of the naming protocol described in `p2p.files.catalogue`.

    claim the name at all peers  ->  a majority grants  ->  send the entry to all  ->  a majority has it
                                 ->  too few            ->  release the grants; retry later or refuse
                                 ->  too few know the highest version  ->  claim again with that version

A peer that leaves gracefully hands over only the blocks of named files. So before the entry is written, each
block must be held by a peer that is staying. The put succeeds only when a holder of each block has the entry,
and will therefore hand the block over. Otherwise the client is told which blocks to resend.

If another put is claiming the same name ("busy"), the naming is tried up to `TRIES` times with random pauses.
The same holds if a minority has another file of the name while other peers grant it. Those may have this
put's entry from an earlier try, so "exists" could be false; the coordinator compares catalogues with all
of them before it tries again.
If peers do not answer, it fails with "quorum" and names them. Retrying with the same entry is idempotent:
peers recognise their own grants and entries, and a put that has been replaced since (`p2p.files.history`).

All members are asked, since any may hold blocks, but only the voters count (`p2p.files.voters`).

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field
from math import inf

from msgspec.structs import replace

from mapreduce.engines.ring.replicas.placement import NAMED
from mapreduce.errors import Cause
from membership.bounds import NodeId
from p2p.files.catalogue import WRITE_WITHIN_S
from p2p.files.history import with_history
from p2p.files.name_bundles import SharedAnswer
from p2p.messages.entries import Entry
from p2p.messages.file_upkeep import ClaimName, KeepName, NameClaimed, NameKept, UnclaimName
from p2p.messages.files import FileNamed
from p2p.reasons import FileReason
from p2p.transport.interface import Connection

ROUND_LIMIT_S = 2.0
TRIES = 5
PAUSE_S = 0.2
MAX_NAMINGS = 2_048

Client = tuple[Connection | SharedAnswer, int]  # with the number of its question
ToPeer = ClaimName | UnclaimName | KeepName


@dataclass(frozen=True, slots=True)
class Told:
    """Send this to a peer."""

    to: NodeId
    message: ToPeer


@dataclass(frozen=True, slots=True)
class Named:
    """The result of a naming. `reason` is NONE on success; `lacking` is a bitmap of blocks to resend."""

    client: Client
    entry: Entry
    reason: FileReason = FileReason.NONE
    text: str = ""
    lacking: int = 0
    cause: Cause = Cause.OTHER

    def answer(self) -> FileNamed:
        """Return the message for the client."""
        _, number = self.client
        if not self.lacking:
            return FileNamed(number=number, reason=self.reason, text=self.text, cause=self.cause)
        entry = self.entry
        text = f"{entry.name}: no peer holds {self.lacking.bit_count()} of its {entry.blocks} blocks any more"
        packed = self.lacking.to_bytes((entry.blocks + 7) // 8, "little")
        return FileNamed(number=number, reason=self.reason, text=text, lacking=packed)


Step = Told | Named


@dataclass(slots=True)
class Naming:
    """A naming in progress. `is_writing` marks its second phase."""

    number: int
    entry: Entry
    replaces: bool
    client: Client
    peers: tuple[NodeId, ...]
    began_at: float
    due_at: float
    tries: int = 1
    is_writing: bool = False
    is_paused: bool = False
    waiting: set[NodeId] = field(default_factory=set)
    agreed: set[NodeId] = field(default_factory=set)
    versions: dict[NodeId, int] = field(default_factory=dict)
    least_version: int = 0
    reasons: list[str] = field(default_factory=list)
    unwritable: set[NodeId] = field(default_factory=set)  # the voters that could not save the claim
    unkept: list[tuple[NodeId, NameKept]] = field(default_factory=list)
    voters: tuple[NodeId, ...] = ()
    grants: list[NameClaimed] = field(default_factory=list)
    replaced_at: set[NodeId] = field(default_factory=set)

    @property
    def counting(self) -> tuple[NodeId, ...]:
        """The peers whose answers count."""
        return self.voters or self.peers

    @property
    def majority(self) -> int:
        """How many of them have to agree."""
        return len(self.counting) // 2 + 1

    @property
    def votes(self) -> set[NodeId]:
        """Those of them that have agreed."""
        return self.agreed.intersection(self.counting)

    @property
    def is_taken(self) -> bool:
        """Whether a majority has another file of this name."""
        return self.reasons.count(FileReason.EXISTS) >= self.majority


@dataclass(eq=False, repr=False)
class Namings:
    """The namings that this peer coordinates.

    Args:
        rng: It draws the lengths of pauses.
        fresh_number: It returns numbers that are unique even across restarts, so that a late reply to an
            earlier naming does not count for a new one.
        lacking: It returns a bitmap of a file's blocks that none of the given peers holds, not counting peers
            that are about to leave.
    """

    _rng: random.Random
    _fresh_number: Callable[[], int]
    _lacking: Callable[[Entry, Collection[NodeId]], int] = lambda _entry, _among: 0

    def __post_init__(self) -> None:
        self._open: dict[int, Naming] = {}

    def begin(
        self,
        entry: Entry,
        replaces: bool,
        client: Client,
        peers: Iterable[NodeId],
        now: float,
        *,
        voters: Iterable[NodeId] = (),
        least_version: int = 0,
    ) -> list[Step]:
        """Begin to name a file; `entry.file` is the put's id, and its version will be chosen here.

        Args:
            replaces: The entry may replace an existing one.
            client: It receives the result.
            peers: They are all current members.
            voters: A majority of them decides. If there are none, all current members vote.
            least_version: The entry gets a higher version.
        """
        if len(self._open) >= MAX_NAMINGS:
            text = "this peer has too many puts in progress: try again"
            return [Named(client, entry, FileReason.BUSY, text, cause=Cause.CONTESTED)]
        for naming in self._open.values():
            if naming.entry.file == entry.file:
                naming.client = client  # it asks again, perhaps over another connection
                return []
        naming = Naming(self._fresh_number(), entry, replaces, client, tuple(peers), now, now + ROUND_LIMIT_S)
        naming.voters = tuple(voters)
        naming.least_version = least_version
        return self._claim(naming, now)

    def on_claimed(self, message: NameClaimed, sender: NodeId, now: float) -> list[Step]:
        """A peer has granted the name, or not."""
        naming = self._open.get(message.number)
        if naming is None or naming.is_writing or sender not in naming.waiting:
            return []
        naming.waiting.discard(sender)
        naming.versions[sender] = max(naming.least_version, message.version)
        if not message.reason:
            naming.agreed.add(sender)
        if sender in naming.counting:
            if message.is_replaced:
                naming.replaced_at.add(sender)
            if message.reason == FileReason.DISK:
                naming.unwritable.add(sender)
            if message.reason:
                naming.reasons.append(message.reason)
            else:
                naming.grants.append(message)
        return self._go_on(naming, now)

    def on_kept(self, message: NameKept, sender: NodeId, now: float) -> list[Step]:
        """A peer has written the entry down, or cannot."""
        naming = self._open.get(message.number)
        if naming is None or not naming.is_writing or sender not in naming.waiting:
            return []
        naming.waiting.discard(sender)
        if message.reason:
            naming.unkept.append((sender, message))
        else:
            naming.agreed.add(sender)
        return self._go_on(naming, now)

    def peer_is_gone(self, node: NodeId, now: float) -> list[Step]:
        """Stop waiting for a peer. It still counts towards the size of the majority."""
        out: list[Step] = []
        for naming in list(self._open.values()):
            if node in naming.waiting:
                naming.waiting.discard(node)
                out += self._go_on(naming, now)
        return out

    def tick(self, peers: Iterable[NodeId], now: float) -> list[Step]:
        """Time out overdue rounds and restart paused ones."""
        here = tuple(peers)
        out: list[Step] = []
        for naming in list(self._open.values()):
            if naming.due_at > now:
                continue
            if naming.is_paused:
                naming.tries += 1
                out += self._claim_again(naming, here, naming.least_version if naming.voters else 0, now)
            else:
                out += self._ended_round(naming, now)
        return out

    def is_open(self, name: str) -> bool:
        """Return whether this peer is giving a name right now."""
        return any(naming.entry.name == name for naming in self._open.values())

    def next_deadline(self) -> float:
        """When to be ticked again."""
        return min(naming.due_at for naming in self._open.values()) if self._open else inf

    # -- inside ----------------------------------------------------------------------------------------

    def _claim_again(self, old: Naming, peers: tuple[NodeId, ...], version: int, now: float) -> list[Step]:
        """Begin a new round under a new number, so that late replies to the old one do not count."""
        del self._open[old.number]
        new = Naming(
            self._fresh_number(), old.entry, old.replaces, old.client, peers, now, now + ROUND_LIMIT_S
        )
        new.tries = old.tries
        new.voters = old.voters
        new.least_version = version
        return self._claim(new, now)

    def _claim(self, naming: Naming, now: float) -> list[Step]:
        self._open[naming.number] = naming
        entry = naming.entry
        naming.waiting = set(naming.peers)
        claim = ClaimName(
            number=naming.number,
            name=entry.name,
            put=entry.file,
            replaces=naming.replaces or entry.is_removal,
            least_version=naming.least_version,
            removes_version=entry.version if entry.is_removal else 0,
            follows=entry.version if entry.output is not None else None,
        )
        if not naming.peers:
            return self._ended_round(naming, now)
        return [Told(node, claim) for node in naming.peers]

    def _go_on(self, naming: Naming, now: float) -> list[Step]:
        """End the round as soon as its outcome is known."""
        if naming.is_taken or not naming.waiting:
            return self._ended_round(naming, now)
        is_kept = naming.is_writing and len(naming.votes) >= naming.majority
        if is_kept and not self._lacking(naming.entry, naming.agreed):
            return self._ended_round(naming, now)
        return []

    def _ended_round(self, naming: Naming, now: float) -> list[Step]:
        if naming.is_writing:
            return self._ended_writing(naming)
        if len(naming.replaced_at) >= naming.majority:
            return self._refused(naming, FileReason.NONE)  # it has succeeded before
        if naming.replaced_at:
            return self._contested(naming, now)  # the later entry has yet to reach a majority
        if FileReason.EXISTS in naming.reasons:
            return self._met_existing_name(naming, now)
        if len(naming.votes) < naming.majority:
            return self._missed_majority(naming, now)
        if now - naming.began_at > WRITE_WITHIN_S:  # we were paused, and the grants may expire soon
            return self._refused(naming, FileReason.QUORUM, "this peer was too slow: try again")
        if lacking := self._lacking(naming.entry, naming.peers):
            return self._refused(naming, FileReason.LACKING, lacking=lacking)
        version = max(naming.versions.values())
        if sum(naming.versions[node] == version for node in naming.votes) < naming.majority:
            return self._claim_again(naming, naming.peers, version, now)
        return self._begin_writing(naming, version + 1, now)

    def _met_existing_name(self, naming: Naming, now: float) -> list[Step]:
        """End a round of claims in which some peer has answered that the name exists."""
        entry = naming.entry
        if entry.is_removal:
            text = f"{entry.name} has just been replaced: try again to remove the new file"
            return self._refused(naming, FileReason.BUSY, text)
        if entry.output and entry.output.changed:
            text = f"{entry.name} has just changed: try again"
            return self._refused(naming, FileReason.BUSY, text, cause=Cause.CONTESTED)
        if not naming.is_taken:
            if naming.votes:
                return self._contested(naming, now)
            if len(naming.reasons) < naming.majority:
                return self._refused(naming, FileReason.QUORUM, self._missing(naming))
        text = f"{entry.name} exists already: choose another name, or replace it with --force"
        return self._refused(naming, FileReason.EXISTS, text)

    def _missed_majority(self, naming: Naming, now: float) -> list[Step]:
        """End a round of claims that too few voters have granted."""
        if FileReason.BUSY in naming.reasons and naming.tries < TRIES:
            return self._contested(naming, now)
        if naming.unwritable:
            peers = ", ".join(f"peer {node}" for node in sorted(naming.unwritable)[:NAMED])
            text = (
                f"too few peers can write to their disks to give the name {naming.entry.name}: "
                f"the disk is full or fails at {peers}; free some space, or stop a peer whose disk is dead"
            )
            return self._refused(naming, FileReason.DISK, text)
        if FileReason.BUSY in naming.reasons:
            return self._contested(naming, now)
        return self._refused(naming, FileReason.QUORUM, self._missing(naming))

    def _begin_writing(self, naming: Naming, version: int, now: float) -> list[Step]:
        naming.is_writing = True
        naming.entry = replace(naming.entry, version=version)
        if naming.voters:
            naming.entry = with_history(naming.entry, naming.grants, was_alone=len(naming.voters) == 1)
        naming.agreed = set()
        naming.waiting = set(naming.peers)
        naming.due_at = now + ROUND_LIMIT_S
        keep = KeepName(number=naming.number, entry=naming.entry)
        return [Told(node, keep) for node in naming.peers]

    def _contested(self, naming: Naming, now: float) -> list[Step]:
        """Release the grants and try again after a pause, or give up after `TRIES`."""
        if naming.tries >= TRIES:
            text = f"another put is using the name {naming.entry.name} right now: try again"
            return self._refused(naming, FileReason.BUSY, text, cause=Cause.CONTESTED)
        naming.is_paused = True
        naming.waiting = set()  # a late grant must not be added to the released ones
        naming.due_at = now + PAUSE_S * naming.tries * (0.5 + self._rng.random())
        return self._given_back(naming)

    def _ended_writing(self, naming: Naming) -> list[Step]:
        del self._open[naming.number]
        if len(naming.votes) >= naming.majority:
            lacking = self._lacking(naming.entry, naming.agreed)
            reason = FileReason.LACKING if lacking else FileReason.NONE
            return [Named(naming.client, naming.entry, reason, lacking=lacking)]
        if naming.unkept:
            node, first = naming.unkept[0]
            text = f"the name cannot be saved: {first.reason} (on peer {node})"
            return [Named(naming.client, naming.entry, FileReason.DISK, text, cause=first.cause)]
        return [Named(naming.client, naming.entry, FileReason.QUORUM, self._missing(naming))]

    def _missing(self, naming: Naming) -> str:
        answered = naming.agreed if naming.is_writing else naming.versions
        silent = ", ".join(sorted(set(naming.counting).difference(answered))) or "none"
        return (
            f"no majority of the {len(naming.counting)} peers has agreed to the name {naming.entry.name} "
            f"(no answer from: {silent}): try again"
        )

    def _refused(
        self, naming: Naming, reason: FileReason, text: str = "", lacking: int = 0, cause: Cause = Cause.OTHER
    ) -> list[Step]:
        del self._open[naming.number]
        return [*self._given_back(naming), Named(naming.client, naming.entry, reason, text, lacking, cause)]

    def _given_back(self, naming: Naming) -> list[Step]:
        unclaim = UnclaimName(name=naming.entry.name, put=naming.entry.file)
        granted = naming.peers if naming.least_version else naming.agreed  # in either round
        return [Told(node, unclaim) for node in sorted(granted)]
