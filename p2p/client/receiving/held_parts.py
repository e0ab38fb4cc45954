"""Turns the parts of a result into ring files where they lie, without a process or a name.

Theory
------
A part is on as many peers as its file needs. So the publisher sends a holder only the header of each block,
and the holders link it (`p2p.files.block_puts`). The output's entry is the first name of these files.

===========================================  ===============================================================
a part                                       its digests come from
===========================================  ===============================================================
is one block, and has no layout              the job's record
is longer, or is CSV or Parquet              a holder, which reads it (`p2p.answers.part_descriptions`)
consists of several slices, and all such     the publisher, which reads them and sends their bytes
parts together are small
must be converted, or none of these works    a peer's process, which stages it (`direct_outputs`)
===========================================  ===============================================================

Why it is safe
--------------
1. *Nothing is visible before the entry.* Peers drop blocks that get no name, so a killed publisher leaves
   nothing, and the result still has its parts.
2. *The entry names no missing block.* Peers refuse it if a block is on none of them. Blocks are made last,
   and leased if that takes long; after a refusal they are offered again.
3. *A holder that lacks a part, or has died, gets or is replaced by other bytes*, as in any put. The publisher
   then fetches them, and checks them against the digests that the entry will have.
4. *A copy that may be damaged is not linked.* If one holder cannot describe a part, all must verify it.

Shell: talks to peers, and writes temporary files.
"""

from __future__ import annotations

import io
import os
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, BinaryIO

from msgspec import structs

from mapreduce.records.inputs.positions import PositionedFile
from mapreduce.records.outputs.part_layouts import UNFINISHED, columns_in
from mapreduce.records.outputs.staging import StagedPart
from mapreduce.records.outputs.styles import Style
from p2p.blocks import DIGEST_BYTES
from p2p.client.files import FileClient
from p2p.client.receiving.delivery_client import DeliveryClient
from p2p.client.storing.part_origins import BlockDigests, Nearby
from p2p.errors import RequestRefused
from p2p.messages.deliveries import PARTS_AT_A_TIME, DeliveredPart, DescribeParts, HeldPart
from p2p.messages.entries import Entry
from p2p.messages.jobs import PartRow

if TYPE_CHECKING:
    from p2p.client.results import SwarmResult


# On a slow link, fetching and sending so much takes about as long as starting a process on each peer.
MAX_GATHERED_BYTES = 2 << 20


@dataclass(slots=True)
class _Held:
    row: PartRow
    nearby: Nearby
    layout: bytes = b""
    gathered: bytes | None = None


class HeldParts:
    """The parts of one result that can become files in this way. Each has a name, as a staged part does."""

    def __init__(self, result: SwarmResult) -> None:
        self._result = result
        self._job = result._handle.id
        self._held: dict[str, _Held] = {}
        self._taken: dict[int, StagedPart] | None = None

    def __contains__(self, name: str) -> bool:
        return name in self._held

    def take(self, rows: Sequence[PartRow], style: Style) -> dict[int, StagedPart]:
        """Return those of the parts that need no staging, by their numbers. Only the first call looks."""
        if self._taken is None:
            self._taken = self._take(rows, style)
        return self._taken

    def are_final(self, rows: Sequence[PartRow], style: Style) -> bool:
        """Whether all parts are held, and none needs rewriting to get the layout of the others."""
        taken = self.take(rows, style)
        layouts = {columns_in(part.schema) for part in taken.values() if part.schema}
        return len(taken) == len(rows) and len(layouts) <= 1 and UNFINISHED not in layouts

    def _take(self, rows: Sequence[PartRow], style: Style) -> dict[int, StagedPart]:
        if style != self._result._style or not self._result._view.out_format:
            return {}
        client = self._result._handle.client
        output_bytes = sum(row.size_bytes for row in rows)
        parts = [
            _Held(row, Nearby(client.addresses[0], self._job, row.stored, output_bytes))
            for row in rows
            if not row.size_bytes or all(one.holders for one in row.stored if one.size_bytes)
        ]
        taken = [part for part in parts if not part.row.size_bytes]
        whole = [part for part in parts if part.row.size_bytes and len(part.nearby.parts) == 1]
        sliced = [part for part in parts if part.row.size_bytes and len(part.nearby.parts) > 1]
        for part in whole:
            digest = part.nearby.parts[0].digest
            if digest and not style.has_layout and part.row.size_bytes <= _block_bytes(part):
                part.nearby = replace(part.nearby, digests=[BlockDigests(digest, digest)])
        if unread := [part for part in whole if not part.nearby.digests]:
            # Peers refuse if the key may only observe.
            with suppress(RequestRefused), DeliveryClient(client.keys, client.addresses) as asking:
                self._describe(asking, unread, style)
        taken += [part for part in whole if part.nearby.digests]
        if not style.has_layout and sum(part.row.size_bytes for part in sliced) <= MAX_GATHERED_BYTES:
            self._gather(sliced)
            taken += sliced
        self._held = {f"held-{part.row.part}": part for part in taken}
        return {
            part.row.part: StagedPart(name, part.row.size_bytes, part.layout)
            for name, part in self._held.items()
        }

    def save(self, name: str, path: str) -> None:
        """Write a part to a local file."""
        self._result._save_part(self._held[name].row, path, self._result._style)

    def put(self, files: FileClient, names: Sequence[str], directory: str, replicas: int) -> list[Entry]:
        """Store parts as files without names; return their entries in order. Some may pass `directory`."""
        sources: list[tuple[BinaryIO, Nearby]] = []
        for name in names:
            part = self._held[name]
            if part.gathered is not None:
                sources.append((io.BytesIO(part.gathered), part.nearby))
            else:
                path = os.path.join(directory, name)
                late: Any = _FetchedLate(path, part.row.size_bytes, partial(self.save, name))
                sources.append((late, part.nearby))
        return files.put_unnamed(sources, replicas)

    def _describe(self, asking: DeliveryClient, parts: list[_Held], style: Style) -> None:
        """Give digests and layouts to those of the parts that some holder can read."""
        untried = {part.row.part: list(part.nearby.parts[0].holders) for part in parts}
        failed: set[str] = set()
        while shares := _shares(
            parts, lambda part: [one for one in untried[part.row.part] if one not in failed]
        ):
            requests = {address: self._question(some, style) for address, some in shares.items()}
            for address, state in asking.run(requests).items():
                if state.error:
                    failed.add(address)
                for part, found in zip(shares[address], state.parts, strict=False):
                    untried[part.row.part].remove(address)
                    _note(part, found)
            parts = [part for part in parts if not part.nearby.digests]

    def _question(self, parts: Iterable[_Held], style: Style) -> DescribeParts:
        asked = [
            HeldPart(
                job=stored.job or self._job,
                stage=stored.stage,
                attempt=stored.attempt,
                digest=stored.digest,
                size_bytes=stored.size_bytes,
                block_bytes=_block_bytes(part),
            )
            for part in parts
            for stored in part.nearby.parts
        ]
        return DescribeParts(number=0, delivery=os.urandom(16).hex(), style=str(style), parts=tuple(asked))

    def _gather(self, parts: Sequence[_Held]) -> None:
        client = self._result._handle.client
        slices = [(part, stored) for part in parts for stored in part.nearby.parts]
        rows = [structs.replace(stored, part=number) for number, (_, stored) in enumerate(slices)]
        small = client.read_small_parts(self._job, rows)
        for number, (part, stored) in enumerate(slices):
            data = small[number] if number in small else client.read_part(self._job, stored)
            part.gathered = (part.gathered or b"") + data


def _block_bytes(part: _Held) -> int:
    return part.nearby.block_bytes(part.row.size_bytes)


def _shares(parts: Iterable[_Held], holders_of: Callable[[_Held], list[str]]) -> dict[str, list[_Held]]:
    """Give each part to its least loaded holder, as long as one request can list it."""
    loads: Counter[str] = Counter()
    shares: dict[str, list[_Held]] = defaultdict(list)
    for part in parts:
        free = [one for one in holders_of(part) if len(shares.get(one, ())) < PARTS_AT_A_TIME]
        if free:
            address = min(free, key=loads.__getitem__)
            loads[address] += part.row.size_bytes
            shares[address].append(part)
    return shares


def _note(part: _Held, found: DeliveredPart) -> None:
    if not found.digests:
        part.nearby = replace(part.nearby, is_doubted=True)
        return
    digests = [found.digests[at : at + DIGEST_BYTES] for at in range(0, len(found.digests), DIGEST_BYTES)]
    part.nearby = replace(part.nearby, digests=list(map(BlockDigests, digests[::2], digests[1::2])))
    part.layout = found.schema


class _FetchedLate(PositionedFile):
    """A part that is fetched to `path` only if a peer needs its bytes."""

    def __init__(self, path: str, size_bytes: int, fetch: Callable[[str], None]) -> None:
        super().__init__()
        self._path = path
        self._size_bytes = size_bytes
        self._fetch = fetch

    def _whole_size(self) -> int:
        return self._size_bytes

    def readinto(self, buffer: Any) -> int:
        if not os.path.exists(self._path):
            self._fetch(self._path)
        with open(self._path, "rb") as file:
            file.seek(self._position)
            size = file.readinto(buffer)
        self._position += size
        return size
