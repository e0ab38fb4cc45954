"""The worked patterns print what their page shows, and pass the tests of the page on testing."""

import re
from pathlib import Path

import pytest

from tests.transcripts import DONE, blocks_of, exchanges_in, terminal_in

pytestmark = pytest.mark.slow

PATTERNS = Path(__file__).parents[1] / "docs" / "jobs" / "patterns.md"
TESTING = PATTERNS.with_name("testing.md")


def exchanges_of(page):
    return [found for kind, text in blocks_of(page) if kind == "console" for found in exchanges_in(text)]


RUN_PYTEST, RUN_CHAOS = exchanges_of(TESTING)


@pytest.fixture
def terminal(tmp_path, tmp_path_factory):
    """A terminal in a folder with the inputs and programs of both pages."""
    for name, text in re.findall(r"(?ms)^`([\w.]+)`:\n\n```text\n(.*?)^```$", PATTERNS.read_text("utf-8")):
        (tmp_path / name).write_text(text)
    for kind, text in blocks_of(PATTERNS) + blocks_of(TESTING):
        if kind == "python":
            (tmp_path / text.split()[1]).write_text(text)
    with terminal_in(tmp_path, tmp_path_factory.mktemp("home")) as opened:
        yield opened


def test_the_patterns_print_exactly_what_is_shown_and_pass_their_tests(terminal):
    shown = dict(exchanges_of(PATTERNS))
    assert shown
    assert {command: terminal.run(command).removesuffix(f"{DONE}\n") for command in shown} == shown
    terminal.replay(*RUN_PYTEST)


def test_the_job_that_joins_two_logs_passes_chaos(terminal):
    terminal.replay(*RUN_CHAOS)
