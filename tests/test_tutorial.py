"""The tutorial shows what a reader sees: its files are written, its edit is made, its commands are run."""

from pathlib import Path

import pytest

from tests.transcripts import BARE_PEER, blocks_of, exchanges_in, terminal_in

PAGE = Path(__file__).parents[1] / "docs" / "tutorial.md"
BLOCKS = blocks_of(PAGE)


@pytest.fixture
def terminal(tmp_path, tmp_path_factory):
    home = tmp_path_factory.mktemp("home")
    with terminal_in(tmp_path, home) as first:
        yield first
    with terminal_in(tmp_path, home) as second:  # the first may be stuck in a command
        second.run("ringreduce down --delete-data")


def test_the_tutorial_reaches_a_mapper_a_reducer_and_a_ring_by_its_middle():
    text = PAGE.read_text("utf-8")
    first_half = text[: len(text) // 2]
    assert "def mapper(" in first_half
    assert "def reducer(" in first_half
    assert "ringreduce submit" in first_half


@pytest.mark.slow
def test_the_tutorial_gives_what_it_shows(terminal, tmp_path):
    assert {kind for kind, _ in BLOCKS} == {"python", "diff", "console"}
    for kind, text in BLOCKS:
        if kind == "python":
            (tmp_path / text.split()[1]).write_text(text)
        elif kind == "diff":
            name, old, new = text.splitlines()
            file = tmp_path / name.split()[1]
            file.write_text(file.read_text().replace(old[1:], new[1:]))
        else:
            for command, expected in exchanges_in(text):
                # `up` and `chaos` would start peers that have the reader's home and files.
                if BARE_PEER and command.startswith("ringreduce up"):
                    terminal.start_ring()
                elif not (BARE_PEER and command.startswith(("ringreduce chaos", "ringreduce down"))):
                    terminal.replay(command, expected)
