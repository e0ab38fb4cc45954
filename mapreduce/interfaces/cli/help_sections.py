"""The headings under which `--help` lists commands and options."""

from __future__ import annotations

from collections.abc import Mapping

import click

from mapreduce.packing.specs.options import OPTIONS

COMMAND_SECTIONS = {
    "Run jobs": ("submit", "run", "chaos", "python", "each", "launch", "streaming", "mrjob", "new", "demo"),
    "Manage jobs": ("jobs", "status", "attach", "result", "cancel", "restart", "kept"),
    "Inspect jobs": ("logs", "tasks", "profile", "history", "report", "dashboard"),
    "Files": ("put", "get", "ls", "rm", "df", "trash", "forget-absent", "finish-output"),
    "Ring": ("up", "down", "peer", "swarm", "members", "health", "drain", "where", "why", "monitor", "scrub"),
    "Keys": ("init", "token", "keys"),
}

_OPTION_SECTIONS = {
    **{
        title: tuple(option.setting for option in OPTIONS.values() if option.section == title)
        for title in ("Input", "Output")
    },
    "Connection": ("peer", "via", "peer_timeout", "keys", "cluster", "token"),
}
_MIN_SECTION_OPTIONS = 3


def write_commands(formatter: click.HelpFormatter, summaries: Mapping[str, str]) -> None:
    """Write {command: summary} by section."""
    left = dict(summaries)
    for title, names in {**COMMAND_SECTIONS, "Other": tuple(summaries)}.items():
        # One width for all sections, so that the summaries line up.
        rows = [(name.ljust(max(map(len, summaries))), left.pop(name)) for name in names if name in left]
        if rows:
            with formatter.section(title):
                formatter.write_dl(rows)


def write_options(formatter: click.HelpFormatter, ctx: click.Context) -> None:
    """Write a command's options; those that belong together get a section."""
    parameters = [one for one in ctx.command.get_params(ctx) if one.param_type_name == "option"]
    left = [(one.name, row) for one in parameters if (row := one.get_help_record(ctx))]
    sections = {}
    for title, names in _OPTION_SECTIONS.items():
        rows = [row for name, row in left if name in names]
        if len(rows) >= _MIN_SECTION_OPTIONS:
            sections[title] = rows
            left = [(name, row) for name, row in left if name not in names]
    for title, rows in {"Options": [row for _, row in left], **sections}.items():
        with formatter.section(title):
            formatter.write_dl(rows)
