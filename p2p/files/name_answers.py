"""What a peer tells clients about names, once it knows that it is not behind (`p2p.files.questions`).

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import islice

from msgspec import msgpack
from msgspec.structs import replace

from mapreduce.engines.ring.replicas.placement import why_no_holder
from membership.bounds import NodeId
from p2p.core.context import Context
from p2p.files import outputs
from p2p.files.block_replicator import BlockReplicator
from p2p.files.catalogue import INPUTS, Catalogue, why_no_name
from p2p.files.confirming import Confirming
from p2p.messages import files as f
from p2p.messages.entries import Entry
from p2p.reasons import FileReason

ANSWER_BYTES = 256 << 10


@dataclass(eq=False, repr=False)
class NameAnswers:
    """Reads one peer's catalogue for its clients.

    Args:
        blocks: It knows the copies.
        confirming: It knows which peer is missed.
    """

    _context: Context
    _catalogue: Catalogue
    _blocks: BlockReplicator
    _confirming: Confirming

    def begun(self, question: f.BeginPut) -> f.PutBegun:
        """Say whether a put may begin."""
        number = question.number
        name = question.name
        if why := why_no_name(name):
            return f.PutBegun(number=number, reason=FileReason.NAME, text=_invalid(name, why))
        if self._catalogue.file(name) is not None and not question.replaces:
            return f.PutBegun(number=number, reason=FileReason.EXISTS, text=_exists(name))
        if not len(self._blocks.ring):
            return f.PutBegun(number=number, reason=FileReason.FULL, text=why_no_holder(self._context.view))
        return f.PutBegun(number=number)

    def refusal(self, question: f.NameFile, *, is_repeat: bool) -> tuple[FileReason, str]:
        """Say why a name cannot be given or removed; NONE if it can."""
        entry = question.entry
        name = question.entry.name
        for one in (entry, *(outputs.files_of(entry) if entry.output else ())):
            if why := why_no_name(one.name):
                return FileReason.NAME, _invalid(one.name, why)
        if entry.output is not None and self._catalogue.is_folder_of_output(name):
            return FileReason.NAME, f"{name} is a folder of a partitioned output; upgrade, and write it again"
        found = self._catalogue.get(name) if question.is_raw else self._catalogue.file(name)
        if entry.is_removal and not is_repeat and found is None:
            near = self._catalogue.near(name)
            hint = f"; did you mean {near}?" if near else ""
            return FileReason.UNKNOWN, f"no file {name} is on the ring{hint}"
        output = None if question.is_raw else self._catalogue.owner(name)
        if output is None or entry.is_removal:
            return FileReason.NONE, ""
        if found is not None and not question.replaces:
            return FileReason.EXISTS, _exists(name)
        grown = outputs.amended(output, entry).output
        if entry.expires_at_s or grown is None or outputs.is_too_large(grown):
            why = "they cannot expire one by one" if entry.expires_at_s else "it has too many"
            return FileReason.NAME, f"{name} would be a file of the output {output.name}, but {why}"
        return FileReason.NONE, ""

    def file(self, question: f.AskFile) -> f.FileIs:
        """Say what a name stands for."""
        name = question.name
        entry = self._entry(name, is_raw=question.is_raw)
        is_typed_by_user = not question.is_raw and not f"{name}/".startswith(INPUTS)
        near = self._catalogue.near(name) if entry is None and is_typed_by_user else ""
        absent = self._confirming.missed()
        if near == name:
            near = ""
        return f.FileIs(number=question.number, entry=entry, near=near, absent=absent)

    def many(self, question: f.AskMany) -> f.ManyAre:
        """Say what names stand for: the first one, and as many more as fit."""
        here = self._context.member_ids()
        rows: list[f.NameIs] = []
        size_bytes = 0
        for name in question.names:
            entry = self._entry(name, is_raw=question.is_raw)
            size_bytes += len(msgpack.encode(entry))
            if rows and size_bytes > ANSWER_BYTES:
                break
            if not question.is_for_put:
                rows.append(f.NameIs(entry=entry))
                continue
            is_lost = entry is not None and not self._blocks.holdings.copies(entry, here)
            rows.append(f.NameIs(entry=entry, is_lost=is_lost, is_plain=self._is_plain(name)))
        return f.ManyAre(number=question.number, rows=tuple(rows), absent=self._confirming.missed())

    def _is_plain(self, name: str) -> bool:
        catalogue = self._catalogue
        if why_no_name(name) or catalogue.owner(name) or any(map(catalogue.file, outputs.above(name))):
            return False
        known = catalogue.get(name)
        return not (known and known.output) and not catalogue.knows_below(f"{name}/")

    def _entry(self, name: str, *, is_raw: bool) -> Entry | None:
        if not is_raw:
            return self._catalogue.file(name)
        entry = self._catalogue.known(name)
        if entry is not None and self._catalogue.get(name) is None:
            return replace(entry, is_removal=True)  # it may only have expired
        return entry

    def files(self, question: f.AskFiles, now: float) -> f.FilesAre:
        """Return a page of a listing."""
        catalogue = self._catalogue
        found = (catalogue.entries if question.is_raw else catalogue.files)(question.prefix, question.after)
        page = list(islice(found, f.FILES_AT_A_TIME))
        time_s = self._context.clock.at(now)
        here = self._context.member_ids()
        return f.FilesAre(
            number=question.number,
            rows=tuple([self._row(entry, here, time_s) for entry in page]),
            more=next(found, None) is not None,
            absent=self._confirming.missed(),
            outputs_above=catalogue.outputs_above(question.after),
            outputs_open=catalogue.outputs_above(page[-1].name) if page else (),
        )

    def _row(self, entry: Entry, here: set[NodeId], time_s: float) -> f.FileRow:
        silent = self._context.view.silent
        copies = self._blocks.holdings.copies(entry, here)
        return f.FileRow(
            name=entry.name,
            file=entry.file,
            size_bytes=entry.size_bytes,
            blocks=entry.blocks,
            replicas=entry.replicas,
            copies=copies,
            silent_copies=copies - self._blocks.holdings.copies(entry, here - silent) if silent else 0,
            made_at_s=entry.made_at_s,
            expires_at_s=entry.expires_at_s,
            age_s=max(0.0, time_s - entry.made_at_s),
            left_s=max(0.0, entry.expires_at_s - time_s) if entry.expires_at_s else -1.0,
            output=0 if entry is self._catalogue.known(entry.name) and not entry.output else entry.version,
        )


def _invalid(name: str, why: str) -> str:
    return f"{name!r} is not a valid file name: {why}"


def _exists(name: str) -> str:
    return f"{name} exists already: choose another name, or replace it with --force"
