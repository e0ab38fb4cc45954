"""Performs the effects of a peer's registers: saves votes, sends messages and passes on events.

Theory
------
`membership.consensus.registers` makes the decisions. Its effects are performed in order, so a vote is on disk
before the reply that depends on it is sent. Messages queued earlier are sent before this peer waits for its
disk, so that other peers can work meanwhile. Events are routed by key: "job/ID" is a job's record, and
"locks/ID" its named locks.

*Disk failures.* If a vote does not fit on the disk, its register is suspended until there is room
(`p2p.core.unsaved_votes`). After any other error the peer reports it and stops
(`membership.consensus.effects`). If votes are found damaged when loaded, the peer becomes a new acceptor
without promises.

Writes votes.
"""

from __future__ import annotations

import random
from collections.abc import Collection, Sequence
from dataclasses import InitVar, dataclass
from functools import partial
from itertools import zip_longest
from typing import assert_never

from mapreduce.system.failpoints import failpoint
from membership.bounds import NodeId
from membership.consensus import effects as reg
from membership.consensus.acceptor import Acceptor
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.config import RegisterConfig
from membership.consensus.locks import locks_in
from membership.consensus.messages import Hearing, RegisterMessage
from membership.consensus.register import Change, Group, Record
from membership.consensus.registers import Registers
from membership.consensus.roll_call import RollCall
from membership.consensus.vote_format import decode_vote
from membership.errors import DamagedVote, TooManyProposals, UnknownRegister
from p2p.core.context import Context
from p2p.core.queue import EffectQueue
from p2p.core.table import JobTable
from p2p.core.unsaved_votes import UnsavedVotes
from p2p.errors import DataDirectoryUnusable, MalformedFrame, NewerFormat
from p2p.messages.keys import DISK_META, JOB_KEY
from p2p.storage.votes import NoRoomForVote, VoteStore, unknown_vote


@dataclass(eq=False, repr=False)
class JobRegisters:
    """The registers of one peer. Their effects are appended to the work queue in order.

    Args:
        queue: It receives the registers' effects.

    Attributes:
        machine: This pure state machine makes the decisions.

    Raises:
        OSError: the votes cannot be read.
    """

    _context: Context
    _table: JobTable
    _queue: EffectQueue
    _votes: VoteStore
    config: InitVar[RegisterConfig]
    now: InitVar[float]

    def __post_init__(self, config: RegisterConfig, now: float) -> None:
        self._forgotten = self._votes.forgotten()
        self._roll_calls: dict[str, RollCall] = {}
        self._unsaved = UnsavedVotes()
        self.machine = self._open(config, now)

    def start(self, now: float) -> None:
        """Announce our acceptor id, which has changed if the votes were found damaged."""
        forgotten = [key for key in self._forgotten if key.startswith(JOB_KEY)]
        self._table.are_gone(key.removeprefix(JOB_KEY) for key in forgotten)
        said = dict(self._context.swim.me.meta)
        if said.get(DISK_META, self._votes.disk) != self._votes.disk:
            said[DISK_META] = self._votes.disk
            self._context.set_own_meta(tuple(sorted(said.items())), now)

    # ---- what is known -------------------------------------------------------------------------------------

    @property
    def me(self) -> AcceptorId:
        """This peer's acceptor."""
        return self.machine.me

    @property
    def acceptor(self) -> Acceptor:
        """Its votes, by key."""
        return self.machine.acceptor

    def group(self, key: str) -> Group | None:
        """Return a register's latest known group."""
        return self.machine.group(key)

    def job_group(self, job: str) -> Group | None:
        """Return the latest known group of a job's record."""
        return self.machine.group(JOB_KEY + job)

    def absent(self, job: str) -> tuple[NodeId, ...]:
        """Return the peers that may run a job separately, by our vote; see `p2p.jobs.recovery.pair_rules`."""
        vote = self.acceptor.get(JOB_KEY + job)
        if vote is None or not vote.place.generation or not vote.record.payload:
            return ()
        return self._table.record_in(vote.record).absent

    def leader(self, key: str) -> NodeId | None:
        """Return a register's last known leader."""
        return self.machine.leader(key)

    # ---- changes -------------------------------------------------------------------------------------------

    def propose(self, job: str, change: Change, now: float) -> int | None:
        """Change, or read, a job's register; None if this peer cannot."""
        try:
            return self.propose_to(JOB_KEY + job, self._queue.guarded(job, change, now), now)
        except (UnknownRegister, TooManyProposals):
            return None

    def propose_to(self, key: str, change: Change, now: float) -> int:
        """Change, or read, a register.

        Raises:
            UnknownRegister, TooManyProposals: see `Registers.propose`.
        """
        if key in self._unsaved:
            raise TooManyProposals(f"a vote on {key} waits for room on the disk")
        number, effects = self.machine.propose(key, change, now)
        self._do(effects)
        return number

    def found(self, key: str, record: Record, now: float) -> None:
        """Create a register; see `Registers.found`."""
        self._do(self.machine.found(key, record, now))

    def learn(self, group: Group, now: float) -> None:
        """Learn a register's group; see `Registers.learn`."""
        self._do(self.machine.learn(group, now))

    def seal(self, key: str, members: Sequence[AcceptorId], now: float) -> None:
        """Give a register another group if enough peers answer a `RollCall`. Repeat until it has changed.

        Raises:
            UnknownRegister: the register has expired.
        """
        group = self.group(key)
        call = self._roll_calls.get(key)
        if group is None:
            raise UnknownRegister(f"{key} has expired")
        absent = self.absent(key.removeprefix(JOB_KEY)) if key.startswith(JOB_KEY) else ()
        if any(one.node in absent for one in members):  # an absent peer returns by a merge
            return
        if call is None or call.members != tuple(members) or not call.is_current(group, now):
            call = RollCall(group, members, self.me.node, self._context.fresh_number(), now)
            self._roll_calls[key] = call
        self._do(call.questions())
        self._seal_if_answered(key, call, now)

    def _seal_if_answered(self, key: str, call: RollCall, now: float) -> None:
        if call.is_complete:
            del self._roll_calls[key]
            if call.is_current(self.group(key), now):
                self._do(self.machine.seal(key, call.members, now))

    def begin(self, key: str, now: float) -> None:
        """Take part in the election of a job that waited for its turn, see `Registers.begin`."""
        self._do(self.machine.begin(key, now))

    def resign(self, key: str, now: float) -> None:
        """Stop leading a register."""
        self._roll_calls.pop(key, None)
        self._do(self.machine.resign(key, now))

    def close(self, key: str) -> None:
        """Drop a register's proposer."""
        self._roll_calls.pop(key, None)
        self.machine.close(key)

    def forget(self, key: str) -> None:
        """Forget an expired register."""
        self._roll_calls.pop(key, None)
        self._do(self.machine.forget(key))

    def receive(self, message: RegisterMessage, sender: NodeId, now: float) -> None:
        """Handle a peer's register message."""
        if message.key in self._unsaved:
            return
        self._do(self.machine.receive(message, sender, now))
        if isinstance(message, Hearing) and (call := self._roll_calls.get(message.key)) is not None:
            call.receive(message, sender)
            self._seal_if_answered(message.key, call, now)

    def observe(
        self, suspected: Collection[NodeId], health: int, now: float, gone: Collection[NodeId]
    ) -> None:
        """Membership has news, see `Registers.observe`."""
        self._do(self.machine.observe(suspected, health, now, gone))

    def tick(self, now: float) -> None:
        """Do what is due."""
        self._retry_saves(now)
        self._do(self.machine.tick(now))

    def next_deadline(self) -> float:
        """When to be ticked again."""
        return min(self.machine.next_deadline(), self._unsaved.retry_at)

    # ---- inside --------------------------------------------------------------------------------------------

    def _do(self, effects: Sequence[reg.RegisterEffect]) -> None:
        for effect, following in zip_longest(effects, effects[1:]):
            if not _is_overwritten(effect, following):
                self._queue.add(effect, partial(self.perform, effect))

    def perform(self, effect: reg.RegisterEffect, now: float) -> None:
        """Perform a register's effect or pass on its event.

        Raises:
            DataDirectoryUnusable: a vote cannot be made durable.
        """
        if self._unsaved.intercepts(effect):
            return
        match effect:
            case reg.SendTo(to=to, message=message):
                self._context.send(to, message)
            case reg.Save(key=key):
                if self._save(effect, now):
                    self._context.router.on_vote_saved(key, now)
                else:
                    self._suspend(effect, now)
            case reg.Report(event=event):
                self._context.router.on_register(event, now)
            case _:
                assert_never(effect)

    def _save(self, save: reg.Save, now: float) -> bool:
        """Make a vote durable; return False if there is no room for it."""
        try:
            self._context.flush(now)
            failpoint("vote.save")
            self._votes.save(save.key, save.state)
            failpoint("vote.saved")
        except NoRoomForVote as error:
            if not self._unsaved:
                self._context.warn(f"{error}: this peer does not vote until there is room for its votes")
            return False
        except Exception as error:  # after any error, the reply that follows must not be sent
            reason = (isinstance(error, OSError) and error.strerror) or error
            raise DataDirectoryUnusable(
                f"cannot write a vote to disk: {reason}; this peer stops, because "
                "it must not forget its votes"
            ) from error
        return True

    def _suspend(self, save: reg.Save, now: float) -> None:
        self._unsaved.suspend(save, now)
        if save.key.startswith(JOB_KEY):
            # The register's own `Outbid` is held. Until then a leader here would tell clients an old state.
            self.resign(save.key, now)
            self._context.router.on_register(reg.Outbid(key=save.key, by=None), now)

    def _retry_saves(self, now: float) -> None:
        for save in self._unsaved.due(now):
            if not self._save(save, now):
                return
            reports = self._unsaved.resume(save.key)
            self._queue.guard(save, partial(self._context.router.on_vote_saved, save.key), now)
            for report in reports:  # at once: later effects of the register may be queued already
                self._queue.guard(report, partial(self.perform, report), now)
            if not self._unsaved:
                self._context.log("there is room: this peer votes again")

    def _open(self, config: RegisterConfig, now: float) -> Registers:
        me = self._context.swim.me

        def registers(saved: dict[str, bytes]) -> Registers:
            return Registers(
                me=AcceptorId(me.id, self._votes.disk),
                life=me.session,
                config=config,
                rng=random.Random(me.session),
                absorbs=self._table.is_final,
                is_led=lambda key: key.startswith(JOB_KEY),
                waits=self._table.is_queued,
                now=now,
                saved=saved,
            )

        try:
            saved = self._votes.load()
            self._refuse_unknown(saved)
            return registers(saved)
        except DamagedVote as error:
            self._context.warn(f"{error}; this peer continues with a new acceptor id")
            self._votes.begin_anew()
            return registers({})

    def _refuse_unknown(self, saved: dict[str, bytes]) -> None:
        """Refuse to start if a later release wrote a vote's payload: it is binding but unusable here."""
        for key, state in saved.items():
            record = decode_vote(state).record
            try:
                if key.startswith(JOB_KEY) and record.payload:
                    self._table.record_in(record)
                else:
                    locks_in(record)
            except (NewerFormat, MalformedFrame, ValueError, TypeError) as error:
                raise unknown_vote(self._votes.path(key), error) from None


def _is_overwritten(effect: reg.RegisterEffect, following: reg.RegisterEffect | None) -> bool:
    """Whether a vote is replaced before anything can depend on it, as a sole keeper's promise is."""
    if not isinstance(effect, reg.Save) or not isinstance(following, reg.Save):
        return False
    return effect.key == following.key and None not in (effect.state, following.state)
