"""`ringreduce chaos python`: refuses a command line that leads the repeated runs out of their copy."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from pathlib import Path

import click

from mapreduce.errors import UsageError
from mapreduce.system.plain_text import plain
from mapreduce.system.sharing.paths import configured_names
from mapreduce.system.shell_words import quoted
from p2p.chaos.answers import Comparison
from p2p.chaos.programs import ScriptProgram
from p2p.chaos.project import Project, is_outside, leads_to_users_files

_LIMITS = {"task_timeout": "--task-timeout", "max_runtime": "--max-runtime"}
_RULE = "the script runs more than once, in a copy of the current directory"


def script_maker(context: click.Context, words: Sequence[str]) -> Callable[[Path, Comparison], ScriptProgram]:
    """Check the words of `python`, which `context` has parsed; return what makes their program."""
    script = list(context.params["words"])
    if not script:
        raise UsageError("the script is missing; try: ringreduce chaos python SCRIPT")
    shared = _named(context, "share")
    readonly = _named(context, "readonly")
    readonly_paths = [Path(os.path.abspath(path)) for path in readonly]
    for path in shared:
        if is_outside(path):
            raise UsageError(f"{_RULE}, so {path} may only be --readonly; let the script write inside it")
    options = _options(context, words[: len(words) - len(script)], shared, readonly)
    script = _checked_script(script, readonly_paths)

    def make(scratch: Path, comparison: Comparison) -> ScriptProgram:
        project = Project(scratch, readonly_paths)
        _warn_of_missing_links(project)
        return ScriptProgram(
            project=project,
            options=options,
            script=script,
            limits=[flag for name, flag in _LIMITS.items() if context.params[name]],
            ignores=comparison.ignores,
        )

    return make


def _options(
    context: click.Context, words: Sequence[str], shared: Sequence[str], readonly: Sequence[str]
) -> list[str]:
    """Return the options of `python` for a run in the project's copy. `words` stand before the script."""
    options = [word for word in words if word != "--"]
    if context.params["via"]:  # a setting, since the flag is refused
        options.append("--via=")
    # What the settings name by an absolute path must be turned to the copy too, and only flags are.
    for name, paths in (("share", shared), ("readonly", readonly)):
        if context.get_parameter_source(name) is not click.core.ParameterSource.COMMANDLINE:
            options += (word for path in paths for word in (f"--{name}", path))
    return options


def _checked_script(words: Sequence[str], readonly_paths: list[Path]) -> list[str]:
    """Check the script's arguments. A script outside the project is not copied, so name it absolutely."""
    script = list(words)
    file = next((word for word in script if word.endswith(".py") and os.path.isfile(word)), None)
    if file and is_outside(file):
        script[script.index(file)] = os.path.abspath(file)
    for word in script:
        if word != os.path.abspath(file or os.curdir):
            _check_argument(word, readonly_paths)
    return script


def _warn_of_missing_links(project: Project) -> None:
    if not project.left_out:
        return
    link = min(project.left_out)
    more = f" and {len(project.left_out) - 1} more" if len(project.left_out) > 1 else ""
    text = f"the copy lacks the link {plain(link)}{more}, which leads out of the project"
    click.echo(f"warning: {text}; if the script reads it, add --readonly {quoted(link)}", err=True)


def _named(context: click.Context, option: str) -> list[str]:
    """Return the paths of --share or --readonly, wherever they are set."""
    given = context.params[option]
    if not given or context.get_parameter_source(option) is click.core.ParameterSource.ENVIRONMENT:
        given = configured_names(option)[0]
    paths = (
        path for text in map(str, given) for path in ([text] if os.path.lexists(text) else text.split(","))
    )
    return [os.path.expanduser(path.strip()) for path in paths]


def _check_argument(word: str, readonly: Sequence[Path]) -> None:
    """Refuse an outside path, also as the value of `--out=PATH` or `out=PATH`."""
    for path in map(os.path.expanduser, (word, word.partition("=")[2])):
        if path and "\n" not in path and leads_to_users_files(path, readonly):
            raise UsageError(
                f"{_RULE}, and {path} is outside: add --readonly {quoted(path)} if the script only reads it, "
                "or else name a path inside"
            )
