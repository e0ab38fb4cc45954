"""Secrets of whoever runs a job do not reach its tasks."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from mapreduce import Job
from mapreduce.interfaces.cli.settings import environment_variable
from mapreduce.system.secret_settings import SECRET_VARIABLES, without_secrets
from p2p.cli import COMMANDS, cli
from tests.mapreduce.conftest import Place


def test_every_option_that_takes_a_secret_is_in_the_list() -> None:
    secret = re.compile(r"token|secret|password|passphrase", re.IGNORECASE)
    variables = {
        environment_variable(parameter.name)
        for name in COMMANDS
        for parameter in cli.get_command(click.Context(cli), name).params
        if secret.search(parameter.name)
    }
    assert variables == SECRET_VARIABLES


@pytest.mark.slow
def test_a_task_its_children_and_its_guard_do_not_see_secrets(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in SECRET_VARIABLES:
        monkeypatch.setenv(name, "a-secret")
    monkeypatch.setenv("RINGREDUCE_WORKERS", "a-setting")

    def environments(_line: str) -> Iterator[tuple[str, bytes]]:
        import os

        yield "own", str(dict(os.environ)).encode()
        yield "started", subprocess.run(["env"], capture_output=True, check=True).stdout
        for entry in Path("/proc").glob("[0-9]*"):
            try:
                command = entry.joinpath("cmdline").read_bytes()
                if entry.name == str(os.getpid()) or command.split(b"\0")[-2:-1] == [
                    str(os.getpid()).encode()
                ]:
                    yield entry.name, entry.joinpath("environ").read_bytes()
            except OSError:
                continue

    with Job(environments).run(place.write("in.txt", "a\n"), temp_dir=place.temp) as result:
        seen = dict(result)
    assert all(b"a-setting" in environment for environment in seen.values())
    assert not [name for name, environment in seen.items() if b"a-secret" in environment]
    assert len(seen) == (4 if Path("/proc/self/environ").exists() else 2)


def test_other_variables_stay() -> None:
    assert without_secrets({"RINGREDUCE_TOKEN": "x", "RINGREDUCE_KEYS": "/keys", "PATH": "/bin"}) == {
        "RINGREDUCE_KEYS": "/keys",
        "PATH": "/bin",
    }
