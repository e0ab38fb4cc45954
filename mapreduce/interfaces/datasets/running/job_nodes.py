"""Finds the nodes that one job of an action computes, and what they need first.

Shell: looks at files, and at what the session has kept.
"""

from __future__ import annotations

import os
from collections.abc import Container, Sequence

from mapreduce.interfaces.datasets.compiling.flows import is_plain_file
from mapreduce.interfaces.datasets.logical.left_columns import may_rename
from mapreduce.interfaces.datasets.logical.nodes import Deferred, Joined, Kept, Node, Read, United, in_order
from mapreduce.interfaces.datasets.running.rechecking import is_kept
from mapreduce.interfaces.sessions.session import Session
from mapreduce.records import readers

# Sending and decoding so much of a file, needed or not, costs a worker less than waiting for a job.
SIDE_FILE_BYTES = 1 << 20


def needing_jobs(
    session: Session, ends: Sequence[Node], stored: Container[Node] = ()
) -> list[Joined | Deferred]:
    """Return the nodes of one job for which other jobs must run before it."""
    nodes = nodes_of_job(session, ends, stored)
    return [one for one in nodes if isinstance(one, Deferred) or (isinstance(one, Joined) and one.broadcast)]


def nodes_of_job(session: Session, ends: Sequence[Node], stored: Container[Node] = ()) -> list[Node]:
    def parents_of(node: Node) -> tuple[Node, ...]:
        if node in stored:
            return ()
        if (isinstance(node, Kept) and is_kept(session.kept, node)) or isinstance(node, Deferred):
            return ()
        return node.parents[:1] if isinstance(node, Joined) and node.broadcast else node.parents

    return [node for node in in_order(ends, parents_of) if node not in stored]


def find_layouts(session: Session, ends: Sequence[Node], *, writes_parquet: bool = False) -> None:
    """Learn the columns of a job's Parquet files that this process cannot open."""
    nodes = nodes_of_job(session, ends)
    needs_guesses = writes_parquet or any(isinstance(node, United) for node in nodes)
    for read in parquet_reads(nodes):
        if read.layouts_on_peers is None or (needs_guesses and not read.layouts_on_peers):
            from mapreduce.interfaces.datasets.running.skipped_files import look_on_peers

            look_on_peers(session, read, needs_guesses=needs_guesses)


def parquet_reads(nodes: Sequence[Node]) -> list[Read]:
    of_files = (node for node in nodes if isinstance(node, Read) and node.inputs.items is None)
    return [read for read in of_files if type(read.reader) is readers.Parquet]


def reads_right_itself(join: Joined) -> bool:
    """Whether each worker can read a right table itself, and find the rows that a job would.

    Text may have bad records, which only a job can skip and count.
    """
    node = join.parents[1]
    if not (isinstance(node, Read) and type(node.reader) is readers.Parquet and is_plain_file(node)):
        return False
    (path,) = node.inputs.paths
    # Its name travels as text.
    return path.isprintable() and 0 < os.path.getsize(path) <= SIDE_FILE_BYTES and not may_rename(join)


def reads_stdin(ends: Sequence[Node]) -> bool:
    """Whether the rows of these nodes come from standard input, which can be read only once."""
    return any(isinstance(node, Read) and "-" in node.inputs.paths for node in in_order(ends))
