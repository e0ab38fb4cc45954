"""Decides which batches of a dataset span files.

A function may rely on a batch that holds rows of one file only, for example to sum that file, and nothing in
its code need show this. So by default batches span files only where they would otherwise have a single row.

Shell: looks at readers.
"""

from __future__ import annotations

from collections.abc import Sequence

from mapreduce.interfaces.datasets.logical.nodes import Joined, Kept, Mapped, Node, Read, in_order
from mapreduce.records import readers


class FileBatches:
    """The batches among the nodes of one job, which are given parents first."""

    def __init__(self, nodes: Sequence[Node]) -> None:
        self._spanning: set[Node] = set()
        self._sizes: dict[Node, int] = {}
        asking = [node for node in nodes if any(given.asks_for_path for given in node.definitions)]
        needing_paths = set(in_order(asking))
        per_file: set[Node] = set()
        for node in nodes:
            if not (isinstance(node, Mapped) and node.stage.call.method == "map_batches"):
                continue
            read, has_row_per_record = _source_of(node)
            if read is None or read.inputs.items is not None:
                continue
            spans = node.stage.spans_files
            if spans is None:
                has_row_per_file = has_row_per_record and type(read.reader) is readers.WholeFile
                spans = has_row_per_file and node not in needing_paths
            if spans and node.stage.size:
                self._spanning.add(node)
                self._sizes[read] = max(self._sizes.get(read, 0), node.stage.size)
            else:
                per_file.add(read)
        # Files that share a task share its part, so a batch in a later step could not keep them apart.
        self._sizes = {read: size for read, size in self._sizes.items() if read not in per_file}

    def spans_files(self, node: Mapped) -> bool:
        """Whether the batches of a node go on from one file to the next."""
        return node in self._spanning and _source_of(node)[0] in self._sizes

    def files_per_batch(self, read: Read) -> int:
        """Return how many of a node's files one batch may need; 0 if batches stay within a file."""
        return self._sizes.get(read, 0)


def _source_of(batched: Mapped) -> tuple[Read | None, bool]:
    """Return the input whose tasks a node has, and whether each record has become at most one row.

    The tasks of a named keep must not depend on what follows it, or other programs could not reuse them.
    """
    has_row_per_record = True
    node = batched.parents[0]
    while not isinstance(node, Read):
        if isinstance(node, Mapped):
            has_row_per_record &= node.stage.call.method in ("map", "filter")
        elif isinstance(node, Joined) and node.broadcast:
            has_row_per_record = False
        elif not (isinstance(node, Kept) and node.keep.name is None and node.parents):
            return None, False
        node = node.parents[0]
    return node, has_row_per_record
