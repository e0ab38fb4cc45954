"""Keeps damaged files out of a dataset's sample, or blames them instead of what they have garbled.

A job checks whole files, on all its cores. The client cannot: it would decompress the whole input before the
job begins. So it checks well beyond what it samples, which for small files is all. A large file whose damage
is further on still gives the sample its first rows.

Shell: reads files.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from mapreduce.errors import InputError
from mapreduce.interfaces.datasets.sources.sample_positions import SAMPLE_BYTES
from mapreduce.interfaces.sessions.session import Session
from mapreduce.records.inputs.damage import is_damage, with_remedy
from mapreduce.records.inputs.split_planning import InputSource
from mapreduce.records.readers.file_checks import damage_near_start

# Of the uncompressed bytes of all sampled files together.
CHECKED_BYTES = 16 * SAMPLE_BYTES


class SampledDamage:
    """What a session does about damage while it samples so many files."""

    def __init__(self, session: Session, files: int) -> None:
        self._skips = bool(session.options.get("skip_damaged_files"))
        self._bytes_per_file = CHECKED_BYTES // max(1, files)

    def leaves_out(self, file: InputSource) -> bool:
        """Whether a file is known to be one that the job skips."""
        return self._skips and damage_near_start(file.path, file.name, self._bytes_per_file) is not None

    @contextmanager
    def sampling(self, file: InputSource) -> Iterator[None]:
        """Handle the errors of a block that reads a file. Damage ends the block if the job skips the file."""
        try:
            yield
        except InputError as error:
            damage = error if is_damage(error) else damage_near_start(file.path, file.name, CHECKED_BYTES)
            if damage is None:
                raise
            if not self._skips:
                raise with_remedy(damage) from None
