"""Holds clients' questions about names until this peer may answer them, or says why it cannot.

A question waits for its check (`p2p.files.confirming`), or, in a ring without voters, until the peer has
caught up (`p2p.files.catching_up`). When its patience is over, the client is told to ask again if the peer is
still catching up. If too many voters are absent, it is told which, and what to do.

The names of uploaded inputs are random, so no other put can compete for one. They need no voters, and a job
can be submitted to any peer that runs. But a peer with a full disk may have missed such a name, and so may
any peer that is asked for a part that another has just staged. It first checks with the members that answer.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from typing import Any, Final, assert_never

from mapreduce.engines.ring.replicas.placement import lacks_room
from mapreduce.errors import Cause
from membership.bounds import NodeId
from p2p.core.context import Context
from p2p.files.catalogue import INPUTS, STAGING, Catalogue
from p2p.files.catching_up import CatchingUp
from p2p.files.confirming import Check, Confirming
from p2p.messages import files as f
from p2p.reasons import FileReason
from p2p.transport.interface import Connection

MAX_HELD: Final = 4_096

Question = f.BeginPut | f.NameFile | f.AskFile | f.AskFiles | f.AskMany | f.NameMany


@dataclass(slots=True)
class _Held:
    question: Question
    connection: Connection
    until: float
    check: Check | None = None


@dataclass(eq=False, repr=False)
class HeldQuestions:
    """The questions that wait at one peer.

    Args:
        catalogue: It is only read.
        catching_up, confirming: They know whether this peer is behind.
        answer: It answers a question; it gets the voters for a put.
        disk_error: It returns why this peer cannot store entries, or "" if it can.
        must_queue: It tells whether a question has to wait for another one's naming.
    """

    _context: Context
    _catalogue: Catalogue
    _catching_up: CatchingUp
    _confirming: Confirming
    _answer: Callable[[Question, Connection, tuple[NodeId, ...], float], None]
    _disk_error: Callable[[], str]
    _must_queue: Callable[[Question], bool] = lambda _question: False

    def __post_init__(self) -> None:
        self._held: list[_Held] = []

    def take(self, question: Question, connection: Connection, now: float) -> None:
        """Answer a question now if possible, or else hold it."""
        held = _Held(question, connection, now + min(question.patience_s, f.LONGEST_PATIENCE_S))
        if len(self._held) >= MAX_HELD:
            self._refuse(held, now)
        elif not self._try(held, now):
            self._held.append(held)

    def on_checked(self, number: int, now: float) -> bool:
        """Answer the question that waits for a check, if it has passed; return whether there is one."""
        for at, held in enumerate(self._held):
            if held.check is not None and held.check.number == number:
                if self._try(held, now):
                    del self._held[at]
                return True
        return False

    def tick(self, now: float) -> None:
        """Answer the questions whose checks have passed or whose time is over."""
        self._held = [held for held in self._held if not self._try(held, now)]

    def next_deadline(self) -> float:
        """When to be ticked again, unless a message comes first."""
        return min(held.until for held in self._held) if self._held else inf

    def _try(self, held: _Held, now: float) -> bool:
        voters = None if self._must_queue(held.question) else self._voters_for(held, now)
        if voters is None and now < held.until:
            return False
        if held.check is not None:
            self._confirming.end(held.check)
        if voters is None:
            self._refuse(held, now)
        else:
            self._answer(held.question, held.connection, voters, now)
        return True

    def _voters_for(self, held: _Held, now: float) -> tuple[NodeId, ...] | None:
        """Return None while a question must wait. Otherwise, for a naming, the voters that decide it."""
        question = held.question
        view = self._context.view
        name = _subject(question)
        if f"{name}/".startswith(INPUTS):
            is_ready = self._catching_up.is_done or self._confirming.voters.is_settled
            if is_ready and self._may_have_missed(question):
                held.check = held.check or self._begin_check(question, name, now)
                has_majority = self._confirming.deciding(held.check, now) is not None
                is_ready = has_majority or self._confirming.has_all_answers(held.check, now)
            return tuple([member.id for member in view.alive]) if is_ready else None
        if held.check is None:
            held.check = self._begin_check(question, name, now)
        if isinstance(question, f.AskFile | f.AskFiles | f.AskMany):
            return (
                () if self._confirming.may_read(held.check, now, can_store=not self._disk_error()) else None
            )
        found = self._confirming.deciding(held.check, now)
        return found.nodes if found is not None and found.nodes else None

    def _may_have_missed(self, question: Question) -> bool:
        """Whether a question about uploads or staged parts needs a check."""
        if isinstance(question, f.BeginPut | f.NameFile | f.NameMany):
            return False
        if isinstance(question, f.AskFile) and question.name.startswith(STAGING):
            return self._catalogue.known(question.name) is None
        return lacks_room(self._context.swim.me) or bool(self._disk_error())

    def _begin_check(self, question: Question, subject: str, now: float) -> Check:
        if isinstance(question, f.AskMany | f.NameMany):
            return self._confirming.begin(now, prefix=subject, only=question.names)
        if isinstance(question, f.AskFiles):
            return self._confirming.begin(now, prefix=subject)
        return self._confirming.begin(now, name=subject)

    def _refuse(self, held: _Held, now: float) -> None:
        question = held.question
        is_final = self._catching_up.is_done and self._confirming.is_hopeless(now)
        text = "this peer has not yet caught up with the names on the ring: try again"
        if is_final:
            absent = ", ".join(node[:8] for node in self._confirming.absent())
            text = (
                f"too few of the peers that keep the ring's names are here (absent: {absent}): start them, "
                "or run 'ringreduce forget-absent' if they are lost for good"
            )
        elif error := self._disk_error():
            is_final = True
            me = self._context.me
            text = f"peer {me} is behind and cannot store names ({error}): ask another one with --peer"
        is_behind = not is_final
        reason = FileReason.BUSY if is_behind else FileReason.QUORUM
        fields: dict[str, Any] = {
            "number": question.number,
            "reason": reason,
            "text": text,
            "is_behind": is_behind,
        }
        answer: object
        match question:
            case f.BeginPut():
                answer = f.PutBegun(**fields)
            case f.NameFile():
                answer = f.FileNamed(**fields, cause=Cause.CONTESTED if is_behind else Cause.OTHER)
            case f.AskFile():
                answer = f.FileIs(entry=None, **fields)
            case f.AskFiles():
                answer = f.FilesAre(rows=(), more=False, **fields)
            case f.AskMany():
                answer = f.ManyAre(**fields)
            case f.NameMany():
                answer = f.ManyNamed(**fields)
            case _:
                assert_never(question)
        self._context.answer(held.connection, answer)


def _subject(question: Question) -> str:
    if isinstance(question, f.AskMany | f.NameMany):
        return question.directory
    if isinstance(question, f.NameFile):
        return question.entry.name
    return question.prefix if isinstance(question, f.AskFiles) else question.name
