"""Leaves out of a job's tasks the Parquet files in folders that `where=` rules out.

The job still lists its whole input at once, and cuts it as usual. Then it drops those files from its splits.

Why it cannot show
------------------
1. *A skipped file has no wanted row.* It could only if it stored the folder's column itself; see `skippable`.
   If any footer shows that column, nothing is skipped.
2. *Columns and types stay.* A file without wanted rows still gives an empty table, whose types meet those of
   the others. So the first file of each schema is read, as far as `columns.of_parquet` has seen footers.
3. *Parts stay.* Later tasks get lower numbers. So nothing is skipped if tasks may become the parts of an
   output or a keep, if `repartition` deals rows by those numbers, or if a function may read them.

Shell: lists inputs, reads footers, and runs jobs.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from weakref import WeakKeyDictionary

from mapreduce.interfaces.datasets.columns import of_parquet
from mapreduce.interfaces.datasets.logical.nodes import Either, Grouped, Kept, Node, Read
from mapreduce.interfaces.datasets.running.rechecking import is_kept
from mapreduce.interfaces.datasets.sources.ruled_out import needless, skippable
from mapreduce.interfaces.datasets.sources.sample_positions import evenly_spaced, needs_peers
from mapreduce.interfaces.datasets.sources.table_files import file_sizes
from mapreduce.interfaces.sessions.session import Session
from mapreduce.plan import DEFAULT_SPLIT_BYTES
from mapreduce.records.inputs.names import is_ring
from mapreduce.records.readers.folders import agreed_types

_needless_on_ring: WeakKeyDictionary[Read, frozenset[str]] = WeakKeyDictionary()


def look_on_peers(session: Session, read: Read, *, needs_guesses: bool) -> None:
    """Tell a node of its Parquet files that only peers can open. With `trust_folders`, a sample will do."""
    sizes = file_sizes(session, filter(is_ring, read.inputs.paths))
    names = list(sizes)
    read.folder_types = agreed_types(names)
    unwanted = skippable(read.reader, names)
    unsampled = (
        frozenset(unwanted).difference(evenly_spaced(names)) if read.reader.trust_folders else frozenset()
    )
    is_small = sum(sizes[name] for name in names if name not in unsampled) <= DEFAULT_SPLIT_BYTES
    layouts = of_parquet.layouts_on_peers(
        session, read.reader, read.inputs.paths, unsampled, is_small=is_small, needs_guesses=needs_guesses
    )
    read.layouts_on_peers = tuple(dict.fromkeys(layouts.values()))
    if unwanted:
        schemas = zip(layouts, of_parquet.schemas_in(layouts.values()), strict=True)
        _needless_on_ring[read] = needless(unwanted, dict(schemas))


def with_skipped_files(session: Session, reads: Sequence[Read], nodes: Sequence[Node]) -> dict[Node, Node]:
    """Return what is compiled instead of some reads of Parquet files, given all nodes of their job."""
    if any(_shows_tasks(session, node) for node in nodes):
        return {}
    return {
        read: replace(read, inputs=replace(read.inputs, skipped=skipped))
        for read in reads
        if (skipped := _needless(read))
    }


def _needless(read: Read) -> frozenset[str]:
    if any(map(needs_peers, read.inputs.paths)):
        return _needless_on_ring.get(read, frozenset())
    return of_parquet.needless_files(read.reader, read.inputs.paths)


def _shows_tasks(session: Session, node: Node) -> bool:
    if isinstance(node, Kept):
        return not is_kept(session.kept, node)
    if any(definition.asks_for_task for definition in node.definitions):
        return True
    shuffle = node.of_rows if isinstance(node, Either) else node
    return isinstance(shuffle, Grouped) and shuffle.label == "repartition"
