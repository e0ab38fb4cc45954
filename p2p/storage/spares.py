"""Lists the data that a peer may drop: whatever a client has, or can send again.

Each such item is called a *spare*. Its owner adds it to the list, with a function that deletes it.

=================================  ==========================================  ===========
spare                              owner                                       is a cache
=================================  ==========================================  ===========
a fetched or inner result          `p2p.answers.releases`                      no
installed packages                 `p2p.jobs.submitting.code_cache`            no
the own files of earlier jobs      `p2p.jobs.submitting.code_cache`            yes
uploaded inputs and shared files   `p2p.files.blobs.cache`                     yes
a copy of a table of `cache=`      `p2p.files.blobs.table_copies`              yes
a cached working folder            `p2p.extensions.shares.peer.kept.shelf`     yes
blocks of read-only paths          `p2p.extensions.shares.peer.readonly.relay` yes
=================================  ==========================================  ===========

The oldest spare goes when the store is short of room. The oldest cached one also goes while all caches
together exceed their budget. Data in use is not listed, so neither rule touches it.

When no spare is left, the input that jobs have mapped goes, block by block (`p2p.files.blobs.mapped_blocks`).

The list is not stored: after a restart each owner adds its spares again.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Hashable
from typing import NamedTuple


class _Spare(NamedTuple):
    drop: Callable[[], None]
    cached_bytes: int
    outside_bytes: int


class Spares:
    """Spare data, oldest first. An owner discards what it deletes, so the disk's contents bound the list.

    Attributes:
        budget_bytes: All caches together may use this much.
        outside_bytes: This much of the listed data is not stored in segments.
        drop_mapped_input: It deletes a block, or returns False.
    """

    def __init__(self, budget_bytes: int) -> None:
        self.budget_bytes = budget_bytes
        self.outside_bytes = 0
        self.drop_mapped_input: Callable[[], bool] = lambda: False
        self._cached_bytes = 0
        self._spares: OrderedDict[Hashable, _Spare] = OrderedDict()

    def __len__(self) -> int:
        """Return how many spares are left."""
        return len(self._spares)

    def __contains__(self, key: Hashable) -> bool:
        """Return whether something is spare."""
        return key in self._spares

    @property
    def in_store(self) -> list[str]:
        """The jobs and files whose segments are spare."""
        return [key for key in self._spares if isinstance(key, str)]

    def add(
        self, key: Hashable, drop: Callable[[], None], *, cached_bytes: int = 0, outside_bytes: int = 0
    ) -> None:
        """Make something the newest spare. A cache calls `trim` afterwards.

        Args:
            key: It is the id of a job or a file if it stands for their segments. Otherwise it is no string.
            drop: It deletes the data. It runs inside any caller of the store, so it must defer all other
                work.
            cached_bytes: This is the data's size, if it counts towards the budget.
            outside_bytes: This is the data's size, if it is not made of segments.
        """
        self.discard(key)
        self._spares[key] = _Spare(drop, cached_bytes, outside_bytes)
        self._cached_bytes += cached_bytes
        self.outside_bytes += outside_bytes

    def discard(self, key: Hashable) -> None:
        """Forget something that is gone or needed again."""
        if (spare := self._spares.pop(key, None)) is not None:
            self._cached_bytes -= spare.cached_bytes
            self.outside_bytes -= spare.outside_bytes

    def trim(self) -> None:
        """Delete the oldest cached data beyond the budget."""
        while self._cached_bytes > self.budget_bytes:
            self._drop(next(key for key, spare in self._spares.items() if spare.cached_bytes))

    def drop_oldest(self, *, only_segments: bool = False) -> bool:
        """Delete the oldest spare; return False if there is none."""
        key = next((key for key in self._spares if isinstance(key, str) or not only_segments), None)
        if key is None:
            return self.drop_mapped_input()
        self._drop(key)
        return True

    def _drop(self, key: Hashable) -> None:
        spare = self._spares[key]
        self.discard(key)
        spare.drop()
