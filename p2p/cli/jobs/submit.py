"""The command that hands a job to a swarm.

A job is read here, as for `run`: it is found, loaded and packed, its inputs are planned and those that peers
do not see are put on the ring.  Then it is followed (`p2p.cli.jobs.following`), or left to itself.

Only what its options need is imported here; what the command needs is imported when it runs.
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from mapreduce.cli.console import Command, loading_a_job
from mapreduce.cli.options import job_options, reading_options, with_options
from mapreduce.plan import DEFAULT_REPLICAS, DEFAULT_TTL_S
from p2p.cli.jobs.following import ID_CHARS, INTERRUPTED, FollowOptions, follow_job
from p2p.cli.options import DEFAULT_ADDRESS, Seconds, Where, some_peer

if TYPE_CHECKING:
    from mapreduce.job import Job
    from mapreduce.loading.code import Code
    from mapreduce.specs.building import SubmitOptions

__all__ = ["follow_options", "run_on_swarm", "submit", "submit_options"]

SMALL_STDIN_BYTES = 8 << 20
"""With --timeout so much standard input is put on the ring, in case the job outlives the command."""


def _submit_parameters() -> list[click.Parameter]:
    return [
        click.Argument(["job_argument"], metavar="JOB"),
        click.Argument(["inputs"], metavar="INPUT…", nargs=-1, required=True),
        click.Option(
            ["--peer"],
            default=DEFAULT_ADDRESS,
            callback=some_peer,
            show_default=True,
            metavar="ADDR[,ADDR…]",
            help="Peer to submit to; further addresses are fallbacks.",
        ),
        *job_options(),
        click.Option(["--detach"], is_flag=True, help="Print the job's id and leave it running."),
        click.Option(
            ["--timeout"],
            type=Seconds(min=0.001),
            metavar="S",
            help="Stop waiting after this time, with exit code 4; the job continues.",
        ),
        click.Option(
            ["--replicas"],
            type=click.IntRange(1, 8),
            default=DEFAULT_REPLICAS,
            show_default=True,
            metavar="R",
            help="How many peers hold each intermediate output and each part.",
        ),
        click.Option(["--strict-replicas"], is_flag=True, help="Refuse to start with fewer than R peers."),
        click.Option(
            ["--priority"],
            type=click.IntRange(-10, 10),
            default=0,
            show_default=True,
            help="Each step doubles the job's share of the slots.",
        ),
        click.Option(
            ["--ttl"],
            type=Seconds(min=1.0, max=30 * 24 * 3600.0),
            default=DEFAULT_TTL_S,
            show_default=True,
            metavar="S",
            help="How long the result is kept.",
        ),
        click.Option(
            ["--job-id"],
            default="",
            metavar="ID",
            help="Choose the job's id (32 hexadecimal digits): submitting it twice starts one job.",
        ),
        *reading_options(),
        click.Option(["--keys"], type=click.Path(path_type=Path), help="Directory of the cluster's keys."),
        click.Option(["--cluster"], help="The cluster's name [default: that of the keys, or 'default']."),
        click.Option(["--token"], help="A token instead of key files."),
    ]


def _submit(job_argument: str, inputs: tuple[str, ...], **given: Any) -> int:
    from mapreduce.loading import finding
    from mapreduce.loading.code import name_of

    following = follow_options(given, [job_argument, *inputs])
    with loading_a_job():
        job, code, params = finding.load(job_argument, given["param"])
        job, code = with_options(job, code, given)
    options = submit_options(given, name_of(job_argument), params)
    return run_on_swarm(job, code, inputs, given, options, following, label=job_argument)


def follow_options(given: Mapping[str, Any], reads: Sequence[str]) -> FollowOptions:
    """Return what `submit` is to write, checked before any of the user's code runs."""
    following = FollowOptions(
        where=Where(timeout=3.0, **{key: given[key] for key in ("peer", "keys", "cluster", "token")}),
        output=given["output"],
        overwrite=given["overwrite"],
        report=given["report"],
        bad_records=given.get("bad_records"),
        timeout_s=given["timeout"],
        quiet=given["quiet"],
    )
    if given["detach"]:
        _refuse_what_only_a_follower_does()
    else:
        following.check(reads, by_key=given["by_key"])
    return following


def submit_options(given: Mapping[str, Any], name: str, params: Mapping[str, Any]) -> SubmitOptions:
    """Return how the swarm is to run the job; `name` is used unless the job has its own."""
    from mapreduce.outputs.styles import style_of
    from mapreduce.specs.building import SubmitOptions

    return SubmitOptions(
        name=name,
        partitions=given["partitions"],
        split_bytes=given["split_size"],
        params=params,
        out_format=str(style_of(given["out_format"], given["compress"], given["by_key"])),
        replicas=given["replicas"],
        strict_replicas=given["strict_replicas"],
        priority=given["priority"],
        ttl_s=given["ttl"],
    )


def run_on_swarm(
    job: Job,
    code: Code,
    inputs: Sequence[str],
    given: Mapping[str, Any],
    options: SubmitOptions,
    following: FollowOptions,
    *,
    label: str,
    stdin_copy: str | None = None,
) -> int:
    """Submit a job and follow it, unless `--detach` is given.

    Args:
        job, code: the loaded job.
        inputs: as the user wrote them.
        given: the options of `submit`, as click has read them.
        options, following: see `submit_options` and `follow_options`.
        label: the job's name in the summary.
        stdin_copy: one of the inputs, into which the caller has copied standard input.

    Returns:
        The exit code.
    """
    from mapreduce.cli.console import interruptible
    from mapreduce.loading.finding import note_on
    from mapreduce.report.progress import Reporter
    from mapreduce.specs.bundling import bundle
    from p2p.cli.file_progress import FileProgress
    from p2p.client.submission import SubmitClient, submit_job

    with interruptible(), contextlib.ExitStack() as stack:
        reporter = stack.enter_context(Reporter(quiet=following.quiet))
        client = stack.enter_context(following.where.connect(SubmitClient))
        began_at = time.monotonic()
        try:
            if "-" in inputs:
                stdin_copy = stack.enter_context(_standard_input())
            client.connect()
            is_small = stdin_copy is not None and os.path.getsize(stdin_copy) <= SMALL_STDIN_BYTES
            with FileProgress("put", quiet=following.quiet) as progress:
                submitted = submit_job(
                    client,
                    job,
                    bundle(code),
                    inputs,
                    options,
                    stdin_path=stdin_copy,
                    on_move=lambda moved: reporter.message(str(moved)),
                    tell=progress.message,
                    on_progress=progress.add,
                    brings_stdin=given["detach"] or (following.timeout_s is not None and is_small),
                    hidden=given["hidden"],
                    job_id=given.get("job_id", ""),
                    began_at=began_at,
                )
            handle, following = submitted.handle, following.through(client.addresses)
            for warning in handle.warnings:
                reporter.message(f"warning: {warning}")
            if given["detach"]:
                click.echo(handle.id)
                if following.shown_output is not None:  # a setting, or an option of Hadoop or mrjob
                    reporter.message(f"--detach writes no output; {following.way_back(handle.id)}")
                return 0
            reporter.message(f"job {handle.id[:ID_CHARS]} is submitted; {submitted.where}")
            return follow_job(
                handle, following, reporter, label=label, reads_stdin=submitted.reads_stdin, note=note_on(job)
            )
        except KeyboardInterrupt:  # before or after the job was followed
            begun = client.submitted or client.submitting
            if not begun:
                raise
            what = "is on the swarm" if client.submitted else "may have been submitted"
            way_back = following.through(client.addresses).way_back(begun)
            click.echo(f"detached: job {begun[:ID_CHARS]} {what}; {way_back}", err=True)
            return INTERRUPTED


def _refuse_what_only_a_follower_does() -> None:
    """Refuse options that --detach leaves without effect; a setting that was made for all commands may be."""
    from mapreduce.errors import UsageError

    context = click.get_current_context()
    only_ours = (
        ("output", "-o"),
        ("overwrite", "--overwrite"),
        ("report", "--report"),
        ("bad_records", "--bad-records"),
        ("timeout", "--timeout"),
    )
    for name, shown in only_ours:
        if context.get_parameter_source(name) is click.core.ParameterSource.COMMANDLINE:
            raise UsageError(
                f"{shown} has no effect with --detach: leave one of them out; "
                "'ringreduce attach ID' takes it later, and 'ringreduce result ID -o DIR' fetches the result"
            )


submit = Command(
    name="submit",
    callback=_submit,
    params=_submit_parameters(),
    short_help="Run a job on a swarm.",
    help="""Run a job on a swarm, follow it, and fetch its result.

    JOB and INPUT are as for 'ringreduce run'; ring:NAME is a file of the ring, see 'ringreduce put'.
    Inputs that all peers see are read in place; others are put on the ring first, until the job is over.
    Ctrl-C leaves the job running and says how to come back to it.
    A step has at most 16,384 map tasks and 16,384 partitions, and their product is at most 67,108,864.
    """,
)


@contextlib.contextmanager
def _standard_input() -> Iterator[str]:
    """Copy standard input to a file: peers read it by ranges, and perhaps more than once."""
    import shutil

    from mapreduce.work_directory import WorkDirectory

    with WorkDirectory() as directory:
        path = os.path.join(directory, "stdin")
        with open(path, "wb") as file:
            shutil.copyfileobj(sys.stdin.buffer, file, 1 << 20)
        yield path
