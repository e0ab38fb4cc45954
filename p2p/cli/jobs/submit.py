"""The command that hands a job to a ring.

A job is read here, as for `run`: it is found, loaded and packed, its inputs are planned and those that peers
do not see are put on the ring.  Then it is followed (`p2p.cli.jobs.following`), or left to itself.

Only what its options need is imported here; what the command needs is imported when it runs.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from math import inf
from typing import TYPE_CHECKING, Any

import click

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import Command, interruptible, loading_a_job
from mapreduce.interfaces.cli.job_flags import job_flags, options_from, require_inputs
from mapreduce.packing.specs.bounds import MAX_PARTITIONS
from mapreduce.packing.specs.options import LOCAL_ONLY, RunOptions
from mapreduce.packing.user_code import finding
from mapreduce.packing.user_code.code import name_of
from mapreduce.packing.user_code.environment import variables_set
from mapreduce.packing.user_code.finding import note_on
from mapreduce.planned import PlannedJob
from mapreduce.records.inputs.names import is_ring
from mapreduce.system.peer_names import named
from p2p.cli.jobs.following import ID_CHARS, INTERRUPTED, FollowOptions, follow_job
from p2p.cli.options import job_timeout, key_options, peer_settings, token_option, via_parameter

if TYPE_CHECKING:
    from mapreduce.reports.report.progress import Reporter
    from p2p.client.jobs import JobHandle
    from p2p.client.sending.submit_client import SubmitClient
    from p2p.client.sending.upload import Upload


SMALL_STDIN_BYTES = 8 << 20
"""With --timeout so much standard input is put on the ring, in case the job outlives the command."""


_PEER = click.Option(["--peer"], **peer_settings("submit to"))


def _ring_flags() -> list[click.Parameter]:
    """Return the flags of a job on a ring, which allows fewer partitions than a local run."""
    flags = job_flags(without=LOCAL_ONLY)
    for flag in flags:
        if flag.name == "partitions":
            flag.type = click.IntRange(1, MAX_PARTITIONS)
    return flags


@click.command(cls=Command, params=[_PEER, via_parameter(), *_ring_flags()])
@click.argument("job_argument", metavar="JOB")
@click.argument("inputs", metavar="INPUT…", nargs=-1)
@click.option("--detach", is_flag=True, help="Print the job's id and leave it running.")
@click.option(
    "--share",
    multiple=True,
    metavar="PATH",
    help="Let tasks find this file or folder, and copy their changes back. Ctrl-C then cancels the job. "
    "May be repeated.",
)
@click.option(
    "--readonly", multiple=True, metavar="PATH", help="Like --share, for data that tasks only read."
)
@job_timeout("--timeout")
@key_options
@token_option
def submit(job_argument: str, inputs: tuple[str, ...], **given: Any) -> int:
    """Run a job on a ring, follow it, and fetch its result.

    JOB and INPUT are as for 'ringreduce run'; ring:NAME is a file of the ring, see 'ringreduce put'.
    Inputs that all peers see are read in place; others are sent, unless peers have cached them.
    Once they have arrived, Ctrl-C leaves the job running and says how to come back to it.
    A step has at most 16,384 map tasks and 16,384 partitions, and their product is at most 67,108,864.
    """
    from mapreduce.engines.ordered_runs import run_in_order
    from mapreduce.packing.specs.step_inputs import paths_of_steps

    # With --overwrite the check may find an interrupted run, so it must know the steps' own inputs too.
    following = None if given["overwrite"] else follow_options(given, [job_argument, *inputs])
    options = options_from(given)
    options["name"] = name_of(job_argument)
    with _sharing(given) as has_share:  # the packed job names the shared paths
        with loading_a_job(), variables_set(options["env"]):
            job, options["code"], options["params"] = finding.load(job_argument, given["param"])
        require_inputs(job, inputs)
        following = following or follow_options(given, [job_argument, *inputs, *paths_of_steps(job)])
        followed = replace(following, has_share=has_share)

        def run(job: PlannedJob, options: RunOptions) -> int:
            return run_on_swarm(job, inputs, options, followed, label=job_argument, detach=given["detach"])

        return run_in_order(job, inputs, options, run)


@contextlib.contextmanager
def _sharing(given: Mapping[str, Any]) -> Iterator[bool]:
    """Share the paths that the command line names. Settings do not count: they would tie all jobs to it."""
    source_of = click.get_current_context().get_parameter_source
    share, readonly = (
        given[name] if source_of(name) is click.core.ParameterSource.COMMANDLINE else ()
        for name in ("share", "readonly")
    )
    if not (share or readonly):
        yield False
        return
    if given["detach"] or given["timeout"] is not None:
        raise UsageError(
            "shared paths end with this command: leave out --detach and --timeout, or use side files"
        )
    from mapreduce.interfaces.sessions.session import session
    from p2p.client.swarm import Swarm

    swarm = Swarm(given["peer"], keys=given["keys"], cluster=given["cluster"], token=given["token"])
    with session(swarm, share=share, readonly=readonly) as own, own.lazy_share.action():
        yield True


def follow_options(given: Mapping[str, Any], reads: Sequence[str]) -> FollowOptions:
    """Return what `submit` is to write, checked before the job runs."""
    following = FollowOptions.of(given)
    if given["detach"]:
        _refuse_what_only_a_follower_does(writes_ring=is_ring(following.output))
    if not given["detach"] or is_ring(following.output):
        following.check(reads, by_key=given["by_key"], job=given.get("job_id") or "")
    return following


def run_on_swarm(
    job: PlannedJob,
    inputs: Sequence[str],
    options: RunOptions,
    following: FollowOptions,
    *,
    label: str,
    detach: bool,
    stdin_copy: str | None = None,
) -> int:
    """Submit a job and follow it. If the ring loses it, submit it again.

    Args:
        inputs: They are spelled as the user wrote them.
        options: See `mapreduce.interfaces.cli.job_flags.options_from`.
        following: See `follow_options`.
        label: The summary calls the job by this name.
        detach: If true, only the job's id is printed.
        stdin_copy: The caller has copied standard input into this file, which is one of the inputs.

    Returns:
        The exit code.
    """
    from mapreduce.reports.report.progress import Reporter
    from p2p.cli.file_progress import FileProgress
    from p2p.client.receiving.download import Download
    from p2p.client.resubmitting.resubmission import Resubmission
    from p2p.client.sending.submission import submit_job
    from p2p.client.sending.submit_client import SubmitClient

    notes = [note_on(job), f"at most {options['limit']:,} records were read" if options["limit"] else ""]

    def run(client: SubmitClient) -> int:
        is_small = stdin_copy is not None and os.path.getsize(stdin_copy) <= SMALL_STDIN_BYTES
        with FileProgress("put", quiet=following.quiet) as progress:
            submitted = submit_job(
                client,
                job,
                inputs,
                options,
                lambda text: progress.message(named(text)),
                on_progress=progress.add,
                stdin_path=stdin_copy,
                brings_stdin=detach or (following.timeout_s is not None and is_small),
                draft=resubmission.draft,
            )
            download.follow(submitted.handle)
            if resubmission.draft.upload is not None:
                _await_inputs(client, resubmission.draft.upload, submitted.handle)
        handle = submitted.handle
        present = following.through(client.addresses)
        if detach:
            _detach(handle, present, reporter, has_chosen_id=bool(options["job_id"]))
            return 0
        if -inf < client.contact.until < inf:  # a successor gets what is left of --timeout
            present = replace(present, timeout_s=max(0.1, round(client.contact.until - time.monotonic(), 1)))
        reporter.message(f"job {handle.id[:ID_CHARS]} is submitted; {submitted.where}")
        note = "; ".join(filter(None, notes))
        return follow_job(
            handle, present, reporter, label=label, reads_stdin=submitted.reads_stdin, note=note
        )

    with interruptible(), contextlib.ExitStack() as stack:
        reporter = stack.enter_context(Reporter(quiet=following.quiet))
        client = stack.enter_context(following.where.connect(SubmitClient))
        download = stack.enter_context(Download(None if detach else following.output))
        resubmission = Resubmission(options, reporter.message, prints=following.output is None)
        resubmission.draft.is_followed = resubmission.draft.writes_output = not detach
        try:
            if "-" in inputs:
                from mapreduce.records.inputs.standard_input import spool_stdin
                from mapreduce.system.work_directory import WorkDirectory

                stdin_copy = spool_stdin(stack.enter_context(WorkDirectory()))
            return resubmission.run(client, run)
        except KeyboardInterrupt:  # before or after the job was followed
            begun = client.submitted or client.submitting
            if not begun:
                raise
            what = "is on the ring" if client.submitted else "may have been submitted"
            way_back = following.through(client.addresses).way_back(begun)
            click.echo(f"detached: job {begun[:ID_CHARS]} {what}; {way_back}", err=True)
            return INTERRUPTED


def _await_inputs(client: SubmitClient, upload: Upload, handle: JobHandle) -> None:
    """Wait until the job can do without this command. Until then Ctrl-C cancels it."""
    from p2p.errors import PeerError

    try:
        upload.wait()
    except KeyboardInterrupt:
        client.contact.give_up()
        upload.stop()
        client.submitted = client.submitting = ""  # there is no job to come back to
        with contextlib.suppress(PeerError):  # then it fails for lack of its input
            handle.cancel()
        raise


def _detach(handle: JobHandle, following: FollowOptions, reporter: Reporter, *, has_chosen_id: bool) -> None:
    """Print a job's id, and say what becomes of its output."""
    click.echo(handle.id)
    if handle.promised and not has_chosen_id:  # a job that existed has another spec
        reporter.message(f"the peers write {following.output} when the job is done")
    elif following.output is not None and is_ring(following.output):
        from p2p.client.receiving.direct_outputs import detach_output

        peer = detach_output(handle, following.output, overwrite=following.overwrite)
        reporter.message(f"peer {peer} writes {following.output} when the job is done")
    elif following.shown_output is not None:  # a setting, or an option of Hadoop or mrjob
        reporter.message(f"--detach writes no output; {following.way_back(handle.id)}")


def _refuse_what_only_a_follower_does(*, writes_ring: bool) -> None:
    """Refuse options that --detach leaves without effect; a setting that was made for all commands may be."""
    context = click.get_current_context()
    refused = ["report", "bad_records", "timeout"]
    if not writes_ring:
        refused = ["output", "overwrite", *refused]
    for name in refused:
        shown = "-o" if name == "output" else f"--{name.replace('_', '-')}"
        if context.get_parameter_source(name) is click.core.ParameterSource.COMMANDLINE:
            raise UsageError(
                f"{shown} has no effect with --detach: leave one of them out; "
                "'ringreduce attach ID' takes it later, and 'ringreduce result ID -o DIR' fetches the result"
            )
