"""The arguments of commands that run a job, and their flags, which are made from `specs.options`.

Shell: the command line of jobs.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

import click

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import Seconds, Size
from mapreduce.interfaces.sessions.default_engine import HERE, RING_NAMES
from mapreduce.packing.specs.options import OPTIONS, Option, RunOptions, with_defaults

if TYPE_CHECKING:
    from mapreduce.planned import PlannedJob


def parse_pairs(_ctx: click.Context, _parameter: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    """Turn repeated K=V into a mapping; a click callback."""
    pairs = {}
    for text in values:
        name, equals, value = text.partition("=")
        if not equals or not name.strip():
            raise click.BadParameter(f"{text!r} is not of the form NAME=VALUE")
        pairs[name.strip()] = value
    return pairs


def _unescaped(_ctx: click.Context, _parameter: click.Parameter, text: str | None) -> str | None:
    """Replace the escapes for characters that are hard to pass through a shell; a click callback."""
    escape = r"\\([nrtf0\\]|x[0-9A-Fa-f]{2})"
    return text and re.sub(escape, lambda found: found[0].encode().decode("unicode_escape"), text)


class JobArgument(click.Argument):
    """JOB; where it is missing, the message says what there is to run."""

    def process_value(self, ctx: click.Context, value: Any) -> Any:
        """Take the value, or list the examples."""
        try:
            return super().process_value(ctx, value)
        except click.MissingParameter:
            from mapreduce.packing.user_code import finding  # `ringreduce python` needs none of it

            raise click.UsageError(
                "JOB is missing: a Python file, a module, or one of the examples:\n\n"
                + finding.examples_text(),
                ctx,
            ) from None


def require_inputs(job: PlannedJob, inputs: Sequence[str]) -> None:
    """Refuse a command without INPUT, unless the job's steps name their own."""
    if job.needs_inputs and not inputs:
        raise click.UsageError(
            "INPUT is missing: name files, directories, globs or URLs; - reads standard input",
            click.get_current_context(silent=True),
        )


def job_flags(*, without: tuple[str, ...]) -> list[click.Parameter]:
    """Return the flags of all declared options but those that are named, and --quiet."""
    return [
        *(_flag(option) for name, option in OPTIONS.items() if option.flags and name not in without),
        click.Option(
            ["-q", "--quiet"], is_flag=True, help="Hide progress and the summary, but not warnings."
        ),
    ]


def options_from(parsed: Mapping[str, Any]) -> RunOptions:
    """Return the options for what click has parsed; those that the command lacks get their defaults."""
    options = with_defaults({name: parsed.get(option.setting) for name, option in OPTIONS.items()})
    context = click.get_current_context(silent=True)
    is_flag = context is None or context.get_parameter_source("on") is click.core.ParameterSource.COMMANDLINE
    # The setting "ring" is meant for datasets: a job file is sent there by `submit`.
    if options["on"] == HERE or (options["on"] in RING_NAMES and not is_flag):
        options["on"] = None
    return options


def _flag(option: Option) -> click.Option:
    default = option.command_default or option.default
    more: dict[str, Any] = {"metavar": option.metavar}
    if default is not None:
        more |= {"default": default, "show_default": default != "" and "[default" not in option.help}
    match option.kind:
        case "number":
            more |= {"type": click.IntRange(option.least, option.most), "metavar": option.metavar or "N"}
        case "size":
            more |= {"type": Size(), "metavar": "SIZE"}
        case "seconds":
            more |= {"type": Seconds(option.least or 0.001, option.most), "metavar": "S"}
        case "flag":
            more = {"is_flag": True, "default": default}
        case "pairs":
            more = {"multiple": True, "metavar": "K=V", "callback": parse_pairs}
        case "escaped":
            more["callback"] = _unescaped
        case "variables":
            more["multiple"] = True
        case _ if option.choices:
            more["type"] = click.Choice(option.choices)
    return click.Option(option.flags.split(), help=option.help, **more)


def check_output_options(output: object, *, by_key: bool, overwrite: bool) -> None:
    """Refuse options that need a directory where there is none, and compressed output on a terminal.

    A setting to replace directories may have been made for all commands; then it waits for one.

    Raises:
        UsageError: so it is.
    """
    if output is not None:
        return
    context = click.get_current_context(silent=True)
    source = context.get_parameter_source("overwrite") if context is not None else None
    is_meant = source in (None, click.core.ParameterSource.COMMANDLINE)
    for option, is_given in (("--by-key", by_key), ("--overwrite", overwrite and is_meant)):
        if is_given:
            raise UsageError(f"{option} needs a directory for the files: name one with -o")
    given = context.params if context is not None else {}
    if given.get("out_format") == "parquet" and not given.get("detach"):
        raise UsageError("--out-format parquet needs a directory for the files: name one with -o")
    if given.get("compress") is not None and sys.stdout is not None and sys.stdout.isatty():
        raise UsageError("a terminal cannot show compressed output: redirect it, or name a directory with -o")
