"""Adapts a table of commands to click: imports on demand, `--help`, `--version` and hints for typos."""

from __future__ import annotations

import importlib
from collections.abc import Collection, Mapping

import click

from mapreduce.interfaces.cli.console import Guarded
from mapreduce.system.shell_words import quoted
from mapreduce.system.spelling import closest

_HELP = "Peer-to-peer MapReduce without a master: start peers, submit to any of them."
# Click does not wrap a paragraph that begins with \b.
_EPILOG = """It also runs the process pools of unedited scripts:

\b
  ringreduce up HOST...                  start a ring over SSH
  ringreduce python script.py            its pools and datasets run there
  ringreduce python --detach script.py   the script itself runs there too
"""


class LazyGroup(Guarded, click.Group):
    """The group of the commands in a table of {name: ("module:attribute", its line in --help)}."""

    def __init__(self, table: Mapping[str, tuple[str, str]]) -> None:
        version = click.Option(
            ["--version"],
            is_flag=True,
            is_eager=True,
            expose_value=False,
            callback=_version,
            help="Show the version and exit.",
        )
        super().__init__(
            name="ringreduce",
            help=_HELP,
            epilog=_EPILOG,
            params=[version],
            context_settings={"help_option_names": ["-h", "--help"]},
        )
        self._table = table

    # click calls these with a context that a fixed table has no use for.
    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002
        """Return the commands' names in the table's order."""
        return list(self._table)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import a command; None if there is none of that name."""
        if cmd_name not in self._table:
            return None
        place, summary = self._table[cmd_name]
        module, _, attribute = place.partition(":")
        command: click.Command = getattr(importlib.import_module(module), attribute)
        command.short_help = command.short_help or summary
        if ctx is not None and ctx.resilient_parsing:  # the shell asks for completions
            from p2p.cli.completion import add_completers

            add_completers(command)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command that the arguments name, or say what was probably meant."""
        name = args[0]
        if name not in self._table and not name.startswith("-") and not ctx.resilient_parsing:
            raise click.UsageError(_unknown(name, self._table), ctx)
        return super().resolve_command(ctx, args)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the commands before the options, so that they begin on the first screen."""
        self.format_commands(ctx, formatter)
        click.Command.format_options(self, ctx, formatter)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002
        """Write the table without importing what it names."""
        from mapreduce.interfaces.cli.help_sections import write_commands

        write_commands(formatter, {name: line for name, (_, line) in self._table.items()})


def _unknown(name: str, known: Collection[str]) -> str:
    from mapreduce.packing.user_code.finding import example_named

    if name.endswith(".py") or example_named(name):
        return f"there is no command {name!r}; to run it as a job: ringreduce run {quoted(name)} INPUT…"
    return f"there is no command {name!r}{closest(name, known)}"


def _version(ctx: click.Context, _parameter: click.Parameter, wanted: bool) -> None:
    if wanted and not ctx.resilient_parsing:
        from mapreduce.records.compiled import status
        from membership.features import RELEASE

        click.echo(f"ringreduce {RELEASE} ({status})")
        ctx.exit()
