"""An output on the ring: one catalogue entry that lists its parts.

Theory of operation
-------------------
The entry of `NAME` lists the files `NAME/part-00000`, …, `NAME/_SUCCESS` with their ids and digests. They
have no entries of their own; peers derive them to answer `ls` and `get`. So whatever holds for a name
(`p2p.files.catalogue`) holds for a whole output. One put replaces it, one removal ends it, and after a cut
one side's output wins whole while the other's is kept whole (`p2p.files.history`).

*Rule 1: an output owns its names.* These are its parts, all other names that a job gives to parts, and the
files of release 0.3 that it has replaced. A plain entry of such a name is hidden while the output stands, so
no reader gets parts from two sources. A put or removal of such a name is a put of the `amended` output.
A hidden file that the output's writer did not know is a conflict (`p2p.files.history`).
Parts may be in folders such as `day=1/`. Peers refuse another output there; see `with_folder`.
If a cut has made one anyway, the outer output owns the names that both list.

*Rule 2: an output's put names the version that it follows.* A peer that knows a later one refuses the claim.
Majorities overlap, so a publisher that has stalled changes nothing. It must read the name again.

*Rule 3: a job's own output is written only while it `is_due`.* The spec has the name and the version that
the name had at submission. Each entry has a time `as_of_s`: the job's end for a job's own output, else the
time of the put. The coordinator never lets it fall below that of the entry before. The version follows this
time too, so an output that a cut-off peer publishes late loses to every change since the job's end.

*Why a job's output takes effect at most once*, however many peers publish it and restart. After the first
put, the name's version exceeds the submission's and `as_of_s` is at least the job's end. Both stay true under
every later put or removal, so the output is never due again; by rule 2 nobody acts on an older reading.
Removals are forgotten after `REMOVAL_KEPT_S`, so nothing is due that long after a job's end. Clocks only
decide between changes that were made while the job ran: a name that is unchanged is due by its version.

*Rule 4: what follows one publication of a job's output follows all.* Both sides of a cut ring of two may
end a job, at different times, so rule 3 is not enough. Each publication carries the same `promise_of`, and
the histories of all later entries list it. After such an entry the output is not due. If the other side has
published it before they met, the peer that has the entry raises its version above that publication's
(`p2p.files.history.prevailing`). So in either order the change stays, as far as its history reaches.

*Release 0.3* drops the list, and would take the entry for a file. It sees one byte with the digest `MARK`,
which no peer holds, so reads fail. Such a stripped entry is never stored by this release.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b
from typing import Final

from msgspec import msgpack
from msgspec.structs import replace

from mapreduce.packing.specs.spec import RingOutput
from mapreduce.records.outputs.styles import is_part
from p2p.blocks import BLOCK_BYTES
from p2p.files.history import has_replaced
from p2p.messages.entries import Entry, OutputPart, OutputParts
from p2p.messages.wire import MAX_CONTROL_BYTES

MARK: Final = b"ringreduce.parts"
DUE_FOR_S: Final = 6 * 24 * 3600.0  # a day less than a removal is kept
MAX_LIST_BYTES: Final = MAX_CONTROL_BYTES - 8_192  # an entry travels in one frame
REPLICAS: Final = 2
SKEW_S: Final = 10.0  # between the ring times of two peers


def output_entry(name: str, put: str, parts: OutputParts, *, follows: int, as_of_s: float = 0.0) -> Entry:
    """Return the entry of an output that is to replace version `follows` of its name; 0: none is known."""
    return Entry(
        name=name,
        version=follows,
        file=put,
        size_bytes=1,
        digests=MARK,
        replicas=REPLICAS,
        as_of_s=as_of_s,
        output=parts,
    )


def part_of(file: Entry, name: str) -> OutputPart:
    """Describe a file as the part `name` of an output."""
    is_one_block = file.size_bytes <= min(file.block_bytes, BLOCK_BYTES)  # whichever length blocks have
    return OutputPart(
        name=name,
        file=bytes.fromhex(file.file),
        size_bytes=file.size_bytes,
        digests=file.digests,
        block_bytes=0 if file.block_bytes == BLOCK_BYTES or is_one_block else file.block_bytes,
        replicas=file.replicas,
    )


def files_of(entry: Entry) -> list[Entry]:
    """Return the files that an entry names, sorted: an output's parts, a plain file itself, or none."""
    if entry.output is None:
        return [] if entry.is_removal else [entry]
    return [
        Entry(
            name=f"{entry.name}/{part.name}",
            version=entry.version,
            file=part.file.hex(),
            size_bytes=part.size_bytes,
            block_bytes=part.block_bytes or BLOCK_BYTES,
            digests=part.digests,
            replicas=part.replicas,
            made_at_s=entry.made_at_s,
        )
        for part in sorted(entry.output.parts, key=lambda part: part.name)
    ]


def above(name: str) -> list[str]:
    """Return the directories that contain a name or a prefix. Any of them may be an output."""
    return [name[:at] for at, character in enumerate(name) if character == "/"]


def is_job_file(last: str) -> bool:
    """Return whether every output owns this name directly below it."""
    return last == "_SUCCESS" or is_part(last)


def is_stripped(entry: Entry) -> bool:
    """Return whether this is an output's entry that has passed through release 0.3."""
    return entry.digests == MARK and entry.output is None


def is_too_large(parts: OutputParts) -> bool:
    """Return whether one entry cannot list all of this."""
    return len(msgpack.encode(parts)) > MAX_LIST_BYTES


def amendment_id(change: Entry) -> str:
    """Return the id of the put by which a file's put or removal changes its output."""
    return blake2b(f"{change.file} {change.name}".encode(), digest_size=20).hexdigest()


def amended(output: Entry, change: Entry) -> Entry:
    """Return the entry that follows an output when one of its files is put or removed."""
    assert output.output is not None
    last = change.name.removeprefix(f"{output.name}/")
    parts = [part for part in output.output.parts if part.name != last]
    if not change.is_removal:
        parts.append(part_of(change, last))
    if not parts:
        return replace(change, name=output.name, version=output.version, file=amendment_id(change))
    listed = replace(output.output, parts=tuple(parts), job="", style="", changed=last, promise="")
    return output_entry(output.name, amendment_id(change), listed, follows=output.version)


def with_folder(output: Entry, folder: str, parts: Iterable[OutputPart], put: str, mark: str = "") -> Entry:
    """Return the entry that follows an output when the folder with this full name gets just these files."""
    assert output.output is not None
    prefix = f"{folder}/".removeprefix(f"{output.name}/")
    others = [part for part in output.output.parts if not part.name.startswith(prefix)]
    own = [replace(part, name=prefix + part.name) for part in parts]
    listed = replace(output.output, parts=(*others, *own), job="", style=mark, changed=prefix, promise="")
    return output_entry(output.name, put, listed, follows=output.version)


def new_files(entry: Entry) -> Iterable[Entry]:
    """Return the files whose blocks must be held before an output's entry is written."""
    changed = entry.output.changed if entry.output is not None else ""
    if changed.endswith("/"):
        return (file for file in files_of(entry) if file.name.startswith(f"{entry.name}/{changed}"))
    return (file for file in files_of(entry) if not changed or file.name == f"{entry.name}/{changed}")


def promise_of(wanted: RingOutput | None, job: str) -> str:
    """Return what names a job's own output. A job that takes an expired one's id follows another version."""
    return f"{job} {wanted.follows}" if wanted else ""


def is_written(wanted: RingOutput | None, job: str, ended_at_s: float, known: Entry) -> bool:
    """Return whether an entry is a job's output, and not that of an expired job that had the same id."""
    is_since = known.as_of_s >= ended_at_s - SKEW_S or (wanted is not None and known.version > wanted.follows)
    return is_since and known.output is not None and known.output.job == job


def was_published(wanted: RingOutput, job: str, ended_at_s: float, known: Entry) -> bool:
    """Return whether an entry is a job's own output, or has followed it."""
    return is_written(wanted, job, ended_at_s, known) or has_replaced(known, promise_of(wanted, job))


def is_due(wanted: RingOutput, job: str, ended_at_s: float, known: Entry | None) -> bool:
    """Return whether a job's own output is yet to be written, if `known` is the name's entry or removal."""
    if known is None:
        return True
    if was_published(wanted, job, ended_at_s, known):
        return False
    return known.version <= wanted.follows or known.as_of_s < ended_at_s
