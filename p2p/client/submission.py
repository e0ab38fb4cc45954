"""From a job and its inputs to a submission: what lies on the ring, what is read in place, what is brought.

Theory
------
An input is one of three kinds, and which it is shows at submission:

* ``ring:NAME`` is a file of the ring; ``ring:NAME/`` all files below it, ``ring:…*`` those that match, as a
  shell would.  Its splits are those that the same file would have on this machine: they depend on its size
  alone.
* What all peers see is read in place.  Each peer looks for it before the job is born
  (`p2p.jobs.submissions`).
* What some peer does not see is put on the ring first, under a name that `ls` does not show, and the job is
  submitted again with that.  It is removed when the job has been followed to its end, else after
  `p2p.client.inputs.INPUTS_TTL_S`.  Names that people see (`task.input_path`, messages) stay those that the
  user gave; of a file of the ring that is ``ring:NAME``.

So the output is the same, byte for byte, wherever the inputs lie.

Most submissions have inputs of the second kind only: what the others need is imported when they are met.

Reads inputs, waits for peers.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from mapreduce.errors import UsageError
from mapreduce.inputs.planning import Source, expand
from mapreduce.inputs.remarks import Remarks
from mapreduce.job import Job
from mapreduce.specs.building import DEFAULTS, SubmitOptions, spec_of
from mapreduce.specs.spec import JobCode, JobSpec
from p2p.client.jobs import InputsNotThere, JobClient, Moved
from p2p.messages.specs import pack_spec

if TYPE_CHECKING:
    from p2p.client.handles import JobHandle
    from p2p.client.inputs import RingSources

__all__ = ["SubmittedJob", "submit_job"]

RING = "ring:"
_JOB_ID = re.compile(r"[0-9a-f]{32}")


@dataclass(slots=True)
class SubmittedJob:
    """A submission that was taken.

    Attributes:
        handle: the job.
        where: says where peers read the inputs.
        reads_stdin: peers read the file into which standard input was copied.
    """

    handle: JobHandle
    where: str
    reads_stdin: bool


def submit_job(
    client: JobClient,
    job: Job,
    code: JobCode,
    inputs: Sequence[str],
    options: SubmitOptions = DEFAULTS,
    *,
    stdin_path: str | None = None,
    on_move: Callable[[Moved], None] | None = None,
    tell: Callable[[str], Any] = lambda _line: None,
    on_progress: Callable[[int, int], Any] = lambda _bytes, _total: None,
    brings_stdin: bool = False,
    hidden: bool = False,
    files: Sequence[Source] = (),
    job_id: str = "",
    began_at: float | None = None,
) -> SubmittedJob:
    """Submit a job, after its inputs have been put on the ring where that is needed.

    Args:
        client: of the swarm.
        job, code: the job, and as it travels.
        inputs: files, directories, globs, URLs, "-", "ring:NAME".
        options: how it is to run.
        stdin_path: the file into which standard input was copied.
        on_move: told when another peer has to be asked.
        tell: takes a line for people.
        on_progress: told of inputs on their way: (bytes more, bytes in all).
        brings_stdin: put standard input on the ring without asking who sees the file.
        hidden: in directories, read names that begin with "." or "_" too.
        files: further inputs that lie here until this function returns, and so are put on the ring.
        job_id: 32 hexadecimal digits; a job that has this id already is found instead of begun.
        began_at: from when the report's `wall_s` counts, in monotonic seconds.

    Raises:
        JobError, PeerError: what is wrong, in one line.
    """
    if job_id and not _JOB_ID.fullmatch(job_id):
        raise UsageError(
            f"{job_id!r} is not a job id: choose 32 hexadecimal digits, such as uuid.uuid4().hex"
        )
    ring: RingSources | None = None
    with contextlib.ExitStack() as stack:

        def of_ring() -> RingSources:
            from p2p.client.inputs import RingSources

            return stack.enter_context(RingSources(client, options, tell, on_progress))

        sources: list[Source] = []
        remarks = Remarks()
        for given in inputs:
            if given.startswith(RING):
                ring = ring or of_ring()
                sources += ring.expand(given, hidden, remarks)
            else:
                sources += expand([given], stdin_path=stdin_path, hidden=hidden, remarks=remarks)
        for line in remarks.lines():
            tell(f"warning: {line}")
        on_ring = sum(source.name.startswith(RING) for source in sources)
        if brings_stdin and stdin_path is not None:
            ring = ring or of_ring()
            ring.bring([source for source in sources if source.path == stdin_path])
        if files:
            ring = ring or of_ring()
            ring.bring(files)
            sources += files
        submit = partial(client.submit, nonce=os.urandom(16).hex(), on_move=on_move, job=job_id)
        client.submitting = ""
        try:
            try:
                answer = submit(pack_spec(_spec(job, code, sources, ring, options)))
            except InputsNotThere as error:
                ring = ring or of_ring()
                if not ring.bring_lacking(sources, error):
                    raise
                answer = submit(pack_spec(_spec(job, code, sources, ring, options)))
        except BaseException:
            if ring is not None and not client.submitting:  # a job that may exist needs its inputs
                ring.take_back()
            raise
        brought = ring.brought if ring is not None else []
        reads_stdin = stdin_path is not None and (ring is None or not ring.has_brought(stdin_path))
        where = _where(
            len({source.path for source in sources}) - on_ring - len(brought), on_ring, len(brought)
        )
    from p2p.client.handles import JobHandle  # loaded while the peers begin with the job

    handle = JobHandle(
        client,
        answer.job,
        warnings=answer.warnings,
        began_at=began_at,
        brought=brought,
        left_out=remarks.report(),
    )
    return SubmittedJob(handle, where, reads_stdin)


def _spec(
    job: Job, code: JobCode, sources: Sequence[Source], ring: RingSources | None, options: SubmitOptions
) -> JobSpec:
    if ring is None:
        return spec_of(job, code, sources, options)
    return ring.anchored(spec_of(job, code, ring.planned(sources), options))


def _where(in_place: int, on_ring: int, brought: int) -> str:
    if not on_ring and not brought:
        return "all peers read its inputs in place"
    parts = []
    if in_place > 0:
        parts.append(f"{in_place} of its inputs are read in place")
    if on_ring:
        parts.append(f"{on_ring} of its inputs are on the ring")
    if brought:
        parts.append(f"{brought} of its inputs were put on the ring for it")
    return ", ".join(parts)
