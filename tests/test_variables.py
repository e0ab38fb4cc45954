"""docs/reference/commands.md lists the variables of the environment that a user may set."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from mapreduce.interfaces.cli.settings import environment_variable
from p2p.cli import COMMANDS, cli

ROOT = Path(__file__).parents[1]
PAGE = (ROOT / "docs/reference/commands.md").read_text("utf-8").split("## Environment variables\n")[1]
VARIABLE = re.compile(r"\bRINGREDUCE_[A-Z_]*[A-Z]\b")
# Only ringreduce's own processes pass these to each other.
INTERNAL = {
    "RINGREDUCE_DECOYS",
    "RINGREDUCE_FORCE_DIVISION",
    "RINGREDUCE_HOOK",
    "RINGREDUCE_LAUNCHED_AS",
    "RINGREDUCE_LAUNCHED_FROM",
    "RINGREDUCE_LAUNCH_ACTIONS",
    "RINGREDUCE_OWN_DEVICES",
    "RINGREDUCE_OWN_FORWARDS",
    "RINGREDUCE_OWN_PEER",
    "RINGREDUCE_OWN_TRANSLATION",
    "RINGREDUCE_SLURM_RING",
    "RINGREDUCE_TRIAL",
    "RINGREDUCE_TURNSTILE",
    "RINGREDUCE_WAIT_SCALE",
}
REFUSED = "RINGREDUCE_COMPAT"


def named_in_source() -> set[str]:
    files = (
        path for package in ("membership", "mapreduce", "p2p") for path in (ROOT / package).rglob("*.py")
    )
    return {name for path in files for name in VARIABLE.findall(path.read_text("utf-8"))}


def shown_options() -> Iterator[click.Option]:
    for name in COMMANDS:
        command = cli.get_command(click.Context(cli), name)
        assert command is not None
        yield from (one for one in command.params if isinstance(one, click.Option) and not one.hidden)


def variables_of(option: click.Option) -> list[str]:
    return [option.envvar] if isinstance(option.envvar, str) else list(option.envvar or ())


@pytest.mark.slow
def test_the_page_has_each_variable_that_the_source_names() -> None:
    assert named_in_source() - INTERNAL - {REFUSED} - set(VARIABLE.findall(PAGE)) == set()


@pytest.mark.slow
def test_the_page_names_no_variable_that_nothing_reads() -> None:
    of_options = {name for option in shown_options() for name in variables_of(option)}
    assert (INTERNAL | set(VARIABLE.findall(PAGE))) - named_in_source() - of_options == set()


def test_the_page_names_each_option_whose_variable_does_not_follow_from_its_flag() -> None:
    for option in shown_options():
        flag = max(option.opts, key=len)
        if variables_of(option) != [environment_variable(flag.removeprefix("--"))]:
            assert re.search(rf"{flag}`", PAGE), flag
            assert set(variables_of(option)) <= set(VARIABLE.findall(PAGE))


@pytest.mark.guarantee
@pytest.mark.parametrize(
    ("program", "code"), [("from p2p.cli import main; main()", 2), ("import ringreduce", 1)]
)
def test_asking_for_the_answers_of_an_earlier_release_is_refused(program: str, code: int) -> None:
    environment = {**os.environ, REFUSED: "0.5"}
    ended = subprocess.run(
        [sys.executable, "-c", program], env=environment, capture_output=True, text=True, check=False
    )
    assert ended.returncode == code
    assert f"{REFUSED} is no longer supported" in ended.stderr.splitlines()[-1]
