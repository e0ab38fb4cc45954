"""Shell completion of job ids, examples and paths; click completes options and their choices.

Parameters get their completers here, only while the shell asks, so a normal start pays nothing.
"""

from __future__ import annotations

import glob
import os
from collections.abc import Callable

import click
from click.shell_completion import CompletionItem, get_completion_class

from mapreduce.interfaces.cli.console import Command
from mapreduce.system.plain_text import plain

PEER_TIMEOUT_S = 1.0
_PATH_METAVARS = ("INPUT", "FILE", "DIR", "PATH")

Completer = Callable[[click.Context, str], list[CompletionItem]]


@click.command(cls=Command)
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> None:
    """Print a script that completes commands, options, examples and job ids.

    \b
    bash, in ~/.bashrc:     eval "$(ringreduce completion bash)"
    zsh, in ~/.zshrc:       eval "$(ringreduce completion zsh)"
    fish, in config.fish:   ringreduce completion fish | source
    """
    script = get_completion_class(shell)
    assert script is not None, "click has checked the choice"
    root = click.get_current_context().find_root().command
    click.echo(script(root, {}, "ringreduce", "_RINGREDUCE_COMPLETE").source())


def add_completers(command: click.Command) -> None:
    """Give a command's text parameters the completers that fit their metavars."""
    for parameter in command.params:
        metavar = (parameter.metavar or parameter.human_readable_name).lstrip("[")
        if parameter.type is not click.STRING:
            continue
        if metavar.startswith("JOB"):
            parameter.type = _Completed(_job_sources if command.name in ("run", "submit") else _job_ids)
        elif metavar.startswith(_PATH_METAVARS):
            parameter.type = _Completed(_paths)


class _Completed(click.types.StringParamType):
    def __init__(self, completer: Completer) -> None:
        self._completer = completer

    def shell_complete(
        self, ctx: click.Context, _param: click.Parameter, incomplete: str
    ) -> list[CompletionItem]:
        """Return the candidates."""
        return self._completer(ctx, incomplete)


def _paths(_ctx: click.Context, incomplete: str) -> list[CompletionItem]:
    return [CompletionItem(incomplete, type="file")]


def _job_sources(ctx: click.Context, incomplete: str) -> list[CompletionItem]:
    from mapreduce.packing.user_code.finding import examples

    names = [name for name in examples() if name.startswith(incomplete)]
    if not names:
        return _paths(ctx, incomplete)
    # Bash drops all other candidates when it is asked to complete paths, so these are listed here.
    nearby = sorted(glob.glob(f"{glob.escape(incomplete)}*"))
    paths = [path for path in nearby if path.isprintable() and (path.endswith(".py") or os.path.isdir(path))]
    return [*(CompletionItem(name, help="example") for name in names), *map(CompletionItem, paths)]


def _job_ids(ctx: click.Context, incomplete: str) -> list[CompletionItem]:
    from p2p.cli.options import DEFAULT_ADDRESS, Where

    where = Where.of(ctx.params | {"peer": ctx.params.get("peer") or DEFAULT_ADDRESS}, PEER_TIMEOUT_S)
    try:
        with where.client() as client:
            jobs = client.jobs(with_expired=True).jobs
    except Exception:  # no keys or no peer: an error message would garble the line being typed
        return []
    return [CompletionItem(row.job, help=plain(row.name)) for row in jobs if row.job.startswith(incomplete)]
