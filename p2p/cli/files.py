"""The commands about the ring's own files: put, get, ls, rm, forget-absent.

Only click and the console are imported here; what a command needs is imported when it runs.  Results go to
stdout, everything else to stderr.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, BinaryIO

import click

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import Command, Seconds, interruptible, told_if_full
from mapreduce.records.inputs.names import ring_name
from mapreduce.system.interrupts import INTERRUPTED
from mapreduce.system.plain_text import counted
from p2p.cli.options import Where, asked_options, format_option, print_json, print_table, same_swarm

if TYPE_CHECKING:
    from p2p.cli.file_progress import FileProgress
    from p2p.client.files import FileClient
    from p2p.client.storing.many_files import ToPut
    from p2p.messages.entries import Entry


_quiet = click.option("-q", "--quiet", is_flag=True, help="Show no progress.")


def _client(given: dict[str, Any]) -> FileClient:
    from p2p.client.files import FileClient

    return Where.of(given, given["timeout"]).connect(FileClient)


# ---- put ------------------------------------------------------------------------------------------------


@click.command(cls=Command)
@click.argument("files", metavar="FILE…", nargs=-1)
@click.argument("name", metavar="NAME")
@click.option(
    "--replicas",
    type=click.IntRange(1, 8),
    default=2,
    show_default=True,
    metavar="R",
    help="How many peers hold each block.",
)
@click.option("--force", is_flag=True, help="Replace a file of that name.")
@click.option(
    "--ttl",
    type=Seconds(min=1.0),
    metavar="S",
    help="How long to keep it  [default: until it is removed].",
)
@click.option("--hidden", is_flag=True, help="Put files whose names begin with . or _ too.")
@click.option(
    "--underscores",
    type=click.Choice(["read", "skip"]),
    help="Whether to put names that begin with _, apart from bookkeeping  [default: they are an error].",
)
@_quiet
@asked_options
def put(files: tuple[str, ...], name: str, quiet: bool, **given: Any) -> int:
    """Put files on the ring, where jobs read them as ring:NAME.

    A single FILE is stored as NAME. Several files, or those of a directory, are stored below NAME/ under
    their own names. If NAME ends with a slash, a directory keeps its own name below it too. - is standard
    input. A directory is read as a job would read it: empty directories, names that begin with a dot,
    bookkeeping such as _SUCCESS, and links to files that are stored anyway are skipped.

    Several files do not appear at once.  If the command is interrupted, repeat it: files that are on the
    ring with the same content are skipped, unless they have lost all copies of a block.
    """
    from mapreduce.records.inputs.remarks import Remarks, hidden_in
    from p2p.cli.file_progress import FileProgress
    from p2p.client.storing.local_files import named_sources
    from p2p.client.storing.many_files import ToPut

    if not files:  # click takes a lone argument for NAME, and would ask for the FILE that was given
        raise click.UsageError(f"Missing argument 'NAME': add the name that {name!r} gets on the ring.")
    remarks = Remarks()
    sources = named_sources(files, name, hidden_in(given), remarks)
    remarks.refuse_undecided(given["underscores"])
    with interruptible(), contextlib.ExitStack() as stack:
        client = stack.enter_context(_client(given))
        spooled = {path: stack.enter_context(_spooled()) for path, _, _ in sources if path == "-"}
        total = sum(size for _, _, size in sources)
        progress = stack.enter_context(FileProgress("put", total, quiet=quiet))
        for line in remarks.lines():
            progress.message(f"warning: {line}")
        found = [
            ToPut(lambda: contextlib.nullcontext(spooled["-"]), target, size)
            if path == "-"
            else ToPut.at(path, target, size)
            for path, target, size in sources
        ]
        options = {"replicas": given["replicas"], "replaces": given["force"], "ttl_s": given["ttl"]}
        done: list[str] = []
        try:
            _put_and_report(client, found, progress, done, options)
        except BaseException as error:
            is_interrupted = isinstance(error, KeyboardInterrupt)
            if len(found) < 2 or not (done or is_interrupted):
                raise
            stack.close()  # which takes the progress bar down
            text = f"{len(done)} of {len(found)} files were put, and jobs would read only those"
            if not is_interrupted:
                click.echo(f"warning: {text}", err=True)
                raise
            click.echo(f"interrupted: {text}; repeat the command to put the rest", err=True)
            return INTERRUPTED
    return 0


def _put_and_report(
    client: FileClient, files: list[ToPut], progress: FileProgress, done: list[str], options: dict[str, Any]
) -> None:
    """Put files, with a line for each. However this ends, `done` has the names that were put."""
    from p2p.client.storing.many_files import put_all

    results = put_all(
        client,
        files,
        on_progress=progress.add,
        on_done=done.append,
        resumes=len(files) > 1,
        packs=True,
        **options,
    )
    with contextlib.closing(results):
        for entry, copies in results:
            if copies < options["replicas"]:
                text = f"{copies} of {options['replicas']} copies stored"
                text += "; the rest follow when peers join or have room"
                progress.message(f"warning: {entry.name}: {text}")
            progress.message(f"{entry.name}: {entry.size_bytes:,} bytes, {counted(entry.blocks, 'block')}")


@contextlib.contextmanager
def _spooled() -> Iterator[BinaryIO]:
    """Copy standard input to a file: its length has to be known, and blocks may have to be sent again."""
    import shutil
    import tempfile

    with tempfile.TemporaryFile(prefix="ringreduce-put-") as file:
        shutil.copyfileobj(sys.stdin.buffer, file, 1 << 20)
        yield file


# ---- get ------------------------------------------------------------------------------------------------


@click.command(cls=Command)
@click.argument("name", metavar="NAME")
@click.option(
    "-o", "--output", metavar="FILE", help="Destination  [default: standard output; a directory for NAME/]."
)
@click.option("--no-overwrite", is_flag=True, help="Refuse to replace files that exist.")
@_quiet
@asked_options
def get(name: str, output: str | None, no_overwrite: bool, quiet: bool, **given: Any) -> None:
    """Fetch a file from the ring; with a name that ends in /, all files below it.

    Files of the same names are replaced, read-only ones too, unless --no-overwrite is given.  Every block is
    checked before any of it is written, and a file is replaced when all of it is here.
    """
    from p2p.cli.file_progress import FileProgress
    from p2p.client.storing.local_files import fetch_below, path_in, refuse_existing, whole_file

    name = ring_name(name)
    with interruptible(), _client(given) as client:
        if not name.endswith("/"):
            entry = _file(client, name)
            target = output
            if target is not None and (target.endswith("/") or os.path.isdir(target)):
                target = path_in(target, os.path.basename(name), overwrites=not no_overwrite)
            elif target is not None and no_overwrite:
                refuse_existing(target)
            with FileProgress("get", entry.size_bytes, quiet=quiet) as progress:
                if target is None:
                    client.get(entry, _to_stdout, progress.add)
                    _to_stdout(b"", flushes=True)
                else:
                    with whole_file(target) as file:
                        client.get(entry, file.write, progress.add)
            return
        rows = client.files_below(name)
        if output is None:
            raise UsageError(f"{name}: {len(rows)} files: name a directory for them with -o DIR")
        with FileProgress("get", sum(row.size_bytes for row in rows), quiet=quiet) as progress:
            fetch_below(client, name, rows, output, progress.add, overwrites=not no_overwrite)


def _file(client: FileClient, name: str) -> Entry:
    """Return what a name stands for; of a directory it is said how to fetch that."""
    from p2p.client.file_lookups import FileUnknown

    try:
        return client.file(name)
    except FileUnknown:
        if name and client.files(f"{name}/"):
            raise FileUnknown(
                f"{name} is a directory on the ring: fetch all files of it with "
                f" {same_swarm('get', f'{name}/', '-o', 'DIR')}"
            ) from None
        raise


def _to_stdout(data: bytes, *, flushes: bool = False) -> None:
    with told_if_full():
        sys.stdout.buffer.write(data)
        if flushes:
            sys.stdout.buffer.flush()


# ---- ls, rm ---------------------------------------------------------------------------------------------


@click.command(cls=Command)
@click.argument("prefix", metavar="[PREFIX]", default="")
@format_option
@asked_options
def ls(prefix: str, format: str, **given: Any) -> None:
    """List the files on the ring, or those whose names begin with PREFIX.

    `copies` shows actual and wanted copies of the least replicated block. Only copies on peers that answer
    count. If some are missing, warnings name the absent peers and say how long repairs wait.
    """
    from mapreduce.system.peer_names import named
    from mapreduce.system.plain_text import plain
    from p2p.client.shortfall import LOST_FILES_ADVICE, ring_warnings
    from p2p.files.history import CONFLICTS

    prefix = ring_name(prefix)
    with _client(given) as client:
        rows = client.files(prefix)
        if any(row.answering_copies < row.replicas for row in rows):
            for line in ring_warnings(client.ask_members()):
                click.echo(plain(named(f"warning: {line}")), err=True)
    if not prefix:
        if lost := sum(row.name.startswith(CONFLICTS) for row in rows):
            files = "1 file has" if lost == 1 else f"{lost} files have"
            click.echo(
                f"warning: {files} lost a name in a conflict: see  {same_swarm('ls', CONFLICTS)}", err=True
            )
        # Names that begin with "." are the ring's own (inputs that were brought for a job), or meant so.
        rows = [row for row in rows if not row.name.startswith(".")]
    if unreadable := sum(not row.answering_copies for row in rows):
        click.echo(
            f"warning: {counted(unreadable, 'file')} cannot be read (0 copies): {LOST_FILES_ADVICE}",
            err=True,
        )
    if format == "json":
        print_json(
            [
                {
                    "name": row.name,
                    "size_bytes": row.size_bytes,
                    "blocks": row.blocks,
                    "copies": row.answering_copies,
                    "replicas": row.replicas,
                    "made_at": row.made_at_s,
                    "expires_at": row.expires_at_s or None,
                    "age_s": round(row.age_s, 1),
                    "left_s": round(row.left_s, 1) if row.left_s >= 0 else None,
                    "file": row.file,
                }
                for row in rows
            ]
        )
    else:
        table = [
            {
                "size": f"{row.size_bytes:,}",
                "blocks": row.blocks,
                "copies": f"{row.answering_copies}/{row.replicas}",
                "name": row.name,
            }
            for row in rows
        ]
        print_table(table, ["size", "blocks", "copies", "name"])


@click.command(cls=Command)
@click.argument("names", metavar="NAME…", nargs=-1, required=True)
@click.option(
    "--force",
    is_flag=True,
    help="Remove a job even if another reuses its tasks, or its ring: output is not written yet.",
)
@asked_options
def rm(names: tuple[str, ...], force: bool, **given: Any) -> None:
    """Remove files from the ring; with a name that ends in /, all files below it.

    If no file has that NAME, it may be the id of a job or script that is no longer running, or its first
    8 digits or more. That removes its result, kept steps and saved files, even if you have not fetched them.

    All names are looked up first: if one is unknown, nothing is removed.
    """
    from p2p.cli.jobs.removing import ended_job, refuse_if_reused, remove_job
    from p2p.client.file_lookups import FileUnknown

    with _client(given) as client:
        given_names = list(dict.fromkeys(map(ring_name, names)))  # each is removed once
        directories = tuple([name for name in given_names if name.endswith("/")])
        files = []
        jobs = set()
        for name in (name for name in given_names if not name.endswith("/")):
            try:
                files.append(client.file(name).name)
            except FileUnknown:
                if name not in names or not (job := ended_job(client, name)):  # ring:NAME is a file
                    client.refuse_directory(name)
                    raise
                jobs.add(job)
        if jobs and not force:
            refuse_if_reused(client, jobs)
        stored = [one for directory in directories for one in client.stored_below(directory)]
        for name in files:
            if not name.startswith(directories):
                client.remove(name)
        client.remove_all_stored(stored)
        for job in sorted(jobs):
            remove_job(client, job, gives_up_output=force)


# ---- forget-absent --------------------------------------------------------------------------------------


@click.command("forget-absent", cls=Command)
@asked_options
def forget_absent(**given: Any) -> None:
    """Declare the absent peers lost for good, so that the others serve and accept files without them.

    Use it when 'put', 'get' or 'ls' says that too few peers are here, and the others are lost for good.
    Changes that only they knew of are missing, so a name may refer to an older file. If they do return, the
    two lists of files are merged, and a file that loses a conflict is kept below .conflicts/. Needs a key of
    role peer.

    It also ends the wait for a restart, so the copies on absent peers are replaced at once. Jobs compute
    the outputs again that only those peers had, and fail if they need input that only those had.
    A peers: input is then read without their machines.

    If two peers remain, jobs survive the loss of either from then on, as in any ring of two.
    """
    with _client(given) as client:
        nodes = client.forget_absent()
    click.echo(f"going on without {', '.join(nodes)}" if nodes else "no peer is missed", err=True)
