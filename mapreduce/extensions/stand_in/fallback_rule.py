"""Decides whether a pool that has met a difference on the ring can go on with its standard workers.

Theory
------
A pool *falls back to this machine* as if all its peers were lost at one moment. A call whose outcome was
accepted before that moment is *finished*. Every other call that was sent is *lost*, the one that met the
difference among them. Lost, waiting and later calls run here. The claim is that the script then gets what
`python` could give, but for effects outside the shared paths, which a lost call may have twice, as after the
loss of a peer.

Why it is safe
--------------
*No finished call has met the difference.* A worker sends no outcome ahead of the notices of its call. The
dispatcher looks at the notices of all reports that have arrived before it accepts any of their outcomes. A
difference in the script's own state shows when a program is packed, before any of its calls can end.

*The workers here are those of `python`.* A `Pool` has had them from its start. An executor's are forked at
its first call, as ever, and wait (`fallback_workers`). joblib starts its own backend, whose workers are no
forks or are forked within the same `Parallel`. Workers that are no forks import the user's modules now, so
none may have been edited since the first call. A call gets its arguments as they were at its submit.

*Order and callbacks do not change.* The script keeps the futures and iterators that it has, and each call
still ends once, through them. So `imap` keeps its order, and callbacks their one thread. Calls begin here in
the order of their submits, and only after all that follows is done.

*Calls that still run on peers* are killed, and nothing more of theirs is stored or answered. But workers that
hold open files or finalizers have yet to write for finished calls. These end their batches and exit in order,
which is right only if no lost call has changed what they write (`lasting_state_marks`). An open file may be
copied back with any batch, so only changes that calls have claimed are taken back then.

*Files.* What finished calls have written has been copied back, and stays. A last look finds what they have
left outside the shared paths. What surely is a lost call's change is taken back
(`p2p.extensions.shares.client.ring_share`). A subprocess is known to have changed only the files that its
command line names (`command_files`). Of its other changes, and those of compiled code, all calls that ran on
that peer at the time count as authors. If all are lost, the change is taken back. If only some are, neither
keeping it nor taking it back is known to be right. The same holds where a finished call has built on a lost
call's change.

*Shared objects* stay in the script, with what finished calls have done to them. A lost call's locks are
freed. Its other operations cannot be undone, and a standard worker cannot replay them.

*The initializer* runs in each worker here before its first call, as in a worker that replaces a lost one. So
the calls start from its state again. With several workers no call can count on more, since it may be its
worker's first. With one it can, so finished calls must have left that state as it was. Values that only
initializers have changed, such as a counter that numbers the workers, are set back. The new workers repeat
those numbers, so they could overwrite files that are named by them. That is ruled out if the finished calls
have left their workers as new (`lasting_state_marks`): the old worker would have done the same to those
files. Likewise the initializer could begin a file anew that finished calls have filled.

*Output.* Lines that a lost call has printed are shown already. Here the call prints only what follows them.
If it prints other lines, a warning says so, unless they went to a terminal (`repeated_calls`).

`obstacle` names the first case that rules the move out. The pool then leaves the ring in the same way, but
its calls fail instead of running here. So they do if a case shows only during the move. A difference that may
be harmless moves no pool (`mapreduce.system.difference_rule`).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from mapreduce.extensions.calls.direct.standing import Standing


class Met(Protocol):
    """What the decision needs of a `Difference`."""

    @property
    def outlasts_fallback(self) -> bool:
        """It concerns finished calls too."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolFacts:
    """What the stand-in knows of a pool.

    Attributes:
        has_workers: its standard workers are alive, or can be started.
        edited_module: one that they would import in a newer version; or "".
        tells_workers_apart: by their numbers, or by a shared object that the initializer changes.
        initializer_changed_objects: in a way that cannot be set back.
        initializer_wrote_files: in the first worker, also through compiled code.
        initializers_file: one that the initializer has written, and calls have changed since; or "".
    """

    has_workers: bool = True
    edited_module: str = ""
    has_one_worker: bool = False
    tells_workers_apart: bool = False
    initializer_changed_objects: bool = False
    initializer_wrote_files: bool = False
    initializers_file: str = ""


def obstacle(met: Sequence[Met], pool: PoolFacts, standing: Standing) -> str:
    """Return why the pool cannot fall back, as the end of a sentence; "" if it can."""
    if not pool.has_workers:
        return "its workers on this machine have ended"
    if pool.edited_module:
        return f"new workers would import {pool.edited_module}, which was edited"
    if standing.lost_calls_changed_objects:
        return "an unfinished call has used a shared queue or value"
    if pool.initializer_changed_objects:
        return "its initializer has changed a shared object"
    if standing.doubtful_path:
        return f"both finished and unfinished calls may have changed {standing.doubtful_path}"
    if not standing.has_finished_calls:
        return ""
    return _obstacle_of_finished_calls(met, pool, standing)


def _obstacle_of_finished_calls(met: Sequence[Met], pool: PoolFacts, standing: Standing) -> str:
    if any(one.outlasts_fallback for one in met):
        return "the earlier calls have run on peers"
    if standing.workers_have_work and standing.lost_calls_changed_state:
        return "its workers hold open files or finalizers, which an unfinished call may have used"
    if pool.has_one_worker and standing.finished_calls_changed_state:
        return "its one worker may hold state from earlier calls"
    are_replaceable = standing.workers_are_as_new and not pool.initializer_wrote_files
    has_files_at_risk = standing.workers_have_work or (standing.has_changed_files and not are_replaceable)
    if pool.tells_workers_apart and has_files_at_risk:
        return "new workers would repeat the numbers of those that have written files"
    if pool.initializers_file:
        return f"its initializer would write {pool.initializers_file} again"
    return ""
