"""Keeps a peer from publishing a ring output whose tasks may have lacked something, and shows that it has.

The job is committed, so only a mark in its trace tells the user; see `mapreduce.reports.traces.run_summary`.
A client may write the output at the same time. It clears the mark after it has written, and the peer looks
for the output after it has set the mark. So a written output never stays marked.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from mapreduce.context import MAX_COUNTER_CHARS
from mapreduce.errors import UsageError
from mapreduce.reports.traces.amendments import Amendment
from mapreduce.reports.traces.run_summary import UNPUBLISHED_PREFIX
from mapreduce.system.plain_text import some_of
from mapreduce.system.shell_words import quoted
from mapreduce.tasks.noticing.possible_lacks import possible_lacks
from p2p.blocks import RING
from p2p.client.amending import amend_on_ring
from p2p.client.files import FileClient
from p2p.client.jobs import ID_CHARS, JobHandle
from p2p.files.outputs import is_written

if TYPE_CHECKING:
    from p2p.messages.deliveries import Deliver


def refuse_lacks(handle: JobHandle, request: Deliver) -> None:
    """Raise `UsageError` if a finished job's tasks may have lacked something, and its output is unwritten."""
    view = handle.status()
    lacks = possible_lacks(view.notices, request.known_names)
    if not lacks:
        return
    mark_withheld(handle, request.output, is_withheld=True)
    with FileClient.beside(handle.client) as files:
        known = files.stored(request.output.removeprefix(RING).removesuffix("/"))
    if known is not None and is_written(request.promised, handle.id, view.ended_at_s, known):
        mark_withheld(handle, request.output, is_withheld=False)
        return
    overwrite = " --overwrite" if request.overwrite else ""
    raise UsageError(
        f"its tasks did not use your {some_of(lacks)}; where you submitted it, run "
        f"'ringreduce result {request.job[:ID_CHARS]} -o {quoted(request.output)}{overwrite}'"
    )


def mark_withheld(handle: JobHandle, output: str, *, is_withheld: bool) -> None:
    """Set or clear the mark of a job's ring output."""
    start = f"{UNPUBLISHED_PREFIX}{handle.id[:ID_CHARS]} -o "
    name = start + quoted(output.removesuffix("/"))
    tally = name if len(name) <= MAX_COUNTER_CHARS else f"{start}{RING}NAME"
    amendment = Amendment(tallies={tally: int(is_withheld)})
    amend_on_ring(handle.client.keys, handle.client.addresses, handle.id, amendment)
