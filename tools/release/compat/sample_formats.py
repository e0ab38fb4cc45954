"""Looks for the formats of 0.10.0 and later in unpacked samples, before any peer has started on them.

Peers choose most of these formats by a threshold. If one changes, a recording could succeed without them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path

from mapreduce.system.link_names import file_of
from mapreduce.system.sparse_files import hole_block_bytes
from mapreduce.tasks.caching.notes import noted
from mapreduce.tasks.caching.result_entries import INGREDIENTS_KEY, REPLACED
from mapreduce.tasks.caching.result_tables import entries_of, version_in_name
from membership.consensus.vote_format import decode_paged_vote
from p2p.files.roster import Roster
from p2p.messages.keys import SPEC_ATTEMPT
from p2p.messages.specs import unpack_spec
from p2p.messages.stored import format_of
from p2p.storage.freed_runs import with_holes_found
from p2p.storage.segments import SPEC_STAGE, Header, read_header

HOLE_BLOCK_BYTES = 4_096
GUARD = "packed-files"
TAPE_STAGE = 1_024  # of a job's first stage
NOTES_OF_0_13 = ("accepted", "columns", "method", "redone", "side file", "type")
NOTES_OF_0_14 = (
    *("failed", "finished", "full run", "mended", "opened by"),
    *("read", "sample", "stored by", "trial", "used by"),
)
ORIGINS_OF_0_14 = ("library", "needed", "peer", "unnamed", "user", "written")
_CSV_ROW = re.compile(rb"(\xc7.|[\xd4-\xd8])\x13[\x81-\x8f]\xa2id", re.DOTALL)  # extension 19, with a map


def absent_formats(data: Path) -> list[str]:
    """Return the formats of 0.10.0 of which there is no sample."""
    headers = list(_headers(data))
    runs = [run for header in headers for run in header.entries if run.partition in header.covers.partitions]
    votes = [path.read_bytes().partition(b"\n")[2] for path in data.rglob("acceptor/*.vote")]
    paged = [vote for vote in votes if decode_paged_vote(vote) and GUARD.encode() not in vote]
    blocks = data.rglob("segments/*.linked/*.block*")
    is_present = {
        # A vote gets pages only if its record has them.
        "a vote and a record with pages": bool(paged) and any(data.rglob("*.pages")),
        "a pack": any(header.job.endswith("9ac4edf11e0000") for header in headers),
        "a group of names": any(data.rglob("names/group-*.name")),
        "a roster": any(Roster(str(names)).peers for names in data.glob("*/names")),
        "a header with a digest for each entry": any(not header.digest for header in headers),
        "a compressed run": any(run.saved_bytes for run in runs),
        "the hole of a freed run": has_freed_run(data),
        "a linked block": any(Path(file_of(str(path))).stat().st_nlink > 1 for path in blocks),
        "a result in folders": any(b"+in-folders" in path.read_bytes() for path in data.rglob("*.seg")),
        "an output in folders": any(b"day=1/" in path.read_bytes() for path in data.rglob("*.name")),
    }
    return [name for name in is_present if not is_present[name]]


def absent_formats_of_0_11(data: Path) -> list[str]:
    """Return the formats of 0.11.0 of which there is no sample."""

    def holds(pattern: str, mark: bytes = b"") -> bool:
        return any(mark in path.read_bytes() for path in data.rglob(pattern))

    is_present = {
        "a tape": any(header.stage == TAPE_STAGE for header in _headers(data)),
        "the guard of packed files": holds(f"acceptor/{GUARD}.pages"),
        "a suspect segment": holds("segments/*/*.suspect"),
        "a suspect name": holds("names/*.suspect"),
        "the witnesses of a suspect name": holds("names/witnesses", b"\n"),
        "a result that replaces folders": holds("*.seg", b"+in-folders+replacing"),
        "a table on the ring": holds("*.name", b"table+in-folders"),
        "a stamp in a ring's table": holds("*.name", b"/_temporary."),
        "a run of a local table": holds(".*.folders.ringreduce-*/run"),
        "a run of a table at a URL": holds("_temporary.7ab1e000/*", b"reads_table"),
        "a part with its folder's type": holds("part-*.by-str.parquet"),
    }
    return [name for name in is_present if not is_present[name]]


def absent_formats_of_0_12(data: Path) -> list[str]:
    """Return the formats of 0.12.0 of which there is no sample."""

    def is_named(mark: bytes) -> bool:
        return any(mark in path.read_bytes() for path in data.rglob("names/*.name"))

    is_present = {
        "a table of one machine's cache": any(data.glob(".ringreduce/caches/*/*.1.table")),
        "a log in a spool": any(data.rglob("spools/*/*.1.log")),
        "a table of a ring's cache": is_named(b".1.table"),
        "the counts of that table": is_named(b".1.json"),
        "a save": any(header.stage == TAPE_STAGE for header in _headers(data)),
    }
    return [name for name in is_present if not is_present[name]]


def absent_formats_of_0_13(data: Path) -> list[str]:
    """Return the formats of 0.13.0 of which there is no sample."""
    tables = [str(path) for path in data.glob(".ringreduce/caches/*/*.1.table")]
    entries = list(entries_of(tables))
    ingredients = [entry for entry in entries if entry.key == INGREDIENTS_KEY]
    names = [name for entry in ingredients for name in json.loads(entry.result)]
    is_present = {
        "a table of one version": any(version_in_name(path) for path in tables),
        "several ingredients of one version": len(ingredients) > len({one.version for one in ingredients}),
        **{f"a note of the kind {kind}": bool(noted(names, kind)) for kind in NOTES_OF_0_13},
        "an empty result": any(entry.result == REPLACED for entry in entries),
        "a turn": any(data.glob(".ringreduce/caches/*.turn")),
        "a marked anchor": any(data.rglob("segments/*.linked/*.part.suspect")),
    }
    return [name for name in is_present if not is_present[name]]


def absent_formats_of_0_14(data: Path) -> list[str]:
    """Return the formats of 0.14.0 of which there is no sample. `sample_values` cannot miss its own."""
    entries = list(entries_of(map(str, data.glob(".ringreduce/caches/*/*.1.table"))))
    names = [name for entry in entries if entry.key == INGREDIENTS_KEY for name in json.loads(entry.result)]
    origins = {words[-1] for words in noted(names, "read")}
    packed = [*specs_in(data), *map(Path.read_bytes, data.glob("values/spec"))]
    specs = [unpack_spec(one) for one in packed if format_of(one) >= 15]
    steps = [step for spec in specs for step in spec.plan.steps]
    rows = [body for header, body in _segments(data) if SPEC_STAGE < header.stage < TAPE_STAGE]
    is_present = {
        **{f"a note of the kind {kind}": bool(noted(names, kind)) for kind in NOTES_OF_0_14},
        **{f"a read of the origin {origin}": origin in origins for origin in ORIGINS_OF_0_14},
        "a table that only adds notes": any(entry.key == b"\xff" * 16 for entry in entries),
        "a result with tags": any(entry.result.endswith(b"!") for entry in entries),
        "a sentinel in a cache": any(b"_named" in entry.result for entry in entries),
        "a sentinel in a segment": any(b"_named" in body for body in rows),
        "a CSV row in a segment": any(_CSV_ROW.search(body) for body in rows),
        "a spec of format 15": bool(specs),
        "a job that lists its failure": any(spec.plan.lists_failure for spec in specs),
        "a step with a fallback": any(step.has_fallback for step in steps),
        "a step that may merge": any(step.may_merge for step in steps),
        "a job that checks dealt results": any(b"_checked_result" in spec.code.job for spec in specs),
        "an unseen failure": any(data.rglob("*.unseen")),
    }
    return [name for name in is_present if not is_present[name]]


def specs_in(data: Path, job: str = "*") -> Iterator[bytes]:
    """Yield the packed specs that peers have stored."""
    for header, body in _segments(data, job):
        if header.stage == SPEC_STAGE and any(entry.attempt == SPEC_ATTEMPT for entry in header.entries):
            yield body


def tapes_in(data: Path, job: str) -> int:
    """Return how many tapes of a job's first stage are stored."""
    return sum(header.stage == TAPE_STAGE for header in _headers(data, job))


def has_freed_run(data: Path) -> bool:
    """Return whether a segment has lost one partition to a hole, and still holds another."""
    return any(
        entry.partition not in header.covers.partitions
        for header in _headers(data)
        if header.hole_bytes
        for entry in header.entries
    )


def keeps_holes(directory: Path) -> bool:
    """Return whether a directory's file system can have the holes of the samples."""
    return hole_block_bytes(str(directory)) == HOLE_BLOCK_BYTES


def _headers(data: Path, job: str = "*") -> Iterator[Header]:
    for path in data.rglob(f"segments/{job}/*.seg"):
        with path.open("rb") as file:
            header = with_holes_found(read_header(file), file.fileno())
        if header is not None:
            yield header


def _segments(data: Path, job: str = "*") -> Iterator[tuple[Header, bytes]]:
    for path in data.rglob(f"segments/{job}/*.seg"):
        with path.open("rb") as file:
            header = read_header(file)
        yield header, path.read_bytes()[header.bytes_before :][: header.size]
