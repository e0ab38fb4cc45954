"""The command that runs jobs of Hadoop Streaming, on this machine or on a ring.

Hadoop's own options have one dash; `mapreduce.extensions.streaming.hadoop_options` takes them out before
click sees the rest.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import click

from mapreduce.interfaces.cli.console import Command
from mapreduce.interfaces.cli.job_flags import options_from
from mapreduce.packing.user_code import code_packing
from mapreduce.plan import DEFAULT_SPLIT_BYTES
from mapreduce.records.inputs.remarks import hidden_in
from p2p.cli.jobs.submit import follow_options, run_on_swarm, submit
from p2p.cli.options import ring_of_up

# Options of `submit` and `run` that say where and how a job runs, not what it does.
_ENGINE_OPTIONS = (
    *("workers", "split_size", "memory", "temp_dir", "quiet", "report", "overwrite", "hidden"),
    *("underscores", "max_runtime", "task_timeout", "env"),
    *("detach", "timeout", "replicas", "strict_replicas", "priority", "ttl", "keys", "cluster", "token"),
    *("via", "url_only"),
)


class _ExplicitOption(click.Option):
    """An option that only the command line sets: RINGREDUCE_PEER must not send these jobs to a ring."""

    # click passes a context, which is not needed here.
    def consume_value(self, ctx: click.Context, opts: Mapping[str, Any]) -> tuple[Any, Any]:  # noqa: ARG002
        """Return the value from the command line, ignoring the environment and settings files."""
        value = opts.get(self.name or "")
        source = click.core.ParameterSource
        return value, source.DEFAULT if value is None else source.COMMANDLINE


def engine_options() -> list[click.Parameter]:
    """Return the options that say where and how a job runs."""
    from mapreduce.interfaces.cli.run_command import run

    known = {parameter.name: parameter for parameter in (*submit.params, *run.params)}
    return [
        _ExplicitOption(
            ["--peer"],
            metavar="ADDR[,ADDR…]",
            help="Run the job on this peer's ring [default: the ring of 'up', else this machine].",
        ),
        click.Option(
            ["--local"], is_flag=True, help="Run the job on this machine, even if 'up' has started a ring."
        ),
        *(known[name] for name in _ENGINE_OPTIONS),
    ]


def chosen_peers(given: Mapping[str, Any]) -> str | None:
    """Return the peers that `engine_options` choose; None for this machine."""
    peers: str | None = given["peer"]
    return peers if peers is not None or given["local"] else ring_of_up(given)


def run_job(
    job: Any,
    inputs: list[str],
    given: dict[str, Any],
    *,
    tells_output: bool = True,
    stdin_copy: str | None = None,
) -> tuple[int, Mapping[str, int]]:
    """Run a job where the options say.

    Args:
        inputs: They are spelled as the user wrote them.
        given: These are `engine_options` as click has read them, with `output` and `compress` as of `submit`.
        tells_output: If true, the summary names the output directory.
        stdin_copy: See `run_on_swarm`.

    Returns:
        The exit code, and the job's counters if it was followed to its end.
    """
    from mapreduce.interfaces.cli.run_command import execute

    code = code_packing.pack(job)
    given = given | {"out_format": "lines", "by_key": False}
    options = options_from(given)
    if given["peer"] is None:
        report = execute(
            lambda _: (job, code, {}),
            inputs,
            options,
            label=job.name,
            quiet=given["quiet"],
            tells_output=tells_output,
        )
        return 0, report["counters"]
    ended: dict[str, Any] = {"counters": {}}
    following = follow_options(given, inputs)
    following = replace(following, is_output_temporary=not tells_output, on_report=ended.update)
    options["name"] = job.name
    options["code"] = code
    exit_code = run_on_swarm(
        job, inputs, options, following, label=job.name, detach=given["detach"], stdin_copy=stdin_copy
    )
    return exit_code, ended["counters"]


class _Streaming(Command):
    """Takes Hadoop's options first."""

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        """Parse Hadoop's options, then ours."""
        from mapreduce.extensions.streaming.hadoop_options import parse

        command_line = parse(args)
        if command_line.flags & {"help", "info"}:
            command_line.rest = ["--help"]
        context = super().make_context(info_name, command_line.rest, parent, **extra)
        context.params["command_line"] = command_line
        return context


@click.command(cls=_Streaming, params=engine_options())
def streaming(command_line: Any, **given: Any) -> int:
    """Run a Hadoop Streaming job, with any programs as mapper and reducer.

    \b
    -input PATH        files, directories, globs; may be repeated
    -output DIR        output directory [default: standard output]
    -mapper COMMAND    reads lines, writes KEY<tab>VALUE
    -reducer COMMAND   reads these lines sorted by key; NONE, aggregate
    -combiner COMMAND  reads the sorted output of one mapper
    -file, -files, -archives, -cmdenv NAME=VALUE, -D NAME=VALUE,
    -numReduceTasks N, -partitioner, -inputformat, -outputformat,
    -inputreader, -io, -lazyOutput, -conf FILE   as in Hadoop

    A leading 'jar FILE' is ignored. The options below are ringreduce's own.
    """
    from mapreduce.system.work_directory import WorkDirectory

    given["peer"] = chosen_peers(given)
    with WorkDirectory(given["temp_dir"]) as downloads:
        return _plan_and_run(command_line, given, downloads)


def _plan_and_run(command_line: Any, given: dict[str, Any], downloads: str) -> int:
    from mapreduce.extensions.streaming.job_building import plan_job
    from mapreduce.extensions.streaming.tasks import WITHOUT_TAB, WITHOUT_TAB_WARNING

    plan = plan_job(
        command_line, remote=given["peer"] is not None, downloads=downloads, hidden=hidden_in(given)
    )
    for difference in plan.differences:
        click.echo(f"warning: {difference}", err=True)
    if plan.without_effect and not given["quiet"]:
        click.echo(
            "properties without effect, passed only as environment variables: "
            f"{', '.join(plan.without_effect)}",
            err=True,
        )
    given["detach"] = given["detach"] or "background" in command_line.flags
    if given["split_size"] == DEFAULT_SPLIT_BYTES:
        given["split_size"] = plan.split_bytes
    given["output"] = plan.output
    given["compress"] = plan.compress
    code, counters = run_job(plan.job, plan.inputs, given)
    if counters.get(WITHOUT_TAB):
        click.echo(WITHOUT_TAB_WARNING, err=True)
    if "lazyOutput" in command_line.flags and plan.output is not None and os.path.isdir(plan.output):
        _remove_empty_parts(plan.output)
    return code


def _remove_empty_parts(directory: str) -> None:
    from mapreduce.records.inputs.streams import open_source

    for name in os.listdir(directory):
        if name.startswith("part-"):
            path = os.path.join(directory, name)
            with open_source(path, path) as part:  # an empty part has bytes if it is compressed
                is_empty = not part.read(1)
            if is_empty:
                os.unlink(path)
