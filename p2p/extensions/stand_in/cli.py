"""The command that becomes Python, with the stand-in of `mapreduce.extensions.stand_in` installed."""

from __future__ import annotations

import json
import os
import shutil
import sys
from collections.abc import Mapping, Sequence
from typing import Any

import click

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import Command
from mapreduce.interfaces.cli.job_flags import job_flags
from mapreduce.interfaces.cli.settings import environment_variable
from mapreduce.interfaces.sessions.default_engine import RING_NAMES, engine_named
from mapreduce.packing.specs.options import OPTIONS
from mapreduce.packing.user_code.environment import variables_of
from mapreduce.system.next_command import PYTHON_OPTION
from mapreduce.system.sharing.paths import configured_paths, shared_paths
from mapreduce.system.sharing.readonly_paths import configured_readonly, readonly_paths, with_readonly
from p2p.cli.options import PEER_DEFAULT_HELP, choose_ring, key_options, token_option
from p2p.extensions.stand_in.python_start import sitecustomize

_OF_THE_SESSION = (
    *("env", "send_imports", "task_timeout_s", "max_runtime_s", "priority", "replicas", "resubmit"),
    *("url_only", "memory_bytes", "temp_dir"),
)
_HELP_FOR_POOLS = {
    "env": "Set a variable in workers; without a value, to its value here. May be repeated.",
    "send_imports": "Send peers the program's own modules, and the packages that they lack; else only the "
    "files beside it.  [default: yes]",
    "max_runtime_s": "Fail a call, or a dataset's job, that runs longer than this. It does not bound the "
    "program. A pool that shares locks or queues only warns.",
    "task_timeout_s": "Stop a call or task that runs longer than this, and retry it.",
    "memory_bytes": "Limit of each worker on this machine, Dask, Ray or Spark; at least 256MiB. Peers have "
    "their own.  [default: a fair share of what is free]",
    "replicas": "How many peers hold each large value, and each result of a dataset.",
    "priority": "Each step doubles the program's share of the slots.",
    "resubmit": "Run the work of lost peers again even if most peers are lost; else wait until a majority "
    "answers.  [default: yes]",
}
_AS_VARIABLES = ("peer", "via", "keys", "cluster", "token", "quiet")
_OWN_WORDS = "ringreduce.own_words"  # in the context's `meta`


class _PythonCommand(Command):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Leave all words to Python from the first that is no long option, such as a script or -m."""
        options = [one for one in self.params if isinstance(one, click.Option)]
        with_value = {flag for option in options if not option.is_flag for flag in option.opts}
        index = 0
        while index < len(args) and (args[index].startswith("--") or args[index] == "-h"):
            if args[index] == "--":
                break
            index += 2 if args[index] in with_value else 1
        own = ctx.meta[_OWN_WORDS] = args[:index]
        is_divided = args[index : index + 1] in ([], ["--"])
        return super().parse_args(ctx, args if is_divided else [*own, "--", *args[index:]])


@click.command(cls=_PythonCommand)
@click.argument("words", metavar="(SCRIPT | -m MODULE | -c CODE) [ARG…]", nargs=-1, type=click.UNPROCESSED)
@click.option(
    "--share",
    multiple=True,
    metavar="PATH",
    help="A file, folder or pattern that calls read or write, such as . or /data. May be repeated.",
)
@click.option(
    "--readonly",
    multiple=True,
    metavar="PATH",
    help="A file or folder of any size that calls only read. Only what they read is sent. May be repeated.",
)
@click.option(
    "--same-path/--no-same-path",
    default=True,
    help="Workers see shared files at this machine's absolute paths.  [default: yes]",
)
@click.option(
    "--workers",
    type=click.IntRange(1, OPTIONS["workers"].most),
    metavar="N",
    help="Calls that a pool runs at a time, in all.  [default: the program's number, on each machine]",
)
@click.option(
    "--on",
    metavar="ENGINE",
    help="ring, local, ray, spark, or an address such as dask://HOST:PORT.  [default: ring]",
)
@click.option(
    "--detach",
    is_flag=True,
    help="Run the program itself on the ring too, and print its id for 'ringreduce attach'.",
)
@click.option(
    "--checkpoint",
    multiple=True,
    metavar="PATH",
    help="With --detach: a shared file or folder that a restart finds as it was last saved. May be repeated.",
)
@click.option("--peer", metavar="ADDR[,ADDR…]", help=f"Run on this peer's ring {PEER_DEFAULT_HELP}.")
@click.option("--via", metavar="HOST", help="Reach the peers through this SSH host.")
@click.option("--quiet", is_flag=True, help="Show no progress; warnings stay.")
@key_options
@token_option
def python(words: Sequence[str], **given: Any) -> None:
    """Run a Python program here, and its process pools on a ring.

    \b
    ringreduce python --share . thumbs.py photos/
    ringreduce python --share src -m black src
    ringreduce python --readonly /data/photos --share . thumbs.py
    ringreduce python --detach --share . thumbs.py photos/

    The program needs no edit. The pools of multiprocessing, multiprocess, concurrent.futures and joblib run
    on the ring, also inside packages. A pool whose first call cannot be sent runs here, and a line says why.
    Arguments, input, output, signals and the exit code are Python's. Its options, such as -u, follow ours.
    """
    _check_python_options(words)
    if given["detach"] and _is_flag("detach"):  # RINGREDUCE_DETACH is meant for jobs
        _detach(words, given)
        return
    if _is_flag("checkpoint"):
        raise UsageError("--checkpoint needs --detach: a program that runs here is never restarted")
    variables = {environment_variable(name): str(given[name]) for name in _AS_VARIABLES if given[name]}
    users_values = {name: os.environ.get(name) for name in ("PYTHONPATH", "PYTHONHASHSEED")}
    variables["PYTHONHASHSEED"] = _hash_seed(users_values["PYTHONHASHSEED"])
    start_folder = os.path.dirname(os.path.abspath(sitecustomize.__file__))
    variables["PYTHONPATH"] = os.pathsep.join(filter(None, [start_folder, users_values["PYTHONPATH"]]))
    options = _checked_options(given)
    variables[sitecustomize.VARIABLE] = json.dumps([options, _command_start(options), users_values])
    _take_over_old_trash()
    os.execve(sys.executable, [sys.executable, *words], os.environ | variables)


def _is_flag(name: str) -> bool:
    return click.get_current_context().get_parameter_source(name) is click.core.ParameterSource.COMMANDLINE


def _detach(words: Sequence[str], given: Mapping[str, Any]) -> None:
    from p2p.extensions.each_and_launch.cli.detach import detach

    if _is_flag("temp_dir"):
        raise UsageError("--temp-dir names a folder of this machine, so --detach cannot use it")
    options = _checked_options(given)
    _take_over_old_trash()
    hash_seed = _hash_seed(os.environ.get("PYTHONHASHSEED"))
    ctx = click.get_current_context()
    choose_ring(ctx)
    code = detach(words, ctx.params, options, command_start=_command_start(options), hash_seed=hash_seed)
    ctx.exit(code)


def _take_over_old_trash() -> None:
    """The script may walk over its project before it opens a pool."""
    if os.path.isdir(".ringreduce/trash"):  # the imports would slow every start
        from mapreduce.system.warning_lines import warn
        from p2p.client.trash.takeover import take_over

        take_over(os.getcwd(), lambda _kind, text: warn(text))


def _hash_seed(given: str | None) -> str:
    """Return a seed that the script can pass on to its workers. Theirs is 0 unless they start again."""
    if given == "random":
        return str(int.from_bytes(os.urandom(4)))
    return given or "0"


def _checked_options(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options of `install`. A mistake in them must end the command before the script starts."""
    options = {name: given[OPTIONS[name].setting] for name in (*_OF_THE_SESSION, "workers", "on")}
    options = {
        name: value for name, value in options.items() if value not in (None, (), OPTIONS[name].default)
    }
    options["same_path"] = given["same_path"]
    if click.get_current_context().meta.get("ringreduce.traceback"):
        options["traceback"] = True
    for name in ("share", "readonly"):
        source = click.get_current_context().get_parameter_source(name)
        # A variable has commas between the paths, where click expects spaces.
        if given[name] and source is not click.core.ParameterSource.ENVIRONMENT:
            options[name] = [path for text in given[name] for path in _paths_in(text)]
    with_readonly(
        shared_paths(options["share"], "--share") if "share" in options else configured_paths(),
        readonly_paths(options["readonly"], "--readonly") if "readonly" in options else configured_readonly(),
    )
    if given["on"] not in RING_NAMES:
        engine_named(given["on"])
    variables_of([f"{text}=" for text in given["env"]])  # checks only the names: the script may set them
    return options


def _command_start(options: Mapping[str, Any]) -> list[str]:
    """Return the user's command up to Python's words, so that a message can add options and repeat it."""
    context = click.get_current_context()
    words = [*_program_words(), "python"]
    for word in context.meta[_OWN_WORDS]:
        words.append(_without_secret(words[-1], word))
    # A flag would replace what the settings give.
    if context.get_parameter_source("share") is not click.core.ParameterSource.COMMANDLINE:
        paths = options.get("share") or configured_paths().given
        words += (word for path in paths for word in ("--share", path))
    if context.get_parameter_source("readonly") is not click.core.ParameterSource.COMMANDLINE:
        paths = options.get("readonly") or configured_readonly().given_readonly
        words += (word for path in paths for word in ("--readonly", path))
    if context.get_parameter_source("env") is not click.core.ParameterSource.COMMANDLINE:
        words += (word for text in options.get("env", ()) for word in ("--env", text.partition("=")[0]))
    return words


def _program_words() -> list[str]:
    if os.path.basename(sys.argv[0]) != "ringreduce":
        return [sys.orig_argv[0], "-m", "ringreduce"]
    return ["ringreduce" if shutil.which("ringreduce") == sys.argv[0] else sys.argv[0]]


def _without_secret(previous: str, word: str) -> str:
    """No message repeats a token or the value of a variable."""
    if word.startswith(("--env=", "--token=")):
        flag, _, value = word.partition("=")
        return f"{flag}={_without_secret(flag, value)}"
    return {"--env": word.partition("=")[0], "--token": "TOKEN"}.get(previous, word)


def _paths_in(text: str) -> list[str]:
    return [text] if os.path.lexists(text) else [path.strip() for path in text.split(",")]


def _check_python_options(words: Sequence[str]) -> None:
    """Refuse those with which Python would not import `sitecustomize`, and ours behind one of them."""
    ours = {flag for parameter in python.params for flag in (*parameter.opts, *parameter.secondary_opts)}
    remaining = iter(words)
    for word in remaining:
        if word.startswith("--") and (name := word.partition("=")[0]) in ours and word != words[0]:
            raise UsageError(f"{words[0]} is taken as an option of Python, so {name} must come before it")
        option = PYTHON_OPTION.fullmatch(word)
        if option is None or word == "-":
            return
        for flag in "EIS":
            if flag in option["flags"]:
                raise UsageError(f"with Python's -{flag}, call ringreduce.install() in the program instead")
        if option["last"] in ("c", "m"):
            return
        if option["last"] and not option["value"]:
            next(remaining, None)


def _session_flags() -> list[click.Parameter]:
    settings = {OPTIONS[name].setting: name for name in _OF_THE_SESSION}
    flags = [flag for flag in job_flags(without=()) if flag.name in settings]
    for flag in flags:
        assert isinstance(flag, click.Option)
        flag.help = _HELP_FOR_POOLS.get(settings[str(flag.name)], flag.help)
    return flags


python.params[-1:-1] = _session_flags()  # before --traceback
