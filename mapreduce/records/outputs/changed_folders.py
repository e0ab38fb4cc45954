"""Guards the folders such as `day=1/` that `overwrite` replaces, or a job that has read their table.

The job notes the state of each folder at its start, and compares just before it replaces them. A difference
is another job's work, which would be lost. A dataset's write may take several jobs, and a ring's client makes
its destination anew after the job. So within `one_write`, all destinations share the first one's note.

Shell: writes to stderr.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar

from xxhash import xxh3_64_hexdigest

from mapreduce.errors import OutputError
from mapreduce.records.inputs.names import shown
from mapreduce.records.outputs.listed_files import is_folder_part
from mapreduce.system.warning_lines import warn

States = Mapping[str, str]
"""For each folder that has parts, a text that changes whenever they do."""

_SHOWN = 3
_OUTDATED = "outdated"  # no folder has this state
_replaced: ContextVar[set[str]] = ContextVar("replaced_folders")
_starts: ContextVar[dict[str, States]] = ContextVar("states_at_start")


def states_of(versions: Iterable[tuple[str, str]]) -> States:
    """Return the states of an output's folders, given the relative name and the version of each file."""
    parts: dict[str, list[tuple[str, str]]] = {}
    for name, version in sorted(versions):
        if is_folder_part(name):
            parts.setdefault(name.rpartition("/")[0], []).append((name, version))
    return {folder: xxh3_64_hexdigest(ascii(own).encode()) for folder, own in parts.items()}


@contextmanager
def one_write() -> Iterator[None]:
    """Make `at_start` give one answer for each output throughout the block."""
    starts = _starts.set({})
    replaced = _replaced.set(set())
    try:
        yield
    finally:
        _starts.reset(starts)
        _replaced.reset(replaced)


def at_start(output: str, look: Callable[[], States]) -> States:
    """Return what this write has first seen of an output. That may be now."""
    starts = _starts.get({})
    if output not in starts:
        starts[output] = look()
    return starts[output]


def noted(output: str) -> States | None:
    """Return what this write has first seen of an output, if it has looked."""
    return _starts.get({}).get(output)


def note_outdated(folders: Collection[str]) -> None:
    """Have this write refuse to replace these folders of its table, of which it has older rows."""
    starts = _starts.get({})
    for output, states in starts.items():
        starts[output] = {**states, **dict.fromkeys(folders, _OUTDATED)}


def note_replaced(folders: Iterable[str]) -> None:
    """Record which folders got rows. On a server, equal parts may leave a folder in its old state."""
    replaced_folders().update(folders)


def replaced_folders() -> set[str]:
    """Return the folders that this process has replaced in this write."""
    return _replaced.get(set())


def digest_of(states: States) -> str:
    """Return a short text that changes whenever any folder does."""
    return xxh3_64_hexdigest(ascii(sorted(states.items())).encode())


def check_not_outdated(shown_as: str, outdated: Collection[str]) -> None:
    """Raise `OutputError` if kept rows are older than any folders that they would replace."""
    if outdated:
        raise OutputError(
            f"{shown_as}: another job has changed {some_folders(outdated)} since this one began to read the "
            "table for keep(), so this one has written nothing; build the dataset again, or add the table's "
            "present rows, as in kept.union(table).distinct('id')"
        )


def check_as_read(shown_as: str, start: States, now: States) -> None:
    """Raise `OutputError` if a folder in `now` has changed. There, "" means that it has no parts."""
    check_not_outdated(shown_as, [folder for folder in now if start.get(folder) == _OUTDATED])
    if changed := [folder for folder, state in now.items() if state != start.get(folder, "")]:
        raise OutputError(
            f"{shown_as}: another job has changed {some_folders(changed)} since this one began to read the "
            "table, so this one has written nothing; run it again"
        )


def check_unchanged(shown_as: str, start: States, now: States) -> None:
    """Raise `OutputError` if a folder has been added, replaced or removed."""
    if changed := {folder for folder, _ in start.items() ^ now.items()}:
        raise changed_meanwhile(shown_as, some_folders(changed))


def changed_meanwhile(shown_as: str, what: str = "a folder") -> OutputError:
    """Return the error of a job that leaves a table to another one."""
    return OutputError(
        f"{shown_as}: another job has changed {what} meanwhile, so the table has not been replaced. "
        "Run this job again if it reads the table; replace_partitions=True keeps the folders that get no rows"
    )


def warn_of_dropped(shown_as: str, old: Iterable[str], new: Iterable[str]) -> None:
    """Say which folders a replaced output no longer has."""
    if dropped := set(old).difference(new):
        warn(
            f"{shown_as}: overwriting it has dropped {some_folders(dropped)}; unless you meant to delete "
            "their rows, use replace_partitions=True instead of overwrite=True"
        )


def warn_of_staying(shown_as: str, folders: Collection[str]) -> None:
    """Say which folders this write has read, and has not replaced. One that is newer was not read."""
    if staying := {folder for start in _starts.get({}).values() for folder in folders if folder in start}:
        warn(
            f"{shown_as}: the old rows stay in {some_folders(staying)}, which this job has read and given no "
            "rows. To delete or move rows, write the whole table with overwrite=True instead; to work on "
            "some folders, read only those, by name or with where="
        )


def some_folders(folders: Collection[str]) -> str:
    """Return a text such as "2 folders (day=1, day=2)"."""
    names = ", ".join(map(shown, sorted(folders)[:_SHOWN])) + (", …" if len(folders) > _SHOWN else "")
    return f"{len(folders):,} {'folder' if len(folders) == 1 else 'folders'} ({names})"
