"""What a peer remembers of ring time (`p2p.core.ring_clock`) for its next start.

`clock.json` stores the offset of ring time from two clocks of this machine:

- the monotonic clock, which runs steadily from boot to shutdown. A peer that restarts without a reboot knows
  ring time immediately, even if the wall clock was changed.
- the wall clock, for use after a reboot. A clock that is off by the same amount as before does no harm.

It is rewritten within `CHECK_EVERY_S` when the wall clock jumps. A peer whose clock has never been sure saves
only the second offset, because it may already hold data with expiry times.

The file is a hint.  Without it, or with a later format, a peer begins with its wall clock and asks the
others.

Shell: reads clocks, and reads and writes that file.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from msgspec import MsgspecError, Struct
from msgspec.json import decode
from msgspec.structs import asdict

from mapreduce.system.durable import write_durably
from mapreduce.system.optional_files import bytes_in
from membership.bounds import Finite
from p2p.core.ring_clock import TOLERANCE_S, RingClock
from p2p.core.service import Effect, Timer

FILE: Final = "clock.json"
FORMAT: Final = 1
BOOT_ID: Final = "/proc/sys/kernel/random/boot_id"
CHECK_EVERY_S: Final = 1.0


class _Note(Struct, frozen=True):
    """The file's contents: the offsets of ring time from both clocks, and the machine's boot id."""

    format: int
    boot: str
    monotonic_offset_s: Finite
    wall_offset_s: Finite


_NOTHING: Final = _Note(FORMAT, "", 0.0, 0.0)


def boot_id() -> str:
    """Return what names this start of the machine, "" where that is not known."""
    return bytes_in(BOOT_ID).decode("ascii", "replace").strip()


def clock_of(directory: Path, *, others_known: int) -> RingClock:
    """Return the clock with which a peer starts.

    Args:
        directory: It is the peer's data directory.
        others_known: This many other peers were known before the restart.
    """
    now = time.monotonic()
    wall_s = time.time()
    note = _read(directory / FILE)
    if note.boot and note.boot == boot_id():
        return RingClock(now + note.monotonic_offset_s, now, others_known=others_known, is_sure=True)
    return RingClock(wall_s + note.wall_offset_s, now, others_known=others_known)


class ClockFile(Timer):
    """A service that saves ring time. It handles no messages.

    Args:
        directory: It is the peer's data directory.
    """

    def __init__(self, directory: Path, clock: RingClock, log: Callable[[str], None]) -> None:
        self._path = directory / FILE
        self._clock = clock
        self._log = log
        self._noted = _read(self._path)
        self._boot = boot_id()

    def tick(self, now: float) -> Sequence[Effect]:
        """See `Service.tick`."""
        if now < self.due_at:
            return ()
        self.due_at = now + CHECK_EVERY_S
        ahead_s = self._clock.own_at(time.monotonic()) - time.time()
        if self._clock.is_sure:
            note = _Note(FORMAT, self._boot, self._clock.offset_s, ahead_s)
        elif not self._noted.monotonic_offset_s:  # an estimate must not replace what a sure clock has noted
            note = _Note(FORMAT, "", 0.0, ahead_s)
        else:
            return ()
        if _differ(note, self._noted):
            self._write(note)
        return ()

    def _write(self, note: _Note) -> None:
        try:
            write_durably(self._path, json.dumps(asdict(note)))
        except OSError as error:
            self._log(f"{self._path} cannot be written: {error.strerror}")
        self._noted = note


def _differ(one: _Note, other: _Note) -> bool:
    offsets_s = one.monotonic_offset_s - other.monotonic_offset_s, one.wall_offset_s - other.wall_offset_s
    return one.boot != other.boot or max(map(abs, offsets_s)) > TOLERANCE_S


def _read(path: Path) -> _Note:
    try:
        note = decode(path.read_bytes(), type=_Note)
    except (OSError, MsgspecError, RecursionError):
        return _NOTHING
    return note if note.format == FORMAT else _NOTHING
