"""Makes local files of the large values that batches read, once for each channel.

A value is a ring file, usually a blob (`p2p.files.blobs.extent_copies`). The copy serves all programs of the
channel. It stays, and pins its blocks for other peers, until the client drops it or is gone, and no batch
uses it. After a failure the next batch begins anew.

Has files written and removed.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import count

from mapreduce.packing.specs.spec import SideInput
from p2p.blobs import Extent
from p2p.blocks import RingPath
from p2p.core.part import JobPart
from p2p.extensions.calls.peer.obstacles import Declined
from p2p.files.blobs.cache import BlobCache
from p2p.files.blobs.extent_copies import ExtentCopies, ExtentCopy
from p2p.messages.calls import Obstacle
from p2p.storage.job_files import JobFiles

MAX_VALUES = 16_384  # of one channel


@dataclass(slots=True, eq=False)
class Value:
    """The local copy of one large value. Its `users` are its batches, and its channel until that drops it."""

    source: SideInput
    folder: str
    copy: ExtentCopy
    users: int = 1


@dataclass(eq=False, repr=False)
class CallValues(JobPart):
    """The large values on one peer."""

    _files: JobFiles
    _copies: ExtentCopies
    _cache: BlobCache

    def __post_init__(self) -> None:
        self._by_channel: dict[int, dict[str, Value]] = {}
        self._released: list[Value] = []
        self._numbers = count(1)

    def acquire(self, channel: int, source: SideInput, now: float) -> Value:
        """Return a value, which may still be on its way. The caller must `release` it."""
        known = self._by_channel.setdefault(channel, {})
        value = known.get(source.name)
        if value is None or value.copy.problem:
            self.drop(channel, [source.name])
            if len(known) >= MAX_VALUES:
                self.drop(channel, [next(iter(known))])
            value = known[source.name] = self._begin(source, now)
        value.users += 1
        return value

    def release(self, value: Value) -> None:
        """End one use of a value. The last one removes its file."""
        value.users -= 1
        if value.users:
            return
        self._copies.cancel(value.copy)
        self._cache.unpin(value)
        self._released.append(value)
        self._remove_released()

    def drop(self, channel: int, names: Iterable[str]) -> None:
        """No further batch of a channel needs these values."""
        known = self._by_channel.get(channel, {})
        for name in names:
            if name in known:
                self.release(known.pop(name))

    def drop_all(self, channel: int) -> None:
        """A channel has closed."""
        for value in self._by_channel.pop(channel, {}).values():
            self.release(value)

    def paths(self, values: Sequence[Value]) -> dict[str, str] | None:
        """Return the local paths by name; None while a value is on its way.

        Raises:
            Declined: a value cannot be had.
        """
        for value in values:
            if value.copy.is_lost:
                raise Declined(Obstacle.VALUE_LOST, "a large value is on no running peer")
            if value.copy.problem:
                raise Declined(Obstacle.UNABLE, f"a large value cannot be stored: {value.copy.problem}")
        if not all(value.copy.is_done for value in values):
            return None
        return {value.source.name: self._files.value_path(value.folder) for value in values}

    def tick(self, _now: float) -> None:
        """Remove the released values that were still being written."""
        if self._released:
            self._remove_released()

    def _begin(self, source: SideInput, now: float) -> Value:
        folder = f"value-{next(self._numbers)}"
        path = RingPath.parse(source.path)
        if path is None:
            return Value(source, folder, ExtentCopy(problem="it is no file of the ring"))
        whole = Extent(path, 0, path.size_bytes, digest="")
        value = Value(source, folder, self._copies.begin([(whole, self._files.value_path(folder))], now))
        self._cache.pin(value, [path])
        return value

    def _remove_released(self) -> None:
        for value in self._released:
            if value.copy.is_done:
                self._files.drop_job(value.folder)
        self._released = [value for value in self._released if not value.copy.is_done]
