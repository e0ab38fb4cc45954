"""What hurts a process at its failpoints (`mapreduce.system.failpoints`), as an armed file says.

`RINGREDUCE_HOOK=tools.chaos.injectors.hook` has a process import this module, and `RINGREDUCE_FAILPOINT`
names a file. It holds one line, ``NAME=ACTION@N``: the N-th time (1 without) that one process reaches NAME
while this very file lies there, it does ACTION:

==========  ============================================================================================
kill        SIGKILL to itself
stop        SIGSTOP to itself; whoever armed it resumes it
cut:S       all of its network traffic is dropped, in both directions, for S seconds
eio         `OSError` (EIO), here and each further time, until something else is armed
slow:S      sleep for S seconds, likewise
==========  ============================================================================================

All processes of a swarm, children too, may look at the same file, and still only one of them acts: it must
first win the file by renaming it.  What it then leaves behind, ``FILE.fired`` with its process id, is the
proof that the fault happened, and a restarted peer finds nothing that would kill it again.

This module ends processes, on purpose.
"""

from __future__ import annotations

import errno
import os
import signal
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from mapreduce.engines.protocol import messages as m
from membership.consensus.messages import Accept, Birth
from p2p.transfers.inbound import Stored
from p2p.transport.interface import Transport

VARIABLE: Final = "RINGREDUCE_FAILPOINT"
ACTIONS: Final = ("kill", "stop", "cut", "eio", "slow")

FAILPOINTS: Final = {
    "submit.stored": "the spec of a submitted job is on disk, and no answer is counted yet",
    "submit.asked": "all peers are asked whether the job can run there",
    "vet.begin": "a child is about to look whether a job can run here",
    "vet.answer": "whether a job can run here is about to be said",
    "birth.begin": "the job's register is about to be founded",
    "birth.send": "a member of the first or a later group is about to be told its record",
    "birth.done": "the job is born, its client was not told",
    "lead.elected": "an election is won",
    "lead.begin": "the job's plan is here, its leader has done nothing yet",
    "takeover.ask": "a new leader is about to ask what a worker holds",
    "takeover.tell": "a worker is about to tell a leader what it holds",
    "offer.send": "a stage is about to be offered",
    "claim.send": "tasks are about to be claimed",
    "grant.send": "attempts are about to be granted",
    "grant.heard": "granted attempts were heard of, nothing has begun",
    "task.begin": "an attempt is about to be given to a child",
    "task.done": "a child has ended an attempt, nobody was told",
    "attempt.map": "a child begins a map attempt",
    "attempt.reduce": "a child begins a reduce attempt",
    "attempt.written": "a child has written a part and not said so",
    "attempt.done": "a child has run an attempt and not said so",
    "push.begin": "a transfer is about to begin",
    "push.chunk": "a chunk of a transfer is about to be sent",
    "push.take": "a chunk has come and is not written",
    "push.acked": "the receiver of a transfer has answered, nobody was told",
    "store.write": "bytes are about to be written to a segment",
    "store.rename": "a segment is whole under its temporary name",
    "store.renamed": "a segment has its name, the index does not know it",
    "store.adopt": "a file that a task wrote is about to become a segment where it lies",
    "store.adopted": "such a file has its second name, the index does not know it",
    "finished.send": "a worker is about to report an attempt",
    "finished.heard": "a leader has heard of a finished attempt, and not taken it",
    "commit.propose": "changes of the job's record are about to be proposed",
    "commit.accept": "a proposal is about to be sent to a member",
    "vote.save": "an acceptor is about to make its vote durable",
    "vote.sync": "a vote is written, not synced",
    "vote.rename": "a vote is synced under its temporary name",
    "vote.renamed": "a vote has its name, the directory is not synced",
    "vote.saved": "a vote is durable, its answer is not sent",
    "commit.chosen": "a change is chosen, the leader does not know it",
    "settled.send": "a worker is about to be told that attempts are settled",
    "seal.begin": "a group is about to be sealed, for another one to follow",
    "seal.done": "the job's group has changed",
    "copy.order": "a holder is about to be told to make a copy",
    "copy.done": "a copy was made, the leader was not told",
    "result.list": "a client has asked where the parts lie",
    "result.read": "a client has asked for bytes of a part",
    "publish.rename": "a part is about to become visible in the output directory",
    "publish.renamed": "a part is visible in the output directory",
    "publish.mark": "all parts are visible, `_SUCCESS` is not there",
    "dissolve.send": "a worker is about to be told that the job is over",
    "dissolve.heard": "a worker has heard that the job is over",
    "drop.begin": "what a job has left here is about to be removed",
    "drop.done": "what a job has left here is removed",
}
"""{name: the moment}, in the order of a job's life."""

_BEFORE_SENDING: Mapping[type, str] = {
    Birth: "birth.send",
    Accept: "commit.accept",
    m.AskInventory: "takeover.ask",
    m.Inventory: "takeover.tell",
    m.Offer: "offer.send",
    m.Claim: "claim.send",
    m.Grant: "grant.send",
    m.Finished: "finished.send",
    m.Settled: "settled.send",
    m.CopyOrder: "copy.order",
    m.Copied: "copy.done",
    m.Dissolve: "dissolve.send",
}
_ON_HEARING: Mapping[type, str] = {
    m.Grant: "grant.heard",
    m.Finished: "finished.heard",
    m.Dissolve: "dissolve.heard",
    Stored: "push.acked",
}


_file = os.environ.get(VARIABLE, "")


@dataclass(frozen=True, slots=True)
class _Arming:
    """What a file says; `file_id` tells it from another one of the same name."""

    file_id: tuple[int, int]
    name: str
    action: str
    seconds: float
    on_hit: int


@dataclass(slots=True)
class _State:
    arming: _Arming | None = None
    hits: int = 0
    lasting: _Arming | None = None
    cut_until_s: float = 0.0


_state = _State()


def reached(name: str) -> None:
    """See `mapreduce.system.failpoints.Hook`; so are the next three.

    Raises:
        OSError: the action is ``eio``.
    """
    if _file and name:
        _reach(name)


def sending(message: Any) -> None:
    """See above."""
    reached(moment_of_sending(message))


def heard(message: Any) -> None:
    """See above."""
    reached(moment_of_hearing(message))


def moment_of_sending(message: Any) -> str:
    """Return the failpoint before a message is sent; "" of one that is in no table."""
    return _BEFORE_SENDING.get(type(message), "")


def moment_of_hearing(message: Any) -> str:
    """Return the failpoint at which a message was heard; "" of one that is in no table."""
    return _ON_HEARING.get(type(message), "")


def passing(rows: Iterator[Any]) -> Iterator[Any]:
    """Leave a task's rows as they are."""
    return rows


def retries_here() -> bool:
    """Leave retries to the engine."""
    return False


def reporting(report: bytes) -> bytes:
    """Leave a task's report as it is."""
    return report


def around(transport: Transport) -> Transport:
    """Return one that can be cut off."""
    from tools.chaos.injectors.cut_transport import CutTransport

    return CutTransport(transport)


def is_cut() -> bool:
    """Tell whether all network traffic is to be dropped now."""
    return time.monotonic() < _state.cut_until_s


def parse(text: str) -> tuple[str, str, float, int]:
    """Read ``NAME=ACTION[:S][@N]``; gives name, action, seconds, on which hit.

    Raises:
        ValueError: it is none, or names what does not exist.
    """
    name, _, what = text.strip().partition("=")
    action_s, _, hit = what.partition("@")
    action, _, seconds = action_s.partition(":")
    if name not in FAILPOINTS or action not in ACTIONS:
        raise ValueError(f"no failpoint, or no action: {text!r}")
    return name, action, float(seconds or 0.0), int(hit or 1)


def _reach(name: str) -> None:
    arming = _armed()
    lasting = _state.lasting
    if lasting is not None and lasting.name == name:
        _hurt(lasting)
        return
    if arming is None or arming.name != name:
        return
    _state.hits += 1
    if _state.hits >= arming.on_hit and _win(arming):
        _hurt(arming)


def _armed() -> _Arming | None:
    """What the file says now; one that is not there arms nothing."""
    try:
        found = os.stat(_file)
        file_id = (found.st_ino, found.st_mtime_ns)
        if _state.arming is None or _state.arming.file_id != file_id:
            with open(_file, encoding="ascii") as file:
                _state.arming = _Arming(file_id, *parse(file.read()))
            _state.hits, _state.lasting = 0, None
    except FileNotFoundError:
        return None
    return _state.arming


def _win(arming: _Arming) -> bool:
    """Be the one process that acts: only one can rename the file."""
    mine = f"{_file}.{os.getpid()}"
    try:
        os.rename(_file, mine)
    except FileNotFoundError:
        return False
    with open(mine, "w", encoding="ascii") as file:
        file.write(f"{os.getpid()} {arming.name} {arming.action}\n")
    os.rename(mine, f"{_file}.fired")
    return True


def _hurt(arming: _Arming) -> None:
    if arming.action == "kill":
        os.kill(os.getpid(), signal.SIGKILL)
    elif arming.action == "stop":
        os.kill(os.getpid(), signal.SIGSTOP)
    elif arming.action == "cut":
        _state.cut_until_s = time.monotonic() + arming.seconds
    elif arming.action == "slow":
        _state.lasting = arming
        time.sleep(arming.seconds)
    else:
        _state.lasting = arming
        raise OSError(errno.EIO, os.strerror(errno.EIO))
