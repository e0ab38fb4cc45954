"""Which of a job's input files each first step reads.

Shell: builds on the planning of inputs.
"""

from __future__ import annotations

from collections.abc import Sequence

from mapreduce.inputs.planning import Source
from mapreduce.job import Job, Step


def sources_of(job: Job, step: Step, sources: Sequence[Source]) -> Sequence[Source]:
    """Return the files that a first step reads: all, unless a later join names some."""
    if not any(one.operation for one in job.steps.values()):
        return sources
    from mapreduce.steps.file_joins import divided_sources

    return divided_sources(job, step, sources)
