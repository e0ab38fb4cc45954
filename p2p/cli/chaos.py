"""`ringreduce chaos`: reads the user's command, and hands it to `p2p.chaos.trial`.

The words that are not ours belong to `submit`, `python`, `streaming` or `mrjob`. That command's own parser
checks them here, so a typo costs no ring, and each run then gets them as they were written.
"""

from __future__ import annotations

import os
import re
import select
import shutil
import stat
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import UNREAD, Command, interruptible, while_read
from mapreduce.plan import DEFAULT_REPLICAS

if TYPE_CHECKING:
    from p2p.chaos.answers import Comparison
    from p2p.chaos.programs import Program


DEFAULT_PEERS = 4
MAX_SEED = 9_999  # of those that are drawn: short enough to retype
_OTHER_COMMANDS = ("python", "streaming", "mrjob")
_CONNECTION = ("peer", "via", "keys", "cluster", "token")
_UNWRITTEN = {"output": "-o", "report": "--report", "bad_records": "--bad-records"}

_Maker = Callable[[Path, "Comparison"], "Program"]  # takes the trial's directory


class _ChaosCommand(Command):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Take our options from among a job's words, but none from a script's."""
        options = {
            flag: one for one in self.get_params(ctx) if isinstance(one, click.Option) for flag in one.opts
        }
        ours: list[str] = []
        theirs: list[str] = []
        left = list(args)
        while left and not _begins_program(theirs, left[0]):
            word = left.pop(0)
            option = options.get(word.partition("=")[0])
            (theirs if option is None else ours).append(word)
            takes_next = not option.is_flag if option else theirs[0] == "python" and _takes_value(word)
            if takes_next and "=" not in word and left:
                (theirs if option is None else ours).append(left.pop(0))
        return super().parse_args(ctx, [*ours, "--", *theirs, *left] if theirs or left else ours)


def _begins_program(earlier: Sequence[str], word: str) -> bool:
    """Whether all words from this one on are the program's, which may have a --seed of its own."""
    if earlier[:1] == ["python"]:
        return word == "--" or not word.startswith("--")
    return word == "--" or earlier[:1] == ["mrjob"]


def _takes_value(word: str) -> bool:
    options = _command("python").params
    return any(isinstance(one, click.Option) and not one.is_flag and word in one.opts for one in options)


def _command(name: str) -> click.Command:
    import importlib

    from p2p.cli import COMMANDS

    module, _, attribute = COMMANDS[name][0].partition(":")
    command: click.Command = getattr(importlib.import_module(module), attribute)
    return command


def _patterns(_ctx: click.Context, _parameter: click.Parameter, texts: Sequence[str]) -> tuple[Any, ...]:
    try:
        return tuple(map(re.compile, texts))
    except re.error as error:
        raise click.BadParameter(f"{error.pattern!r} is no regular expression: {error}") from None


@click.command(cls=_ChaosCommand)
@click.argument("words", metavar="(JOB INPUT… | python …)", nargs=-1, type=click.UNPROCESSED)
@click.option(
    "--peers",
    type=click.IntRange(3, 32),
    metavar="N",
    help=f"How many peers.  [default: {DEFAULT_PEERS}, or as many as --replicas needs]",
)
@click.option(
    "--kills",
    type=click.IntRange(1, 100),
    default=4,
    show_default=True,
    metavar="N",
    help="How many peers are lost, one after another. Every third is frozen instead of killed.",
)
@click.option("--seed", type=click.IntRange(0), metavar="N", help="Repeat the plan of an earlier run.")
@click.option(
    "--ignore",
    multiple=True,
    metavar="REGEX",
    callback=_patterns,
    help="Ignore matching lines, and files and counters whose names match. May be repeated.",
)
@click.option("--any-order", is_flag=True, help="Accept the lines of an output in any order.")
@click.option(
    "--repeated-prints",
    is_flag=True,
    help="Accept printed lines that come again, as from a lost call, or in another order.",
)
def chaos(words: tuple[str, ...], **given: Any) -> int:
    """Run a job with and without the loss of peers, and compare the answers.

    \b
    ringreduce chaos count.py books/               takes what 'submit' takes
    ringreduce chaos python --share . thumbs.py    takes what 'python' takes
    ringreduce chaos streaming …, chaos mrjob …    likewise

    It starts a ring of its own on this machine, and touches no other. It kills or freezes the job's leader,
    the peer that took it, a holder of outputs and a peer that runs a task, and replaces them. The work waits
    for each fault, so a short job gets them all. In that run every task runs at least twice, also with
    max_attempts=1. Exit code 0: work was repeated in every stage, and the answers are equal. 1: they differ,
    there is nothing to compare, or the job fails.

    The program runs two to four times. A job's -o is not written. A script gets a copy of the current
    directory each time, and paths outside it may only be --readonly. All other effects repeat, such as
    requests, mail, and files that the code opens by an absolute path.
    """
    from p2p.chaos.answers import Comparison
    from p2p.chaos.scratch import Scratch
    from p2p.chaos.trial import Trial

    if not words:
        raise click.UsageError("JOB is missing; try: ringreduce chaos wordcount FILE…")
    make, replicas = _read(words)
    peers = _ring_size(given["peers"], replicas)
    seed = int.from_bytes(os.urandom(4)) % (MAX_SEED + 1) if given["seed"] is None else given["seed"]
    comparison = Comparison(
        ignore=given["ignore"], any_order=given["any_order"], repeated_prints=given["repeated_prints"]
    )
    with interruptible(), Scratch() as scratch:
        trial = Trial(
            program=make(scratch.path, comparison),
            scratch=scratch,
            peers=peers,
            kills=given["kills"],
            seed=seed,
            replicas=replicas,
            comparison=comparison,
            stdin=_spooled_stdin(words, scratch.path / "stdin"),
            say=click.echo,
        )
        code: int = while_read(trial.verdict, unread=UNREAD)
    return code


def _ring_size(given: int | None, replicas: int) -> int:
    needed = 2 * replicas - 1
    if replicas < 2:
        raise UsageError("with --replicas 1 a job need not survive any loss: give it 2 or more")
    if given is not None and given < needed:
        raise UsageError(f"--replicas {replicas} needs --peers {needed} or more")
    return given or max(DEFAULT_PEERS, needed)


def _spooled_stdin(words: Sequence[str], copy: Path) -> Path | None:
    """Keep standard input for all runs. A pipe that is silent and not named by "-" may never end."""
    if "-" not in words:
        mode = os.fstat(0).st_mode
        is_waiting = stat.S_ISREG(mode) or (stat.S_ISFIFO(mode) and select.select([0], [], [], 0)[0])
        if not is_waiting or words[0] not in ("python", "mrjob"):
            return None
    with copy.open("wb") as file:
        shutil.copyfileobj(sys.stdin.buffer, file)
    return copy


def _read(words: Sequence[str]) -> tuple[_Maker, int]:
    """Check the user's command; return what makes its program, and its replicas."""
    name = words[0] if words[0] in (*_OTHER_COMMANDS, "submit") else "submit"
    rest = list(words[1:] if name == words[0] else words)
    context = _parsed(name, rest)
    replicas = context.params.get("replicas") or DEFAULT_REPLICAS
    if name == "python":
        from p2p.cli.chaos_script import script_maker

        return script_maker(context, rest), replicas
    from p2p.chaos.programs import JobProgram

    program = JobProgram(*_job_words(name, rest, context.params), has_timeout=bool(context.params["timeout"]))
    return lambda _scratch, _comparison: program, replicas


def _parsed(name: str, words: list[str]) -> click.Context:
    """Parse a command's words. Its options for the connection are left out, since they look for a ring."""
    import copy

    command = copy.copy(_command(name))
    command.params = [
        click.Option(one.opts, hidden=True) if one.name in _CONNECTION else one for one in command.params
    ]
    ours = (one for one in chaos.params if isinstance(one, click.Option) and one.name != "traceback")
    command.params += (click.Option(one.opts, hidden=True) for one in ours)  # to be suggested after a typo
    shown = "ringreduce chaos" if name == "submit" else f"ringreduce chaos {name}"
    context = command.make_context(shown, list(words))
    for option in (*_CONNECTION, "detach", "checkpoint", "local", "on"):
        is_flag = context.get_parameter_source(option) is click.core.ParameterSource.COMMANDLINE
        if is_flag and context.params[option] not in ("ring", "swarm"):
            raise UsageError(
                f"chaos starts a ring of its own, and follows the job there: leave out --{option}"
            )
    return context


def _job_words(name: str, words: list[str], given: Mapping[str, Any]) -> tuple[list[str], list[str]]:
    """Return the words before and behind our options, with the output turned to the run's."""
    from mapreduce.records.inputs.names import is_ring
    from p2p.chaos.programs import OUTPUT

    inputs = (
        given["command_line"].inputs if name == "streaming" else given.get("inputs", given.get("arguments"))
    )
    if named := next(filter(is_ring, inputs), None):
        raise UsageError(
            f"chaos starts an empty ring, so fetch {named} with 'ringreduce get', and name that copy"
        )
    has_output = name != "submit" and any(re.match("-o$|--?output", word) for word in words)
    if unwritten := [flag for key, flag in _UNWRITTEN.items() if given.get(key)] or ["-o"] * has_output:
        click.echo(f"the runs are only compared, so {' and '.join(unwritten)} will not be written", err=True)
    if name == "streaming":
        if "background" in given["command_line"].flags:
            raise UsageError("chaos follows the job: leave out -background")
        return [name, *words, "-output", OUTPUT], []
    if name == "mrjob":
        for word in given["arguments"]:  # there they would beat ours
            if (flag := word.partition("=")[0]) in [f"--{one}" for one in (*_CONNECTION, "report")]:
                raise UsageError(f"chaos starts a ring of its own, and compares the runs: leave out {flag}")
        own = words[: len(words) - len(given["arguments"]) - 1]
        return [name, *own], [given["file"], *given["arguments"], "--output-dir", OUTPUT]
    end = words.index("--") if "--" in words else len(words)
    return [name, *words[:end], "-o", OUTPUT], words[end:]
