"""`--help` has one word for the ring, and says how a script gets there."""

import re

import pytest
from click.testing import CliRunner

from p2p.cli import COMMANDS, cli


def help_of(*command: str) -> str:
    result = CliRunner().invoke(cli, [*command, "--help"])
    assert result.exit_code == 0
    return result.output


def test_the_help_says_how_to_run_a_script_on_the_ring() -> None:
    assert "ringreduce python script.py" in help_of()


def test_run_and_submit_each_show_their_own_limit_for_partitions() -> None:
    assert "x<=100000" in help_of("run")
    assert "x<=16384" in help_of("submit")
    assert "100000" not in help_of("submit")


@pytest.mark.slow
def test_swarm_is_only_the_name_of_a_command() -> None:
    pages = "\n".join([help_of(), *map(help_of, COMMANDS)])
    prose = re.sub(r"ringreduce swarm|'swarm'|\n  swarm  ", "", pages)
    assert re.findall(r".*\bswarm.*", prose) == []


@pytest.mark.slow
def test_cluster_is_only_the_name_of_an_option() -> None:
    pages = "\n".join([help_of(), *map(help_of, COMMANDS)])
    assert re.findall(r".*\scluster.*", pages) == []
