"""Writes the line of `Dataset.explain` that says how much disk space a job needs.

Shell: lists inputs, and asks a ring for its peers.
"""

from __future__ import annotations

from math import ceil

from mapreduce.engines.disk_estimate import MARGIN, JobSize, StepSize, assumed_step
from mapreduce.interfaces.sessions.session import Session
from mapreduce.own_inputs import OwnInputs
from mapreduce.plan import DEFAULT_REPLICAS, default_partitions, execution_order
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records.inputs.names import is_on_peers, is_remote, is_ring
from mapreduce.records.inputs.remarks import hidden_in
from mapreduce.system.plain_text import counted, size_text

ASSUMPTION = "if each step writes as much as it reads"


def disk_line(session: Session, job: PlannedJob) -> str:
    """Estimate the disk that a job needs, from the sizes of its files."""
    inputs = [own for step in job.steps.values() for own in _inputs_of(step)]
    paths = sorted({path for own in inputs for path in own.paths})
    if not paths or any(path == "-" or is_on_peers(path) for path in paths):
        return "disk: unknown, since only the job can measure its input"
    sizes = {path: _size_bytes(session, path) for path in paths}
    steps = _steps(session, job, sizes)
    assumption = ASSUMPTION
    reads_kept = any(not (step.after or _inputs_of(step)) for step in job.steps.values())
    if reads_kept or any(own.items is not None for own in inputs):
        assumption += "; items and the rows of earlier jobs are not counted"
    peers = session.engine.peers_for_ranges()
    if not peers and session.engine.outlives_client:
        return "disk: unknown, since the ring's peers are not known"
    if not peers:
        enough_bytes = MARGIN * JobSize(steps=steps).peak_bytes()
        return f"disk: about {size_text(enough_bytes)} beside the input, {assumption}"
    size = JobSize(
        steps=steps,
        input_bytes=sum(sizes[path] for path in paths if is_ring(path) or not is_remote(path)),
        replicas=session.options.get("replicas") or DEFAULT_REPLICAS,
        slots=session.engine.slots_for_slices(None),
    )
    return (
        f"disk: about {size_text(size.enough_bytes(peers))} a peer on {counted(peers, 'peer')}, including "
        f"all copies and {size_text(size.input_bytes)} of stored input, {assumption}"
    )


def _steps(session: Session, job: PlannedJob, sizes: dict[str, int]) -> list[StepSize]:
    steps: dict[str, StepSize] = {}
    for name in execution_order(job.steps):
        step = job.steps[name]
        read_bytes = sum(steps[before].parts_bytes for before in step.after)
        read_bytes += sum(sizes[path] for own in _inputs_of(step) for path in own.paths)
        chosen = None if step.map_only else step.partitions or session.options.get("partitions")
        parts = chosen or default_partitions(ceil(read_bytes), step.width)
        after = [list(steps).index(before) for before in step.after]
        steps[name] = assumed_step(read_bytes, parts, after, map_only=step.map_only, is_kept=bool(step.keep))
    return list(steps.values())


def _inputs_of(step: PlannedStep) -> list[OwnInputs]:
    readers = step.sides.values() if step.sides else [step]
    return [one.inputs for one in readers if isinstance(one.inputs, OwnInputs)]


def _size_bytes(session: Session, path: str) -> int:
    with session.engine.sources([path], hidden=hidden_in(session.options)) as sources:
        return sum(source.size_bytes for source in sources)
