"""The headings under which `--help` lists commands and options."""

from __future__ import annotations

from collections.abc import Mapping

import click

from mapreduce.packing.specs.options import OPTIONS

# The first two sections fit on a screen of 24 lines. A command in no section is listed as an extension.
COMMAND_SECTIONS = {
    "Jobs": ("new", "run", "submit", "jobs", "status", "attach", "result", "cancel", "chaos"),
    "Rings": ("peer", "swarm", "members", "health", "drain", "demo"),
    "Files": ("put", "get", "ls", "rm", "df"),
    "Inspect jobs": ("logs", "tasks", "profile", "history", "report", "dashboard"),
    "Inspect rings": ("where", "why", "monitor"),
    "Repair and clean up": ("restart", "kept", "trash", "scrub", "forget-absent", "finish-output"),
    "Set up": ("init", "token", "keys", "completion"),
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
    width = max(map(len, summaries))  # one for all sections, so that the summaries line up
    left = dict(summaries)
    for title, names in {**COMMAND_SECTIONS, "Extensions": tuple(summaries)}.items():
        rows = [(name.ljust(width), left.pop(name)) for name in names if name in left]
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
