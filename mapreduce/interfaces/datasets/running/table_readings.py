"""Compares a write to a table with the folders that its rows have come from.

A write notes the table's folders when it begins (`mapreduce.records.outputs.changed_folders`). Kept rows are
older than that. So a keep carries a `Reading` of each input, and a folder is *outdated* for a write if all
its readings differ from what it holds now. Only inputs whose rows may be written count, and not a table in
which a join looks values up.

Why it is safe
--------------
1. *A reading is never newer than its rows.* It is taken before their first job, and counts once they are
   stored. A keep of kept rows inherits their readings.
2. *No change falls between two checks.* The write compares the readings after it has taken its own note.
3. *The script's own write is a change too*, unless the later write has all sources of the earlier one. So
   kept rows may be written twice, but a loop cannot drop the rows that its last round has added.

Shell: lists inputs, and warns.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import cache, partial
from weakref import WeakKeyDictionary

from mapreduce.interfaces.datasets.logical.nodes import Joined, Kept, Node, Read, in_order
from mapreduce.interfaces.datasets.running.rechecking import is_kept
from mapreduce.interfaces.datasets.sources.table_files import folders_of_input, ring_states
from mapreduce.interfaces.sessions.session import Session
from mapreduce.records.inputs.names import is_ring, shown, without_secrets
from mapreduce.records.outputs import changed_folders
from mapreduce.records.outputs.changed_folders import States
from mapreduce.records.outputs.repeats import may_read, name_within


@dataclass(eq=False, slots=True)
class Reading:
    """The folders of an input, as a keep has read them.

    Attributes:
        states: The folders at these paths had these states.
        rewritten: A write of the kept rows has given a folder this state, and had these sources.
    """

    read: Read
    states: States
    rewritten: dict[str, tuple[str, set[Read | Reading]]] = field(default_factory=dict)

    def is_current(self, path: str, state: str, sources: set[Read | Reading]) -> bool:
        """Whether a write with these sources has seen all rows of a folder in this state."""
        if state == self.states.get(path, ""):
            return True
        written, its_sources = self.rewritten.get(path, (None, set()))
        return state == written and its_sources <= sources


_readings: WeakKeyDictionary[Node, list[Reading]] = WeakKeyDictionary()


def readings_for(session: Session, nodes: Iterable[Node]) -> dict[Node, list[Reading]]:
    """Return the readings of the user's keeps that a job of these nodes is about to compute."""
    take = cache(lambda read: Reading(read, folders_of_input(session, read)))
    found: dict[Node, list[Reading]] = {}
    for node in nodes:
        is_users = isinstance(node, Kept) and (node.line is not None or node in _readings)
        if is_users and not is_kept(session.kept, node):
            earlier, fresh = _sources(node, partial(_is_reused, session))
            found[node] = [*earlier, *map(take, fresh)]
    return found


def remember(readings: Mapping[Node, list[Reading]], stored: Iterable[Kept]) -> None:
    """Give their readings to the keeps that a job has stored."""
    _readings.update({node: readings[node] for node in stored if node in readings})


def outdated_folders(session: Session, end: Node, output: str) -> set[str]:
    """Return the folders of an output that have changed since the kept rows of a node were read."""
    if not any(node in _readings for node in in_order([end])):
        return set()
    readings, fresh = _sources(end, partial(_is_reused, session))
    sources: set[Read | Reading] = {*readings, *fresh}
    look = cache(partial(folders_of_input, session))
    changed: set[str] = set()
    seen: set[str] = set()
    for reading in readings:
        if not _reads(reading.read, output):
            continue
        now = look(reading.read)
        for path, folder in _within({*now, *reading.states}, output).items():
            is_current = reading.is_current(path, now.get(path, ""), sources)
            (seen if is_current else changed).add(folder)
    for read in fresh:
        if changed and _reads(read, output):
            seen.update(_within(look(read), output).values())
    return changed - seen


def after_write(session: Session, end: Node, output: str, *, is_whole: bool) -> None:
    """Tell the readings of a node of its write. Unless that `is_whole`, warn of read folders that stay."""
    readings, fresh = _sources(end, _readings.__contains__)
    sources: set[Read | Reading] = {*readings, *fresh}
    readings = [reading for reading in readings if _reads(reading.read, output)]
    if is_whole and not readings:
        return
    look = cache(partial(folders_of_input, session))
    read_afresh = {
        folder for read in fresh if _reads(read, output) for folder in _within(look(read), output).values()
    }
    replaced = set() if is_whole else _replaced(session, output)
    read_folders = set(read_afresh)
    for reading in readings:
        now = look(reading.read)
        for path, folder in _within({*now, *reading.states}, output).items():
            if path in now and path in reading.states:
                read_folders.add(folder)
            if (is_whole or folder in replaced) and folder not in read_afresh:
                reading.rewritten[path] = now.get(path, ""), sources
    if not is_whole:
        changed_folders.warn_of_staying(shown(without_secrets(output)), read_folders - replaced)


def _replaced(session: Session, output: str) -> set[str]:
    replaced = changed_folders.replaced_folders()
    if replaced or not is_ring(output):
        return replaced
    # A peer has published the table, which it does only if no other job has changed a folder.
    start = changed_folders.noted(output.removesuffix("/")) or {}
    return {folder for folder, _ in ring_states(session, output).items() - start.items()}


def _is_reused(session: Session, node: Node) -> bool:
    return node in _readings and is_kept(session.kept, node)


def _sources(end: Node, is_stored: Callable[[Node], bool]) -> tuple[list[Reading], list[Read]]:
    """Return the readings of the stored keeps from which a node has rows, and its other inputs."""
    readings: dict[Reading, None] = {}

    def parents_of(node: Node) -> tuple[Node, ...]:
        if is_stored(node):
            readings.update(dict.fromkeys(_readings[node]))
            return ()
        only_looks_up = isinstance(node, Joined) and node.how in ("left", "semi", "anti")
        return node.parents[:1] if only_looks_up else node.parents

    fresh = [node for node in in_order([end], parents_of) if isinstance(node, Read)]
    return list(readings), fresh


def _reads(read: Read, output: str) -> bool:
    return any(may_read(path, output) for path in read.inputs.paths)


def _within(paths: Iterable[str], output: str) -> dict[str, str]:
    """Return the name in an output of each of these folders that it holds."""
    return {path: name for path in paths if (name := name_within(path, output))}
