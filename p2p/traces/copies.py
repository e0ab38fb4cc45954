"""One copy of a job's trace, at a peer or a client, and how it catches up with another.

Each journal has one writer and only grows, so any two copies of it agree as far as both reach, and their
lengths say what one lacks.  Pieces may come twice, late or never.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field

from mapreduce.reports.traces.head import HEAD, pack_head, unpack_head
from p2p.messages.traces import Sizes, TracePiece

PIECE_BYTES = 256 << 10
MAX_TRACE_BYTES = 32 << 20
MAX_HEAD_BYTES = 16 << 20
MAX_PARTS = 1_024


@dataclass(slots=True)
class TraceCopy:
    """The parts of a trace that are here; the head is among them only when it is whole."""

    job: str
    parts: dict[int, bytearray] = field(default_factory=dict)
    _partial_head: bytearray = field(default_factory=bytearray)

    @property
    def has_ended(self) -> bool:
        """Whether the job is known to be over."""
        return HEAD in self.parts

    def amend(self, **fields: bool) -> None:
        """Change the summary of a job that has ended."""
        head = unpack_head(self.parts[HEAD])
        head["summary"].update(fields)
        self.parts[HEAD] = bytearray(pack_head(head))

    def sizes(self) -> Sizes:
        """Return what can be had from here."""
        return tuple([(number, len(part)) for number, part in self.parts.items()][:MAX_PARTS])

    def sizes_to_ask_with(self) -> Sizes:
        """Return from where on each part is wanted."""
        journals = [(number, size) for number, size in self.sizes() if number != HEAD]
        return (*journals, (HEAD, MAX_HEAD_BYTES if self.has_ended else len(self._partial_head)))

    def lacks(self, theirs: Sizes) -> bool:
        """Whether another copy has something that this one has not."""
        ours = dict(self.sizes_to_ask_with())
        return any(size > ours.get(number, 0) for number, size in theirs)

    def piece(self, part: int, offset: int) -> TracePiece:
        """Return a piece of a part, from an offset on."""
        data = bytes(self.parts[part][offset : offset + PIECE_BYTES])
        return TracePiece(number=0, job=self.job, sizes=self.sizes(), part=part, offset=offset, data=data)

    def offer(self) -> TracePiece:
        """Return a piece without data, which only says what is here."""
        return TracePiece(number=0, job=self.job, sizes=self.sizes())

    def next_piece(self, theirs: Sizes) -> TracePiece:
        """Return the first piece that another copy lacks; the head comes last."""
        known = dict(theirs)
        for number in sorted(self.parts, key=lambda number: (number == HEAD, number)):
            if known.get(number, 0) < len(self.parts[number]):
                return self.piece(number, known.get(number, 0))
        return self.offer()

    def take(self, piece: TracePiece) -> bool:
        """Append what is new in a piece; False if that is nothing, or the bound is reached."""
        if piece.part == HEAD:
            part = self._partial_head
            has_room = not self.has_ended and piece.offset < MAX_HEAD_BYTES
        else:
            part = self.parts.get(piece.part, bytearray())
            has_room = len(self.parts) < MAX_PARTS and sum(map(len, self.parts.values())) < MAX_TRACE_BYTES
        if not (has_room and piece.offset <= len(part) < piece.offset + len(piece.data)):
            return False
        part += piece.data[len(part) - piece.offset :]
        if piece.part != HEAD:
            self.parts[piece.part] = part
        elif len(part) >= dict(piece.sizes).get(HEAD, 0):
            # Several peers may write a head, so pieces from two of them may not fit together.
            self._partial_head = bytearray()
            with suppress(ValueError, TypeError, KeyError):
                if unpack_head(part)["summary"]["job_id"] == self.job:
                    self.parts[HEAD] = part
            return self.has_ended
        return True
