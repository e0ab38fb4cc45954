"""What this machine remembers of a detached script: where its changes belong, and which were copied back.

`attach` takes the shared paths only from this note, so nothing that a peer sends can add one.

Shell: uses files.
"""

from __future__ import annotations

import fcntl
import os
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field
from json import dumps, loads

from msgspec import ValidationError, convert

from mapreduce.errors import OutputError
from mapreduce.system.durable import write_durably
from mapreduce.system.optional_files import bytes_in, names_in, state_directory
from mapreduce.system.sharing.paths import SharedPaths
from p2p.extensions.each_and_launch.client.departure import Departure

MAX_AGE_S = 400 * 86400.0  # since the start or the last `attach`; later, that needs --share


@dataclass(frozen=True, slots=True)
class RunNote:
    """The note that this machine keeps of one detached run.

    Attributes:
        settled: An earlier `attach` has dealt with these names. The user may have changed them since.
    """

    shared: SharedPaths
    settled: tuple[str, ...] = ()
    departure: Departure = field(default_factory=Departure)


def remember(job: str, shared: SharedPaths, sent: Collection[str] = ()) -> None:
    """Note a run before it is submitted, from its project. `sent` are the absolute paths that travel.

    Raises:
        OutputError: the note cannot be written.
    """
    shared = shared if shared.root else SharedPaths(os.getcwd(), ())
    save(job, RunNote(shared, departure=Departure.of(shared, sent)))
    for name in names_in(_directory()):
        with suppress(OSError):
            if time.time() - os.stat(os.path.join(_directory(), name)).st_mtime > MAX_AGE_S:
                os.unlink(os.path.join(_directory(), name))


def save(job: str, run_note: RunNote) -> None:
    """Replace a run's note; raises `OutputError`."""
    try:
        os.makedirs(_directory(), mode=0o700, exist_ok=True)
        write_durably(_file_of(job), dumps(asdict(run_note)))
    except OSError as error:
        raise OutputError(f"cannot note in {_directory()} where the script's files belong: {error}") from None


def note_of(job: str) -> RunNote | None:
    """Return a run's note; None if it was started elsewhere, or the note is damaged."""
    try:
        return convert(loads(bytes_in(_file_of(job))), RunNote)
    except (ValueError, ValidationError):
        return None


@contextmanager
def locked(job: str) -> Iterator[None]:
    """Let one `attach` at a time store a run's changes."""
    descriptor = None
    with suppress(OSError):  # there are no notes, or the file system has no locks
        descriptor = os.open(f"{_file_of(job)}.lock", os.O_RDWR | os.O_CREAT, 0o600)
        fcntl.flock(descriptor, fcntl.LOCK_EX)
    try:
        yield
    finally:
        if descriptor is not None:
            os.close(descriptor)


def _directory() -> str:
    return os.path.join(state_directory(), "detached-1")


def _file_of(job: str) -> str:
    return os.path.join(_directory(), f"{job}.json")
