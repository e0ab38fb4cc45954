"""What `launch`, `attach` and `result` write of a script's files into the directory of `-o`."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

import click

from mapreduce.errors import JobError
from mapreduce.records.inputs.names import is_ring, is_url
from mapreduce.records.outputs.named_files import NamedFiles
from mapreduce.records.outputs.partial_output import replace_files
from mapreduce.system.warning_lines import warn
from p2p.cli.jobs.following import FollowOptions
from p2p.client.files import FileClient
from p2p.client.jobs import JobHandle
from p2p.errors import PeerError
from p2p.extensions.each_and_launch.client.fetching import files_of, latest_snapshot, let_expire, pinned


def write_files(job: str, files: Iterable[tuple[str, Iterable[bytes], int]], options: FollowOptions) -> None:
    """Write the files of a script that has ended. They replace those that were fetched while it ran."""
    assert options.output is not None, "the command has -o"
    if options.has_partial_output():
        replace_files(options.output, job, files, is_result=True, overwrite=options.overwrite)
    else:
        NamedFiles(options.output, overwrite=options.overwrite).write_pieces(files)


def deliver_partial(handle: JobHandle, options: FollowOptions, *, is_running: bool) -> None:
    """Write the script's files so far. It only warns, so that the exit code tells the state of the job."""
    command = f"ringreduce result {handle.id} -o DIR {options.where.flags}"
    directory = options.output
    if directory is None or is_url(directory) or is_ring(directory):
        click.echo(f"fetch the script's files so far with  {command}", err=True)
        return
    try:
        with FileClient.beside(handle.client) as client:
            snapshot = latest_snapshot(client, handle.id, is_running=is_running)
            if snapshot is None or not any(file.kind in ("file", "unfinished") for file in snapshot.files):
                click.echo("the ring has no files of the script", err=True)
                return
            with pinned(client, handle.id, snapshot):
                files = files_of(client, snapshot)
                replace_files(directory, handle.id, files, is_result=False, overwrite=options.overwrite)
            if not is_running:
                with suppress(PeerError):  # then they stay
                    let_expire(client, handle.id)
    except (JobError, PeerError, OSError) as error:
        warn(f"the script's files were not fetched: {error}; try  {command}")
    else:
        click.echo(f"the script's files so far are in {directory}", err=True)
