"""What an attempt does about a damaged input file: it skips the file, or says how to.

Shell: reads files.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from mapreduce.context import task as context
from mapreduce.errors import InputError, JobError
from mapreduce.plan import Split
from mapreduce.planned import PlannedStep
from mapreduce.records.inputs.damage import DAMAGED_FILES, SKIPPED, is_damage, with_remedy
from mapreduce.records.inputs.names import codec_of, shown
from mapreduce.records.readers.bad_records import BadRecords
from mapreduce.system.warning_lines import warn

# A failed job waits for a search of so many uncompressed bytes.
SEARCHED_BYTES = 128 << 20


def damage_check(step: PlannedStep, listed: BadRecords) -> Callable[[Split], bool]:
    """Return what tells whether an attempt skips a file. Its first split counts and names it."""
    if not step.skips_damaged_files:
        return lambda _: False
    # Imported late, since every task imports this module.
    from mapreduce.records.readers import Text
    from mapreduce.records.readers.file_checks import damage_in
    from mapreduce.records.readers.first_records import FirstRecords

    reader = step.reader.reader if isinstance(step.reader, FirstRecords) else step.reader or Text()

    def is_skipped(file: Split) -> bool:
        damage = damage_in(file, reader)
        if damage is not None and file.start == 0:
            name = shown(file.name)
            context.counters[DAMAGED_FILES] += 1
            listed.add(name, f"{SKIPPED}: {str(damage).removeprefix(name).lstrip(':, ')}")
            warn(f"{SKIPPED}: {damage}", kind=f"{SKIPPED}: {name}")
        return damage is not None

    return is_skipped


def explained(error: InputError, split: Split) -> InputError:
    """Return a task's error with the remedy for damage, or the damage that has caused the error.

    A changed bit in compressed text first shows as a wrong encoding or a bad row, whose remedies do not help.
    """
    file = next((one for one in split.files or (split,) if one.name == context.input_path), None)
    if file is None or not str(error).startswith(shown(file.name)):  # it is about a side file
        return error
    if not is_damage(error) and codec_of(file.path):
        from mapreduce.records.readers.file_checks import damage_near_start

        with suppress(JobError, MemoryError):  # the first error stands
            error = damage_near_start(file.path, file.name, SEARCHED_BYTES) or error
    return with_remedy(error)
