"""The commands that list and restore what rings have deleted or replaced on this machine."""

from __future__ import annotations

import os
import re
import sys
from collections import Counter
from collections.abc import Sequence
from itertools import chain
from typing import TYPE_CHECKING, Any

import click

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import Command, Guarded
from mapreduce.system.plain_text import counted, plain, size_text, some_of
from mapreduce.system.sharing.paths import is_below
from p2p.cli.options import format_option, print_json, print_table

if TYPE_CHECKING:
    from p2p.client.trash.journal import Item, Run


_START_OF_RUN_NAME = re.compile(r"\d{4}-\d\d-\d\d_\d[\d.]*")


class _Group(Guarded, click.Group):
    command_class = Command


@click.group(cls=_Group, invoke_without_command=True)
@click.option("--all", "of_all", is_flag=True, help="List the runs of all projects.")
@format_option
@click.pass_context
def trash(ctx: click.Context, of_all: bool, format: str) -> None:
    """List the runs in this folder whose calls have deleted, replaced or moved files.

    \b
    ringreduce trash restore             brings back the files of the latest run
    ringreduce trash restore notes.txt   brings back one path
    """
    if ctx.invoked_subcommand is not None:
        return
    runs = _runs()
    rows = [_row(run) for run in runs if of_all or _is_here(run)]
    if format == "json":
        print_json(rows)
        return
    columns = ("run", "files", "moved", "size", *(["project"] if of_all else []), "command")
    print_table([row | {"size": size_text(row["size_bytes"])} for row in rows], columns)
    if runs and not rows:
        click.echo("no run began in this folder; --all lists those of other folders", err=True)


@trash.command(short_help="List a run's paths, and where their versions are stored.")
@click.argument("run", required=False)
@format_option
def show(run: str | None, format: str) -> None:
    """List the paths of a run, by default the latest, with the files that hold their versions."""
    chosen = _named(run) if run else _latest()
    rows = [
        {"path": item.path, "kind": item.kind, "is_original": is_original, "content": item.content}
        for is_original, one in ((True, chosen.originals), (False, chosen.later))
        for item in one.items()
    ]
    if format == "json":
        print_json(rows)
        return
    for row in rows:
        row |= {"path": _shown(str(row["path"])), "version": "original" if row["is_original"] else "later"}
    print_table(rows, ("path", "kind", "version", "content"))


@trash.command(short_help="Restore files as they were before a run.")
@click.argument("words", metavar="[RUN] [PATH…]", nargs=-1)
@click.pass_context
def restore(ctx: click.Context, words: Sequence[str]) -> None:
    """Bring back files and folders as they were before a run, with their modes.

    RUN is a name from 'ringreduce trash', or its beginning. Without it, each PATH comes from the latest run
    that has it. Without both, all of this folder's latest run comes back. What is in the way goes to the
    trash, and files that the run has added stay. If you have changed a file since the run, a terminal
    asks first.
    """
    from p2p.client.trash import restoring

    if words and _START_OF_RUN_NAME.fullmatch(words[0]):
        runs, paths = [_named(words[0])], words[1:]
    elif words:
        runs, paths = [run for run in _runs() if not run.is_restore], words
    else:
        runs, paths = [_latest()], ()
    chosen = _latest_at(paths, runs) if paths else {runs[0]: runs[0].originals.items()}
    items = list(chain.from_iterable(chosen.values()))
    if not items:
        raise UsageError(f"{runs[0].name} holds no originals; see 'ringreduce trash show {runs[0].name}'")
    newer = sorted({path for run, found in chosen.items() for path in restoring.newer_work(run, found)})
    if newer and not _may_replace(newer):
        items = [item for item in items if not any(is_below(item.path, path) for path in newer)]
    disks = {point for run in chosen for point in run.originals.disks()}
    restored = restoring.restore(items, disks, os.getcwd(), _warn)
    for path in restored.paths:
        click.echo(plain(_shown(path)))
    summary = f"restored {counted(len(restored.paths), 'path')}"
    if restored.displaced_to is not None:
        summary += f"; to undo: ringreduce trash restore {restored.displaced_to.name}"
    click.echo(summary, err=True)
    for path, problem in restored.problems.items():
        click.echo(plain(f"error: cannot restore {_shown(path)}: {problem}"), err=True)
    if restored.problems:
        ctx.exit(1)


def _may_replace(newer: Sequence[str]) -> bool:
    """Name the newer work. Only a terminal is asked, so that scripts go on as they always have."""
    text = plain(f"there is newer work in {some_of(list(map(_shown, newer)), 20)}")
    if _has_terminal():
        return click.confirm(f"{text}. Replace it, and move it to the trash?", err=True)
    _warn("newer", f"{text}; it goes to the trash")
    return True


def _has_terminal() -> bool:
    return all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stderr))


def _runs() -> list[Run]:
    """Return the runs that hold anything, the oldest first."""
    from p2p.client.trash.journal import all_runs
    from p2p.client.trash.takeover import take_over

    take_over(os.getcwd(), _warn)
    return [run for run in all_runs() if any(map(os.path.exists, (run.originals.journal, run.later.journal)))]


def _is_here(run: Run) -> bool:
    return run.project == os.getcwd()


def _latest() -> Run:
    runs = [run for run in _runs() if _is_here(run) and not run.is_restore]
    if not runs:
        raise UsageError("the trash has no run of this folder; 'ringreduce trash --all' lists all runs")
    return next((run for run in reversed(runs) if run.originals.items()), runs[-1])


def _named(start: str) -> Run:
    runs = [run for run in _runs() if run.name.startswith(start)]
    runs = list(filter(_is_here, runs)) or runs
    if len(runs) != 1:
        problem = f"{len(runs)} runs begin with" if runs else "the trash has no run"
        raise UsageError(f"{problem} {start!r}; 'ringreduce trash' lists the runs")
    return runs[0]


def _latest_at(paths: Sequence[str], runs: Sequence[Run]) -> dict[Run, list[Item]]:
    """Return the originals of each path from the last run that has any."""
    from p2p.client.trash.restoring import originals_at

    items: dict[Run, list[Item]] = {}
    missing = list(paths)
    for run in reversed(runs):
        originals = run.originals.items()
        found = {path: originals_at(originals, path) for path in missing}
        if any(found.values()):
            items[run] = list(chain.from_iterable(found.values()))
        missing = [path for path in missing if not found[path]]
        if not missing:
            return items
    where = runs[0].name if len(runs) == 1 else "the trash"
    raise UsageError(
        f"{where} has no original of {missing[0]!r}; 'ringreduce trash show' lists a run's paths"
    )


def _row(run: Run) -> dict[str, Any]:
    originals = run.originals.items()
    later = run.later.items()
    kinds = Counter(item.kind.value for item in originals)
    return {
        "run": run.name,
        "files": kinds["file"] + kinds["link"],
        "folders": kinds["folder"],
        "moved": kinds["move"],
        "later_versions": len(later),
        "size_bytes": sum(item.size_bytes for item in originals + later if item.is_stored),
        "project": run.project,
        "command": "ringreduce trash restore" if run.is_restore else run.command,
    }


def _shown(path: str) -> str:
    return path.removeprefix(os.path.join(os.getcwd(), ""))


def _warn(_kind: str, text: str) -> None:
    click.echo(plain(f"warning: {text}"), err=True)
