"""Spells the remedies in a reader's error as the user of a dataset would type them.

Readers also serve jobs and the command line, so the client translates.
"""

from __future__ import annotations

import re

from mapreduce.errors import InputError
from mapreduce.planned import PlannedJob

_FLAGS = {
    r"--encoding ([\w-]+)": r"encoding='\1'",
    r"\(--encoding\)": "(encoding=)",
    r" \(--errors replace\)": "",
    r"--skip-damaged-files \(skip_damaged_files=\)": "session(skip_damaged_files=True)",
    r"--on-bad-record skip:N( \(on_bad_record=\))?": "session(on_bad_record='skip:N')",
}


def has_sampled_reader(job: PlannedJob) -> bool:
    """Whether `read_csv` has made the reader of a step."""
    return any(getattr(step.reader, "inferred", None) is not None for step in job.steps_with_sides.values())


def respell_remedies(error: InputError, *, uses_read_csv: bool) -> None:
    """Replace flags of the command line in the error's message, and `Csv` if the user never named it."""
    message = str(error)
    for flag, argument in _FLAGS.items():
        message = re.sub(flag, argument, message)
    if uses_read_csv:
        message = re.sub(r"\bCsv\(", "read_csv(…, ", message)
    error.args = (message,)
